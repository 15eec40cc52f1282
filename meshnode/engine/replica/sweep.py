"""Finds replicas that are not what their records say, though nobody told of it.

    a record has changed (entry_feed.py) ------------+
    this node has come to a partition's members -----+--> a moment later: record against replica --> settled, or repaired and
    everything, at the start, after a gap, once a day +                                             looked at again

So a repository that rests costs nothing. A look at everything may take hours: it goes a page at a time, and what has changed or
lists this node never waits for it. A record that went back, or has vanished, has the catalog's age looked at.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final

from meshnode.base.errors import CatalogUnavailable, Corrupt, MeshError, NotFound
from meshnode.base.ids import PartitionId, RepositoryId
from meshnode.config import ReplicationSettings
from meshnode.core.catalog_age import Line
from meshnode.core.keys import RECORDS, record_key
from meshnode.core.partition import Partition
from meshnode.core.record import (
    Record,
    RecordSummary,
    RepositoryState,
    consistent_nodes,
    decode_record,
    summarise_record,
)
from meshnode.core.repair import matches
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.ground.entry_feed import KEYS_AT_ONCE
from meshnode.engine.ground.intervals import rest
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.records import Records
from meshnode.engine.ground.repository_index import RepositoryIndex
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.catalog_age import CatalogAge
from meshnode.engine.replica.replicas import Replicas, position_of
from meshnode.ports import Entry

log = logging.getLogger("meshnode.engine")

REST_FACTOR: Final = 4
"""Looks take a fifth of the time at most, however many replicas wait for one."""
BUSY_PAGE: Final = 16
"""Replicas at rest that a node looks at for each `replication.repair_sweep_ms` while it is busy with writes."""


class Sweeper:
    """Implements `entry_feed.Follower` for the records."""

    def __init__(
        self,
        *,
        site: Site,
        records: Records,
        membership: ClusterMembership,
        index: RepositoryIndex,
        replicas: Replicas,
        activity: NodeActivity,
        age: CatalogAge,
        settings: ReplicationSettings,
        repair: Callable[[ReplicaKey, str, int], None],
        is_waiting: Callable[[ReplicaKey], bool],
        on_read_again: Callable[[], None],
    ) -> None:
        """`index` hears of a record after this. `repair` is told a replica, why, and how many others are consistent;
        `is_waiting` says whether that repair has yet to begin. `on_read_again` is told when all records have come for another time.
        """
        self._site = site
        self._records = records
        self._membership = membership
        self._index = index
        self._replicas = replicas
        self._activity = activity
        self._age = age
        self._settings = settings
        self._repair = repair
        self._is_waiting = is_waiting
        self._on_read_again = on_read_again
        self._is_read = False
        self._is_swept = asyncio.Event()
        self._open: dict[RepositoryId, RecordSummary | None] = {}
        """Repositories to be looked at in the next sweep; of those that have changed, what their record said then."""
        self._handed: dict[RepositoryId, ReplicaKey] = {}
        """Those of `_open` whose repair was asked for and whose records have not changed since: a move has thousands of them."""
        self._resting: deque[RepositoryId] = deque()
        """Repositories that nothing is known against, of which each sweep takes some."""
        self._is_reading = False
        self._partitions: Mapping[PartitionId, Partition] = {}
        """Partitions as they were when this node's roles were looked at last."""
        self._entered: set[PartitionId] = set()
        """Partitions that this node has come to, and whose copies on its disk are not among `_open` yet."""
        self._is_wanted = asyncio.Event()

    def start(self) -> None:
        """Begin to look."""
        self._site.supervisor.keep("repair-sweep", self._sweep_forever)

    def note_cluster_changed(self) -> None:
        """Look soon. Roles are compared at once: this node may leave a partition and return while one sweep lasts."""
        self._note_roles()
        self._is_wanted.set()

    def note_dropped(self, key: ReplicaKey) -> None:
        """A copy is gone. This node may have returned to its partition while it went, and found it still there."""
        partition = self._membership.partitions().get(self._records.partition_of(key))
        if partition is not None and self._site.own in partition.members:
            self._open[key.repository] = None

    def note_held(self, key: ReplicaKey) -> None:
        """A repair is on hold. Whoever asked for it does not ask again, and the record may never change."""
        self._open.setdefault(key.repository, None)

    # ------------------------------------------------------------ what is to be looked at

    def restarted(self) -> None:
        """All records come again."""
        self._is_reading = True
        self._resting.clear()

    def completed(self) -> None:
        """Every record has come; one that vanished meanwhile has not."""
        if self._is_read:
            self._on_read_again()
        self._is_read, self._is_reading = True, False

    def took(self, key: str, value: bytes | None) -> None:
        """A record is there, has changed, or is gone."""
        if value is None:
            with suppress(ValueError):
                if self._index.knows(bytes.fromhex(key.removeprefix(RECORDS))):
                    self._age.look_again()  # a record goes long after its repository was deleted
            return
        with suppress(Corrupt):  # the index tells of it
            record = summarise_record(value)
            partition = self._membership.partitions().get(record.partition)
            # Where a family has gone is news to a node that has left its partition since, and still has its copies.
            is_news = self._records.partition_of(ReplicaKey(record.home, record.repository)) != record.partition
            if partition is not None and self._site.own not in partition.members and not is_news:
                return
            if self._is_reading and self._site.own not in record.inconsistent:
                self._resting.append(record.repository)
            else:
                self._open[record.repository] = record
                self._handed.pop(record.repository, None)

    def _note_roles(self) -> None:
        """Have everything looked at in partitions that this node has another role in than before."""
        before, self._partitions = self._partitions, self._membership.partitions()
        for number, partition in self._partitions.items():
            former = before.get(number)
            if former is partition or not self._is_new_here(partition, former):
                continue
            residents = self._index.residents_of(number)
            self._open.update(dict.fromkeys(RepositoryId(one.hex()) for one in sorted(residents)))
            if before:  # at the start all records come anyway
                self._entered.add(number)

    async def _note_former_copies(self) -> None:
        """Have copies looked at that are left of an earlier time in a partition: what was deleted since is no resident of it."""
        entered, self._entered = self._entered, set()
        if not entered:
            return
        try:
            keys = await self._replicas.disk.store.list_replicas(self._records.homes_of(entered))
        except MeshError as error:  # no other repair waits for it
            self._entered |= entered
            log.warning("sweep_postponed", extra={"error": str(error)})
            return
        for key in keys:
            if self._records.partition_of(key) in entered:
                self._open.setdefault(key.repository, None)

    def _is_new_here(self, partition: Partition, former: Partition | None) -> bool:
        """Whether this node has replicas in a partition and had none before, or they count now and did not, or the reverse."""
        own = self._site.own
        if own not in partition.members:
            return False
        if former is None or own not in former.members:
            return True
        return (own in partition.accountable) != (own in former.accountable)

    # ------------------------------------------------------------ looking

    async def _sweep_forever(self) -> None:
        clock = self._site.clock
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(self._settings.repair_sweep_ms / 1000):
                    await self._is_wanted.wait()
            self._is_wanted.clear()
            began_ms = clock.monotonic_ms()
            try:
                await self.sweep()
                if self._resting and not self._activity.is_busy():
                    self._is_wanted.set()
            except CatalogUnavailable as error:
                log.warning("sweep_postponed", extra={"error": str(error)})
            await rest(clock, REST_FACTOR, since_ms=began_ms)

    async def until_swept(self) -> None:
        """Return when every record was looked at once since the start."""
        await self._is_swept.wait()

    async def sweep(self) -> int:
        """Look at what has changed, or was not settled the last time, and some that rest; how many are not settled.

        A record or replica that cannot be read keeps none of the others from it.
        """
        await self._note_former_copies()
        self._handed = {repository: key for repository, key in self._handed.items() if self._is_waiting(key)}
        count = BUSY_PAGE if self._activity.is_busy() else max(KEYS_AT_ONCE, len(self._open) - len(self._handed))
        for _ in range(min(len(self._resting), count)):
            self._open[self._resting.popleft()] = None
        waiting = [repository for repository in self._open if repository not in self._handed]
        is_all = self._is_read and not self._is_reading and not self._resting
        for start in range(0, len(waiting), KEYS_AT_ONCE):
            began_ms = self._site.clock.monotonic_ms()
            undone = dict.fromkeys(waiting[start : start + KEYS_AT_ONCE])
            # Taken out before the reading: what changes after it is to be looked at again.
            told = [self._open.pop(repository, None) for repository in undone]
            try:
                for record in told:
                    if record is not None and await self._has_followed(record):
                        del undone[record.repository]
                for repository, entry in zip(list(undone), await self._read(list(undone)), strict=True):
                    if entry is None or await self._look(entry.key, entry.value):
                        del undone[repository]
            finally:  # whatever broke the look off, nobody else tells of these
                self._open.update(undone)
            if start + KEYS_AT_ONCE < len(waiting):
                await rest(self._site.clock, REST_FACTOR, since_ms=began_ms)
        if is_all:
            self._is_swept.set()
        return len(self._open)

    async def _read(self, repositories: Sequence[RepositoryId]) -> list[Entry | None]:
        return (
            await self._site.catalog.get([record_key(repository) for repository in repositories])
            if repositories
            else []
        )

    async def _has_followed(self, record: RecordSummary) -> bool:
        """Whether a replica that was consistent has applied the round that changed its record, as nearly all have."""
        # One that does not live at its home is not found so, and is looked at.
        key = ReplicaKey(record.partition, record.repository)
        if not record.is_live or self._site.own in record.inconsistent or not self._activity.consistent_since_ms(key):
            return False
        try:
            state = await self._replicas.disk.store.load(key)
        except MeshError:
            return False
        return state is not None and state.round_id == record.round_id

    async def _look(self, key: str, value: bytes) -> bool:
        """Whether there is nothing to do about a record now or later."""
        try:
            record = decode_record(value)
            await self._records.learn(record)
            partition = self._membership.partition(record.partition)
        except Corrupt as error:  # of a newer version
            log.warning("record_passed_over", extra={"key": key, "error": str(error)})
            return True
        except NotFound:  # newer than what is known here
            return False
        if self._site.own not in partition.members:
            return True
        try:
            await self._replicas.ready(record.key)
        except CatalogUnavailable:
            raise
        except MeshError as error:
            log.info("first_look_postponed", extra={"repository": record.repository, "error": str(error)})
            return False
        if await self._is_settled(record, partition):
            return True
        self._repair(record.key, "found by the sweep", self._priority(record, partition))
        if record.repository not in self._open:  # else it has changed since it was read
            self._handed[record.repository] = record.key
        return False

    def _priority(self, record: Record, partition: Partition) -> int:
        """Those that count come before read replicas, whose repair gives no quorum back."""
        consistent = len(consistent_nodes(record, partition))
        return consistent if self._site.own in partition.accountable else consistent + len(partition.members)

    async def _is_settled(self, record: Record, partition: Partition) -> bool:
        """Whether nothing needs doing; a write that overtook the reading of the record counts as settled."""
        is_listed = self._site.own in record.inconsistent and self._site.own in partition.accountable
        if is_listed or record.state is RepositoryState.ABANDONED:
            return record.state is RepositoryState.ABANDONED
        key = record.key
        try:
            state = await self._replicas.disk.store.load(key)
        except MeshError:  # damaged, or not to be read: its repair finds out, and the others have theirs
            return False
        if state is None:
            if record.state is RepositoryState.DELETED:
                self._activity.note_gone(key)
            return record.state is RepositoryState.DELETED
        if state.generation > record.generation:
            if await self._age.judge(key, state, record) is Line.CATALOG_OLDER:
                self._age.look_again()
        elif not matches(position_of(state), state.refs_digest, record):
            return False
        self._activity.note_consistent(key)
        return True
