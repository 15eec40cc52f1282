"""Start-up: what may have been interrupted is finished or undone before anything is served, the rest before its first use.

    first of all: what does the disk tell of the run before? (port ReplicaStore, `last_run`)
    it is from before deletes that are forgotten (forgetting.py) --> what has no record is set aside
    little has happened since --> look at the replicas that were changed about then, or whose records were since, up to a limit;
                                  the others wait for their first use, or for their turn (first_use.py)
    else, everything first    --> is the catalog as new as the replicas? (catalog_age.py) --> every replica --> where the disk
                                  is new: rounds that are being decided are fenced off, since this node may have voted for
                                  a CREATE among them, and nothing but its vote told of it --> every record

Else is: the disk holds nothing, or tells nothing; the catalog went back; or the cluster has nodes with older programs, which
believe in whatever is online.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Container, Iterable, Sequence
from functools import partial
from typing import Final, TypeVar

from meshnode.base.errors import CatalogUnavailable, MeshError, OutcomeUnknown, ReplicaBehind
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.forgetting import forgotten_up_to
from meshnode.core.formats import LATER_LOOKS
from meshnode.core.keys import FORGETTING, RECORDS, record_key
from meshnode.core.record import Record, decode_record
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.entry_feed import KEYS_AT_ONCE
from meshnode.engine.ground.intervals import rest
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.ranges import read_pages
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.catalog_age import CatalogAge
from meshnode.engine.replica.disowning import Disowning
from meshnode.engine.replica.first_look import FirstLook
from meshnode.engine.replica.first_use import REST_FACTOR, FirstUse
from meshnode.ports import LastRun, ReplicaStore

log = logging.getLogger("meshnode.engine")

LOOKS_AT_ONCE: Final = 8
CATALOG_PAUSE_MS: Final = 500
PAGE: Final = 500
FIRST_MAX: Final = 50
"""Replicas that are looked at before the node serves, half a second's work on a cold disk; after a busy time or a long absence the others follow next."""

T = TypeVar("T")


