"""Removes deleted repositories for good when their time is over, or when they were brought back, by the node that leads their writes.

    deleted/<id> --its time is over--> led here? --> the delete round, which leaves a tombstone and takes the entry away

One repository after the other, so a day on which thousands expire is no burden to other writes. Where two nodes take themselves
for the one that leads, one round wins and the other finds nothing left to do. A node whose clock is doubted lets nothing expire
(`ground/own_clock.py`): as a repository's only replica it would need no vote.

A catalog that was made again from the disks knows deleted repositories by their records alone: their time begins anew. One that
came back from a backup may have entries of what is gone: they go too.
"""

from __future__ import annotations

import logging
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Final

from meshnode.base.errors import Corrupt, MeshError
from meshnode.base.ids import RepositoryId
from meshnode.core.keys import SOFT_DELETED, record_key, soft_delete_key
from meshnode.core.record import Record, RepositoryState, consistent_nodes, decode_record
from meshnode.core.soft_delete import SoftDelete, decode_soft_delete, encode_soft_delete, name_before_delete
from meshnode.engine.ground.entry_feed import EntryFeed
from meshnode.engine.ground.repository_index import RepositoryIndex
from meshnode.engine.write.soft_deletes import SoftDeletes
from meshnode.engine.write.writer import Request
from meshnode.ports import Compare, Delete, Put

log = logging.getLogger("meshnode.engine")

ACTOR: Final = "expiry"
TICK_MS: Final = 2_000
LONG_AGO_MS: Final = -(1 << 62)
RETRY_MS: Final = 60_000
"""Time until a repository is looked at again that another node leads, or that could not be removed; and from one
comparison of records and entries to the next."""


@dataclass(kw_only=True)
class Expiry:
    """The deleted repositories whose end this node waits for. Follows `deleted/` (`engine/ground/entry_feed.py`)."""

    deletes: SoftDeletes
    index: RepositoryIndex
    _waiting: dict[RepositoryId, int] = field(default_factory=dict, init=False)
    """When each was deleted, by the wall clock; long ago where it was brought back."""
    _coming: dict[RepositoryId, int] | None = field(default=None, init=False)
    """What the reading that is under way has found."""
    _next_look_ms: dict[RepositoryId, int] = field(default_factory=dict, init=False)
    """Earliest time of the next look at repositories that were looked at in vain, on the monotonic clock."""
    _is_complete: bool = field(default=False, init=False)
    _next_comparison_ms: int = field(default=0, init=False)

    def start(self) -> None:
        """Begin to follow."""
        site = self.deletes.writes.writer.site
        EntryFeed(site=site, prefix=SOFT_DELETED, followers=(self,)).start()
        site.supervisor.keep("expiry", self._run_forever)

    def restarted(self) -> None:
        """All entries come again."""
        self._coming = {}

    def completed(self) -> None:
        """Every entry has come."""
        if self._coming is not None:
            self._waiting, self._coming = self._coming, None
        self._is_complete = True

    def took(self, key: str, value: bytes | None) -> None:
        """A repository was deleted or brought back, or is gone for good. One that cannot be read is left alone."""
        repository = RepositoryId(key.removeprefix(SOFT_DELETED))
        waiting = self._waiting if self._coming is None else self._coming
        self._next_look_ms.pop(repository, None)
        waiting.pop(repository, None)
        if value is not None:
            try:
                deleted = decode_soft_delete(value)
                waiting[repository] = LONG_AGO_MS if deleted.is_restored else deleted.deleted_at_ms
            except Corrupt as error:
                log.warning("soft_delete_passed_over", extra={"key": key, "error": str(error)})

    async def _run_forever(self) -> None:
        clock = self.deletes.writes.writer.site.clock
        while True:
            await clock.sleep(TICK_MS)
            for repository in [*self._due(), *self._in_doubt()]:
                if self._next_look_ms.get(repository, 0) > clock.monotonic_ms():
                    continue
                self._next_look_ms[repository] = clock.monotonic_ms() + RETRY_MS
                try:
                    await self._look(repository)
                except MeshError as error:
                    log.info("expiry_postponed", extra={"repository": repository, "error": str(error)})

    def _due(self) -> list[RepositoryId]:
        site = self.deletes.writes.writer.site
        if site.own_clock.is_doubted():
            return []
        limit_ms = site.clock.wall_ms() - self.deletes.writes.settings.deleted_kept_ms
        return [repository for repository, deleted_at_ms in self._waiting.items() if deleted_at_ms <= limit_ms]

    def _is_over(self, deleted: SoftDelete) -> bool:
        site = self.deletes.writes.writer.site
        return self.deletes.ends_at_ms(deleted) <= site.clock.wall_ms() and not site.own_clock.is_doubted()

    def _in_doubt(self) -> Collection[RepositoryId]:
        """Where records and entries do not agree, as far as is known here; looked for once in a while."""
        now_ms = self.deletes.writes.writer.site.clock.monotonic_ms()
        if now_ms < self._next_comparison_ms or not (self._is_complete and self.index.is_complete):
            return ()
        self._next_comparison_ms = now_ms + RETRY_MS
        deleted = {RepositoryId(id_.hex()) for one in self.index.partitions().values() for id_ in one.deleted}
        return deleted ^ self._waiting.keys()

    async def _look(self, repository: RepositoryId) -> None:
        """Do what is this node's to do about a repository that is to go, or of which too little is known."""
        writer, key = self.deletes.writes.writer, soft_delete_key(repository)
        found, entry = await writer.records.get([record_key(repository), key])
        record = None if found is None else decode_record(found.value)
        if found is None or record is None or record.is_live or record.state is not RepositoryState.ACTIVE:
            if entry is not None:  # of a catalog that came back from a backup
                await writer.site.catalog.transact([Compare(key, entry.revision)], [Delete(key)])
        elif not self._is_led_here(record):
            return
        elif entry is None:
            name = name_before_delete(repository, record.name)
            at_ms = writer.site.clock.wall_ms()
            known = SoftDelete(repository=repository, name=name, deleted_at_ms=at_ms, deleted_by="")
            compares = [Compare(found.key, found.revision), Compare(key, 0)]
            await writer.site.catalog.transact(compares, [Put(key, encode_soft_delete(known))])
        elif self._is_over(decode_soft_delete(entry.value)) and await self.deletes.remove(record, Request("", ACTOR)):
            log.info("deleted_repository_removed", extra={"repository": repository})

    def _is_led_here(self, record: Record) -> bool:
        membership = self.deletes.writes.writer.membership
        nodes = consistent_nodes(record, membership.partition(record.partition))
        return next((node for node in nodes if membership.takes_work(node)), None) == membership.own
