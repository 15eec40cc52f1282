"""Forgets repositories that were deleted long ago, where `repositories.forget_after_ms` says so.

    a dead record is old, and no other names it as parent or root --> every node: is anything of it on your disk?
        --> nowhere: every node drops its tombstone --> the record goes

Rule: a record goes only when every listed node has said that it has nothing of the repository. A copy without a record would be taken
for a sign that the catalog went back, and a rebuild would bring it to life. Each step may be repeated, by any node.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from typing import Final

from meshnode.base.errors import Fenced, MeshError
from meshnode.base.ids import NodeId, RepositoryId
from meshnode.config import RepositorySettings
from meshnode.core.forgetting import Forgetting, Milestone, decode_forgetting, encode_forgetting
from meshnode.core.keys import FORGETTING, RECORDS, fork_mark_key, record_key
from meshnode.core.record import Record, RepositoryState, decode_record
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.intervals import elapse, rest
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.ranges import PAGE, read_pages
from meshnode.engine.ground.site import Site
from meshnode.ports import Compare, Delete, Peers, Put, ReplicaStore

log = logging.getLogger("meshnode.engine")

LOOK_MS: Final = 600_000
ASKED_MAX: Final = 400
"""Repositories in one question to the nodes."""
BATCH: Final = 32
"""Records in one transaction, with two writes each; the catalog takes 64."""
REST_FACTOR: Final = 9
"""After each page of records, and what was done about them."""


@dataclass(kw_only=True)
class Forgetter:
    """At work on the first node that is in service."""

    site: Site
    membership: ClusterMembership
    peers: Peers
    store: ReplicaStore
    settings: RepositorySettings

    def start(self) -> None:
        """Begin to look."""
        self.site.supervisor.keep("forgetting", self._run_forever)

    async def _run_forever(self) -> None:
        clock = self.site.clock
        looked_ms = clock.monotonic_ms() - LOOK_MS
        while True:
            await elapse(clock, lambda: LOOK_MS if self._is_wanted_here() else 0, since_ms=looked_ms)
            try:
                await self.run_once()
            except MeshError as error:
                log.warning("forgetting_postponed", extra={"error": str(error)})
            looked_ms = clock.monotonic_ms()

    def _is_wanted_here(self) -> bool:
        if not self.settings.forget_after_ms or self.site.own_clock.is_doubted():
            return False
        return min(filter(self.membership.takes_work, self.membership.nodes()), default=None) == self.site.own

    async def run_once(self) -> int:
        """Note a milestone and forget what is old enough, each where it is time; how many records went.

        Raises:
            MeshError: a node or the catalog did not answer, a record cannot be read, or the setting was raised meanwhile.
        """
        catalog, kept_ms = self.site.catalog, self.settings.forget_after_ms
        (entry,) = await catalog.get([FORGETTING])
        revision = 0 if entry is None else entry.revision
        noted = Forgetting() if entry is None else decode_forgetting(entry.value, revision)
        now = Milestone(revision=await catalog.transact([], []) or 0, at_ms=self.site.clock.wall_ms())
        if (wanted := noted.noting(now, kept_ms)) != noted:
            noted, revision = wanted, await self._note(wanted, revision)
        due = noted.due(now.at_ms, kept_ms)
        if due is None:
            return 0
        await self._ask_all([], is_look=True)  # before all records are read for nothing
        named = {one async for record, _ in self._records() for one in _ancestors(record)}
        gone = 0
        async for old in self._old(due, named):
            if not 0 < self.settings.forget_after_ms <= kept_ms:
                raise Fenced("repositories.forget_after_ms was changed meanwhile")
            if (wanted := noted.begun(due)) != noted:
                noted, revision = wanted, await self._note(wanted, revision)
            gone += await self._forget(old)
        await self._note(noted.ended(due), revision)
        if gone:
            log.info("repositories_forgotten", extra={"repositories": gone})
        return gone

    async def _note(self, noted: Forgetting, revision: int) -> int:
        write = Put(FORGETTING, encode_forgetting(noted))
        written = await self.site.catalog.transact([Compare(FORGETTING, revision)], [write])
        if written is None:
            raise Fenced("another node forgets deleted repositories")
        return written

    async def _records(self) -> AsyncIterator[tuple[Record, int]]:
        """Every record with its revision, at leisure."""
        clock, count = self.site.clock, 0
        began_ms = clock.monotonic_ms()
        async for entry in read_pages(self.site.catalog, RECORDS):
            yield decode_record(entry.value), entry.revision
            count += 1
            if count % PAGE == 0:
                await rest(clock, REST_FACTOR, since_ms=began_ms)
                began_ms = clock.monotonic_ms()

    async def _old(self, due: Milestone, named: set[RepositoryId]) -> AsyncIterator[dict[ReplicaKey, int]]:
        """Dead records that may go, with their revisions, some at a time."""
        old: dict[ReplicaKey, int] = {}
        async for record, revision in self._records():
            if (
                record.state is not RepositoryState.ACTIVE
                and revision <= due.revision
                and record.repository not in named
            ):
                old[record.key] = revision
            if len(old) == ASKED_MAX:
                yield old
                old = {}
        if old:
            yield old

    async def _forget(self, old: dict[ReplicaKey, int]) -> int:
        keys = list(old)
        for is_look in (True, False):
            kept = await self._ask_all(keys, is_look=is_look)
            keys = [key for key in keys if key not in kept]
        gone = 0
        for start in range(0, len(keys), BATCH):
            some = keys[start : start + BATCH]
            compares = [Compare(record_key(key.repository), old[key]) for key in some]
            writes = [Delete(name(key.repository)) for key in some for name in (record_key, fork_mark_key)]
            if await self.site.catalog.transact(compares, writes) is not None:  # else they go by the next milestone
                gone += len(some)
        return gone

    async def _ask_all(self, keys: Sequence[ReplicaKey], *, is_look: bool) -> set[ReplicaKey]:
        """Those of which some node has something. Raises what one that did not answer came to."""

        async def ask(node: NodeId) -> list[ReplicaKey]:
            if node == self.site.own:
                return await self.store.forget(keys, is_look=is_look)
            return await self.peers.forget(node, keys, is_look=is_look)

        kept: set[ReplicaKey] = set()
        for answer in await asyncio.gather(*map(ask, self.membership.nodes()), return_exceptions=True):
            if isinstance(answer, BaseException):
                raise answer
            kept.update(answer)
        return kept


def _ancestors(record: Record) -> list[RepositoryId]:
    return [one for one in (record.fork_parent, record.fork_root) if one is not None and one != record.repository]