@dataclass(kw_only=True)
class Recovery:
    """Runs once, before the node serves."""

    site: Site
    store: ReplicaStore
    membership: ClusterMembership
    look: FirstLook
    first_use: FirstUse
    disowning: Disowning
    age: CatalogAge

    async def run(self) -> None:
        """Look at what must be looked at; waits for the catalog as long as it takes, since nothing can be served without.

        Raises:
            MeshError: the catalog's entries cannot be read by this version, or are older than what is here; nothing was
                changed.
        """
        last = await self.store.last_run()
        if last.revision:
            await self._retrying(partial(self._put_away_forgotten, last.revision))
        if await self._retrying(partial(self._may_look_later, last)):
            changed = await self._retrying(partial(self._changed_since, last.revision))
            missed = [record.key for record in changed if self.site.own in record.inconsistent]
            keys = list(dict.fromkeys((*missed, *last.touched, *(record.key for record in changed))))
            looked = keys[:FIRST_MAX]
            try:
                await self._each(looked, self.first_use.ready)
            except ReplicaBehind:  # of a record that is older than the replica
                await self._retrying(self.age.check)
            if others := keys[FIRST_MAX:]:
                self.site.supervisor.spawn("first-looks", self._look_at_others(others, frozenset(missed)))
            log.info("recovered", extra={"replicas": len(looked), "others": "before their first use"})
        else:
            await self._look_at_everything()

    async def _put_away_forgotten(self, revision: int) -> None:
        """Where the disk is from before deletes that are forgotten, as one out of a backup is, set aside what has no record."""
        (note,) = await self.site.catalog.get([FORGETTING])
        if note is None or revision >= forgotten_up_to(note.value, note.revision):
            return
        keys = list(await self.store.list_replicas())
        for start in range(0, len(keys), KEYS_AT_ONCE):
            some = keys[start : start + KEYS_AT_ONCE]
            entries = await self.site.catalog.get([record_key(key.repository) for key in some])
            for key, entry in zip(some, entries, strict=True):
                if entry is None and await self._was_published(key):
                    await self.look.repairer.set_aside(
                        key, "the cluster has forgotten it since this disk was last used"
                    )

    async def _was_published(self, key: ReplicaKey) -> bool:
        """Whether a replica is more than a vote for its create. One that cannot be read is left to its first look."""
        try:
            state = await self.store.load(key)
        except MeshError:
            return False
        return state is not None and state.generation > 0

    async def _look_at_others(self, keys: Sequence[ReplicaKey], missed: Container[ReplicaKey]) -> None:
        """A few at a time where they have `missed` writes, then the rest at leisure. The sweep would come to them too, but much later."""
        urgent = [key for key in keys if key in missed]
        for start in range(0, len(urgent), PAGE):
            await self._each(urgent[start : start + PAGE], self._try_look)
        for key in keys:
            if key not in missed:
                since_ms = self.site.clock.monotonic_ms()
                await self._try_look(key)
                await rest(self.site.clock, REST_FACTOR, since_ms=since_ms)

    async def _try_look(self, key: ReplicaKey) -> None:
        try:
            await self._retrying(partial(self.first_use.ready, key))
        except MeshError as error:
            log.info("first_look_postponed", extra={"repository": key.repository, "error": str(error)})

    async def _may_look_later(self, last: LastRun) -> bool:
        """Whether replicas that nothing happened to may wait."""
        if last.is_empty or not last.revision or not self.membership.settings().allows(LATER_LOOKS):
            return False
        now = await self.site.catalog.transact([], [])
        return now is not None and now >= last.revision

    async def _changed_since(self, revision: int) -> list[Record]:
        """The records of this node's replicas that have changed."""
        pages = read_pages(self.site.catalog, RECORDS, since=revision)
        records = [decode_record(entry.value) async for entry in pages]
        return [record for record in records if self._is_here(record)]

    def _is_here(self, record: Record) -> bool:
        partition = self.membership.partitions().get(record.partition)
        return partition is not None and self.site.own in partition.members

    async def _look_at_everything(self) -> None:
        await self._retrying(self.age.check)
        keys = await self.store.list_replicas()
        await self._each(keys, self.look.at_files)
        await self._retrying(partial(self.disowning.run, is_new=not keys, unknown=self.look.unknown))
        excluded = await self._look_at_records()
        self.first_use.end()
        log.info("recovered", extra={"replicas": len(keys), "excluded": excluded})

    async def _look_at_records(self) -> int:
        after, excluded = "", 0
        while True:
            page = await self._retrying(partial(self.site.catalog.range, RECORDS, after=after, limit=PAGE))
            for entry in page:
                after = entry.key
                excluded += await self._retrying(partial(self.look.at_record, decode_record(entry.value)))
            if len(page) < PAGE:
                return excluded

    async def _each(self, keys: Iterable[ReplicaKey], look: Callable[[ReplicaKey], Awaitable[object]]) -> None:
        """Look at some replicas, a few at a time."""
        places = asyncio.Semaphore(LOOKS_AT_ONCE)

        async def look_in_turn(key: ReplicaKey) -> None:
            async with places:
                await self._retrying(partial(look, key))

        try:
            async with asyncio.TaskGroup() as group:
                for key in keys:
                    group.create_task(look_in_turn(key))
        except ExceptionGroup as failed:
            raise failed.exceptions[0] from failed

    async def _retrying(self, work: Callable[[], Awaitable[T]]) -> T:
        """Do `work`, again and again while the catalog is out of reach."""
        while True:
            try:
                return await work()
            except (CatalogUnavailable, OutcomeUnknown) as error:
                log.warning("recovery_waits", extra={"error": str(error)})
                await self.site.clock.sleep(CATALOG_PAUSE_MS)
