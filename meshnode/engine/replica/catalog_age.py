"""Finds out whether the catalog is older than this node's replicas, as after its backup was restored.

    at the start, before anything is decided by a record --> the node does not start
    a record went back, has vanished, or there was a gap --> twice in a row: the node stops
    before a repair --------------------------------------> the replica is left as it is

Either way it says what helps: `meshnode catalog rebuild` (`core/rebuild.py`) brings the catalog to what the disks prove.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import field
from typing import Final

from meshnode.base.errors import CatalogUnavailable, Corrupt, MeshError
from meshnode.base.ids import Generation
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.catalog_age import Line, judge_line
from meshnode.core.keys import record_key
from meshnode.core.record import Record, decode_record
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.entry_feed import KEYS_AT_ONCE
from meshnode.engine.ground.intervals import rest
from meshnode.engine.ground.records import Records
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.replicas import Disk, position_of
from meshnode.ports import ReplicaState

log = logging.getLogger("meshnode.engine")

LOOK_MS: Final = 5_000
"""Time from a first suspicion to the second look. Shorter than the shortest time after which a copy that has left its
partition goes."""
REST_FACTOR: Final = 4
"""A look that nobody waits for takes a fifth of the time at most."""


class CatalogOlder(MeshError):
    """The catalog says less than the replicas here. Nobody may go on by it."""


@dataclass(kw_only=True)
class CatalogAge:
    """One node's look at the catalog's age."""

    site: Site
    disk: Disk
    records: Records
    on_older: Callable[[MeshError], None]
    """Told once, when the catalog became older while this node served."""
    _is_due: asyncio.Event = field(default_factory=asyncio.Event, init=False)

    def start(self) -> None:
        """Begin to look."""
        self.site.supervisor.keep("catalog-age", self._look_forever)

    def look_again(self) -> None:
        """Look soon: there is a sign that the catalog is another one."""
        self._is_due.set()

    async def check(self, *, is_paced: bool = False) -> None:
        """Hold every replica against its record. Raises CatalogOlder, CatalogUnavailable.

        `is_paced`: nobody waits for it, and the first one that proves it is enough.
        """
        behind: list[ReplicaState] = []
        unknown: list[ReplicaState] = []
        keys = list(await self.disk.store.list_replicas())
        for start in range(0, len(keys), KEYS_AT_ONCE):
            began_ms = self.site.clock.monotonic_ms()
            loaded = await asyncio.gather(*map(self._load, keys[start : start + KEYS_AT_ONCE]))
            states = [state for state in loaded if state is not None and state.generation]
            entries = await self.site.catalog.get([record_key(state.key.repository) for state in states])
            for state, entry in zip(states, entries, strict=True):
                if entry is None:
                    unknown += [] if state.is_deleted else [state]
                elif await self._is_older_than(entry.value, state):
                    behind.append(state)
            if is_paced and (behind or unknown):
                break
            if is_paced:
                await rest(self.site.clock, REST_FACTOR, since_ms=began_ms)
        if behind or unknown:
            raise CatalogOlder(
                "the catalog is older than this node's replicas, as after its backup was restored; stop every node, then"
                " run `meshnode catalog rebuild --dry-run` where cluster.json is",
                node=self.site.own,
                behind=len(behind),
                not_listed=len(unknown),
                example=(behind + unknown)[0].name,
            )

    async def _is_older_than(self, value: bytes, state: ReplicaState) -> bool:
        """Whether a replica's record, read after it, is older; one of a newer version is there, and that is all it says."""
        try:
            return await self._judge(decode_record(value), state) is Line.CATALOG_OLDER
        except Corrupt:
            return False

    async def judge(self, key: ReplicaKey, state: ReplicaState | None, seen: Record | None) -> Line:
        """How a replica stands to its record; `seen` was read before the replica was looked at."""
        if state is None or seen is None or state.generation < seen.generation:
            return Line.SAME
        if state.generation == seen.generation:
            return judge_line(seen, position_of(state), None)
        return await self._judge(await self.records.find_by_id(key.repository), state)

    async def _look_forever(self) -> None:
        while True:
            await self._is_due.wait()
            self._is_due.clear()
            try:
                if await self._is_older():
                    await self.site.clock.sleep(LOOK_MS)
                    if await self._is_older(is_second=True):
                        return
            except BaseException:  # begun again: the sign is as good as before
                self._is_due.set()
                raise

    async def _is_older(self, *, is_second: bool = False) -> bool:
        """Whether the catalog is older than the replicas; one that cannot be read now is looked at again."""
        while True:
            try:
                await self.check(is_paced=True)
            except CatalogUnavailable as error:
                log.info("catalog_age_not_known", extra={"error": str(error)})
                await self.site.clock.sleep(LOOK_MS)
            except CatalogOlder as error:
                log.error("catalog_older", extra={"error": str(error)})  # noqa: TRY400 - a fact for the operator, no defect
                if is_second:
                    self.on_older(error)
                return True
            else:
                return False

    async def _load(self, key: ReplicaKey) -> ReplicaState | None:
        """A replica's state; one that cannot be read says nothing here, and others see to it."""
        try:
            return await self.disk.store.load(key)
        except MeshError:
            return None

    async def _judge(self, record: Record | None, state: ReplicaState) -> Line:
        applied = None
        if record is not None and 0 < record.generation < state.generation and not state.is_deleted:
            try:
                rounds = await self.disk.reader.history(state.key, Generation(record.generation - 1), 1)
            except MeshError:
                return Line.SAME  # damage is repair's business
            applied = rounds[0].round_id if rounds else None
        return judge_line(record, position_of(state), applied)
