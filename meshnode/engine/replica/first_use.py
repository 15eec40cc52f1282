"""Has each replica looked at once after its node has started, before anything else is done with it.

    a vote, a read, a repair, being a source of one ... --> ready(key) --> looked at already? --> go on
    everything else, a little at a time, in the background -------^         no: the first look (first_look.py), once for all
    everything was looked at --> the node's lease says so --> moves may count on its replicas

So a start takes no longer with very many replicas. Until the lease says otherwise nobody takes a copy away because this node
has one (`engine/moves/move_steps.py`, `engine/replica/departure.py`); what moves wait for comes first (`looks_for_moves.py`).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Final

from meshnode.base.errors import MeshError
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.intervals import rest
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.disowning import Disowning
from meshnode.engine.replica.first_look import FirstLook
from meshnode.engine.replica.replicas import Replicas

log = logging.getLogger("meshnode.engine")

REST_FACTOR: Final = 4
"""What nobody waits for takes a fifth of the time at most."""
RETRY_MS: Final = 5_000


class FirstUse:
    """Knows which replicas were looked at since the start."""

    def __init__(self, *, site: Site, replicas: Replicas, look: FirstLook, disowning: Disowning) -> None:
        self._clock = site.clock
        self._supervisor = site.supervisor
        self._replicas = replicas
        self.look = look
        self.disowning = disowning
        self._looked: set[ReplicaKey] = set()
        self._running: dict[ReplicaKey, asyncio.Task[None]] = {}
        self.is_over = False
        """Whether every replica was looked at."""

    def end(self) -> None:
        """Note that every replica was looked at."""
        self.is_over = True
        self._looked.clear()

    async def ready(self, key: ReplicaKey) -> None:
        """Return when the replica was looked at since the start.

        Raises:
            CatalogUnavailable, OutcomeUnknown, ReplicaBehind: it could not be; the next use tries again.
        """
        if self.is_over or key in self._looked:
            return
        task = self._running.get(key)
        if task is None:
            task = self._running[key] = self._supervisor.spawn("first-look", self._look_at(key))
            task.add_done_callback(lambda _: self._running.pop(key, None))
        await asyncio.shield(task)

    def note_new(self, key: ReplicaKey) -> None:
        """Note that a replica came into being since the start."""
        if not self.is_over:
            self._looked.add(key)

    async def _look_at(self, key: ReplicaKey) -> None:
        if not await self.look.at_files(key):
            record = await self.look.records.find_by_id(key.repository)
            if record is not None:
                await self.look.at_record(record)
        unknown = set(self.look.unknown)  # other looks add to it meanwhile
        if unknown:
            await self.disowning.run(is_new=False, unknown=unknown)
            self.look.unknown -= unknown
        self._looked.add(key)

    async def look_at_all(self, until_swept: Callable[[], Awaitable[None]]) -> None:
        """Look at every replica that nobody has used yet. `until_swept` returns when the sweep has seen every record once:
        a record tells of what is missing here, a directory of what no record knows.
        """
        if self.is_over:
            return
        began_ms = self._clock.monotonic_ms()
        await until_swept()
        waiting = await self._replicas.disk.store.list_replicas(is_exact=False)
        count = len(waiting)
        while waiting:
            waiting = [key for key in waiting if not await self._is_looked_at(key)]
            if waiting:
                await self._clock.sleep(RETRY_MS)
        self.end()
        log.info("replicas_looked_at", extra={"replicas": count, "took_ms": self._clock.monotonic_ms() - began_ms})

    async def _is_looked_at(self, key: ReplicaKey) -> bool:
        if key in self._looked:
            return True
        since_ms = self._clock.monotonic_ms()
        try:
            await self.ready(key)
        except MeshError as error:
            log.info("first_look_postponed", extra={"repository": key.repository, "error": str(error)})
        await rest(self._clock, REST_FACTOR, since_ms=since_ms)
        return key in self._looked
