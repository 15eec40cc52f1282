"""Decides which replica is repaired when: queue, slots, and pauses after failures.

    told (participant, reads, start-up) or found by the sweep (sweep.py) --> queue, fewest consistent replicas first --> a slot
    --> engine/replica/repairer.py --> done, or again after a pause

A replica is in the queue once and under repair once; who asks for it meanwhile has it looked at again afterwards.

Those that a start finds a few writes behind have a queue and slots of their own, in which nothing is fetched: they wait for no large
transfer, and share their syncs. One that needs a fetch after all joins the others.

A fork that is to be filled waits for its parent, once and without a slot, so that it shares that one's objects; not for a parent whose
repair keeps failing.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
from collections.abc import Callable
from functools import partial
from typing import Final

from meshnode.base.errors import (
    CatalogUnavailable,
    MeshError,
    OutcomeUnknown,
    Overloaded,
    PeerUnavailable,
    ReplicaBehind,
    RepositoryNotFound,
)
from meshnode.config import ReplicationSettings
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.ground.queued_semaphore import QueuedSemaphore
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.repairer import NeedsParent, Repairer
from meshnode.engine.replica.sync import NeedsFetch

log = logging.getLogger("meshnode.engine")

RETRY_MS: Final = (250, 500, 1_000, 2_000, 5_000, 10_000)
"""Pauses after turns that failed or found no source."""
REPLAYS_PER_SLOT: Final = 4
PARENT_FAILURES_MAX: Final = 5
"""After so many turns in vain, some ten seconds, forks do without their parent."""
_LOOK_MS: Final = 20
"""Time between two looks whether everything has had its turn."""


class _Line:
    """Replicas that wait for one kind of slot, by priority and then in the order of their coming."""

    def __init__(self, places: Callable[[], int]) -> None:
        self.queue: asyncio.PriorityQueue[tuple[int, int, ReplicaKey]] = asyncio.PriorityQueue()
        self.slots = QueuedSemaphore(places=places, queue_max=lambda: 1, limit="replication.repair_slots")


class RepairQueue:
    """Owns the queue and the slots."""

    def __init__(
        self,
        *,
        site: Site,
        repairer: Repairer,
        activity: NodeActivity,
        settings: ReplicationSettings,
    ) -> None:
        self._repairer = repairer
        self._activity = activity
        self._clock = site.clock
        self._supervisor = site.supervisor
        self._settings = settings
        self._meter = site.meter
        self._fetches = _Line(lambda: settings.repair_slots)
        self._replays = _Line(lambda: REPLAYS_PER_SLOT * settings.repair_slots)
        self._order = itertools.count()
        self._queued: dict[ReplicaKey, str] = {}
        self._running: set[ReplicaKey] = set()
        self._again: set[ReplicaKey] = set()
        self._failures: dict[ReplicaKey, int] = {}
        self._resting: set[ReplicaKey] = set()
        """Replicas whose own disk kept them from being repaired, until their next try."""
        self._forks: dict[ReplicaKey, list[tuple[ReplicaKey, int]]] = {}
        """Those that wait for a parent, with their priorities. They count as queued."""
        self._has_waited: set[ReplicaKey] = set()

    def enqueue(self, key: ReplicaKey, reason: str, priority: int = 1, *, is_close: bool = False) -> None:
        """Have a replica compared with its record; `priority` is the number of its consistent replicas.

        `is_close`: it has missed so few writes that a replay may do.
        """
        if key in self._resting:
            return  # its next try comes; until then each would fetch for nothing
        if key in self._running:
            self._again.add(key)
        elif key not in self._queued:
            self._queued[key] = reason
            (self._replays if is_close else self._fetches).queue.put_nowait((priority, next(self._order), key))

    def is_waiting(self, key: ReplicaKey) -> bool:
        """Whether asking for the replica's repair would change nothing now: it is in the queue, or on hold."""
        return key in self._queued or self._repairer.is_on_hold(key)

    def is_running(self, key: ReplicaKey) -> bool:
        """Whether a repair of the replica is under way."""
        return key in self._running

    def start(self) -> None:
        """Start to take repairs from the queue."""
        self._supervisor.keep("repair-queue", partial(self._work_forever, self._fetches))
        self._supervisor.keep("repair-queue-replays", partial(self._work_forever, self._replays))

    async def finish_turns(self, time_ms: int) -> None:
        """Return when every replica that was asked for has had its turn, at the latest after `time_ms`."""
        end_ms = self._clock.monotonic_ms() + time_ms
        while (self._queued or self._running) and self._clock.monotonic_ms() < end_ms:
            await self._clock.sleep(_LOOK_MS)

    # ------------------------------------------------------------ turns

    async def _work_forever(self, line: _Line) -> None:
        """Start a repair whenever one is queued and a slot is free; the slot first, so that the order is the last."""
        while True:
            await line.slots.acquire()
            priority, _, key = await line.queue.get()
            self._running.add(key)
            self._supervisor.spawn("repair", self._work(line, key, self._queued.pop(key), priority))

    async def _work(self, line: _Line, key: ReplicaKey, reason: str, priority: int) -> None:
        needs_fetch, parent = False, None
        try:
            await self._turn(key, reason, may_fetch=line is self._fetches)
        except NeedsFetch:
            needs_fetch = True
        except NeedsParent as need:
            parent = need.parent
        finally:
            line.slots.release()
            self._running.discard(key)
            self._activity.note_repair_over(key)
        if needs_fetch:
            self.enqueue(key, reason, priority)
        elif parent is not None:
            self._queued[key] = reason
            self._has_waited.add(key)
            self._forks.setdefault(parent, []).append((key, priority))
            if parent not in self._failures:  # else its next try comes
                self.enqueue(parent, "a fork waits for it", priority)
        if key in self._again:
            self._again.discard(key)
            self.enqueue(key, "asked again while it was repaired")

    async def _turn(self, key: ReplicaKey, reason: str, *, may_fetch: bool) -> None:
        try:
            is_done = await self._repairer.repair(
                key, reason, may_fetch=may_fetch, may_wait=key not in self._has_waited
            )
        except (CatalogUnavailable, OutcomeUnknown, PeerUnavailable, ReplicaBehind, RepositoryNotFound) as error:
            self._meter.count_repair("postponed")
            log.info("repair_postponed", extra={"repository": key.repository, "reason": reason, "error": str(error)})
            is_done = False
        except Overloaded as error:
            self._meter.count_repair("postponed")
            log.warning("repair_postponed", extra={"repository": key.repository, "reason": reason, "error": str(error)})
            self._resting.add(key)
            is_done = False
        except MeshError:
            self._meter.count_repair("failed")
            log.exception("repair_failed", extra={"repository": key.repository, "reason": reason})
            self._resting.add(key)
            is_done = False
        failures = self._failures.get(key, 0)
        if is_done or failures >= PARENT_FAILURES_MAX:
            for fork, priority in self._forks.pop(key, ()):
                self._fetches.queue.put_nowait((priority, next(self._order), fork))
        if is_done:
            self._failures.pop(key, None)
            self._has_waited.discard(key)
            return
        self._failures[key] = failures + 1
        pause_ms = RETRY_MS[min(failures, len(RETRY_MS) - 1)]
        self._supervisor.spawn("repair-retry", self._enqueue_later(key, pause_ms))

    async def _enqueue_later(self, key: ReplicaKey, pause_ms: int) -> None:
        await self._clock.sleep(pause_ms)
        self._resting.discard(key)
        self.enqueue(key, "next try")
