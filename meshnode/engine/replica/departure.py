"""Drops this node's copies of partitions it has left, when nobody reads them any more.

    replica on disk, partition's members without this node --> quiet long enough? --> under the replica's lock: read
    partition and record again --> still out, and the record has a quorum without us? --> drop
    nothing of the partition left here --> off its `leaving` list

Rule: the partition is read under the replica's lock, after which nothing that this copy once promised counts any
more: whoever joins again is listed in every record first. A copy stays where a record believes in fewer replicas
than a quorum; it may be all that helps. Every change in the cluster sets off a look, so it leaves alone the partitions that this node is in.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import field

from meshnode.base.errors import CatalogUnavailable, Corrupt, MeshError, NotFound, OutcomeUnknown, RepositoryNotFound
from meshnode.base.ids import NodeId, PartitionId
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import RebalanceSettings
from meshnode.core.catalog_age import Line
from meshnode.core.keys import partition_key
from meshnode.core.moves import partition_dropped
from meshnode.core.partition import Partition, decode_partition, encode_partition
from meshnode.core.quorum import has_quorum
from meshnode.core.record import RepositoryState, consistent_nodes
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.ground.intervals import elapse
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.records import RecordAt, Records
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.catalog_age import CatalogAge
from meshnode.engine.replica.pace import FillPace
from meshnode.engine.replica.replicas import Replicas
from meshnode.ports import Compare, Put

log = logging.getLogger("meshnode.engine")


@dataclass(kw_only=True)
class Departure:
    """Looks after copies that are no replicas any more."""

    site: Site
    records: Records
    membership: ClusterMembership
    replicas: Replicas
    activity: NodeActivity
    age: CatalogAge
    pace: FillPace
    settings: RebalanceSettings
    on_dropped: Callable[[ReplicaKey], None]
    _out_since_ms: dict[PartitionId, int] = field(default_factory=dict)
    _seen: int = field(default=-1, init=False)
    """The membership by which nothing was left to drop; -1: something may be."""

    def start(self) -> None:
        """Begin to look."""
        self.site.supervisor.keep("departure", self._run_forever)

    def look_again(self) -> None:
        """Look soon: a family has got a partition of its own, or everything is looked at again."""
        self._seen = -1

    def note_created(self, key: ReplicaKey) -> None:
        """Look soon where a new replica has no place here: its leader may not have heard that this node has left."""
        partition = self.membership.partitions().get(self.records.partition_of(key))
        if partition is not None and self.site.own not in partition.members:
            self.look_again()

    async def _run_forever(self) -> None:
        while True:
            await elapse(self.site.clock, lambda: max(100, self.settings.drop_after_ms // 4))
            if self._seen == self.membership.version:
                continue
            self._seen = self.membership.version  # before the look: whoever asks for another one meanwhile gets it
            try:
                await self.run_once()
            except (CatalogUnavailable, OutcomeUnknown) as error:
                self._seen = -1
                log.warning("departure_postponed", extra={"error": str(error)})
            except MeshError:
                self._seen = -1
                log.exception("departure_failed")

    async def run_once(self) -> int:
        """Drop what may be dropped now; how many copies went."""
        out = self._partitions_without_own()
        kept: dict[PartitionId, list[ReplicaKey]] = {}
        for key in await self.replicas.disk.store.list_replicas(self.records.homes_of(out)):
            kept.setdefault(self.records.partition_of(key), []).append(key)
        dropped = 0
        for number, partition in out.items():
            if number not in kept and self.site.own not in partition.leaving:
                continue
            self._seen = -1
            keys = kept.get(number, [])
            if keys and not self._is_out_long_enough(number):
                continue
            gone = 1
            while keys and gone:  # a fork goes before the parent whose objects it reads
                here = len(keys)
                keys = [key for key in keys if not await self._drop(key, kept)]
                gone = here - len(keys)
                dropped += gone
            if not keys:
                await self._sign_off(number)
        return dropped

    def _partitions_without_own(self) -> dict[PartitionId, Partition]:
        """Partitions that this node is not in, as far as is known here, in order."""
        out = {}
        for number, partition in sorted(self.membership.partitions().items()):
            if self.site.own in partition.members:
                self._out_since_ms.pop(number, None)
            else:
                out[number] = partition
        return out

    def _is_out_long_enough(self, number: PartitionId) -> bool:
        now_ms = self.site.clock.monotonic_ms()
        return now_ms - self._out_since_ms.setdefault(number, now_ms) >= self.settings.drop_after_ms

    async def _drop(self, key: ReplicaKey, kept: dict[PartitionId, list[ReplicaKey]]) -> bool:
        """Drop one copy, unless it is in use, still needed, or not out after all. `kept`: the copies of its home, and others, by where they live."""
        quiet_since_ms = self.replicas.readers.quiet_since_ms(key)
        if quiet_since_ms is None:
            return False
        if quiet_since_ms and self.site.clock.monotonic_ms() - quiet_since_ms < self.settings.drop_after_ms:
            return False
        since_ms = self.site.clock.monotonic_ms()
        await self.replicas.ready(key)
        async with self.replicas.locks.hold(key):
            try:
                at = await self.records.read(key)
            except RepositoryNotFound:
                return False
            if self.site.own in at.partition.members or not _may_go(at, self._surely_there(at.partition)):
                return False
            state = await self.replicas.disk.store.load(key)
            if await self.age.judge(key, state, at.record) is Line.CATALOG_OLDER:
                return False
            try:
                is_gone = await self.replicas.disk.store.drop(key)
            except Corrupt as damage:
                log.warning("copy_not_dropped", extra={"repository": key.repository, "error": str(damage)})
                return False
        if is_gone:
            self.activity.note_gone(key)
            self.replicas.readers.forget(key)
            self.on_dropped(key)
            log.info("copy_dropped", extra={"repository": key.repository, "partition": at.partition.partition})
            await self.pace.give_way(key, since_ms=since_ms)
        elif at.partition.partition != key.home:
            await self._hear_of_forks(key, kept.get(key.home, []))
        return is_gone

    async def _hear_of_forks(self, parent: ReplicaKey, residents: list[ReplicaKey]) -> None:
        """Find out where forks of a copy live. One that this node knows by its write alone counts as a resident of its home, and
        would keep its parent here for ever.
        """
        for key in residents:
            state = await self.replicas.disk.store.load(key)
            if key.home == parent.home and state is not None and state.fork_parent == parent.repository:
                await self.records.find_by_id(key.repository)

    def _surely_there(self, partition: Partition) -> frozenset[NodeId]:
        """Nodes whose replicas are what records say, as far as anybody knows: those that still look at theirs are not."""
        online, number = self.membership.online(), partition.partition
        return frozenset(
            node for node in partition.replicas if node not in online or not online[node].is_looking_in(number)
        )

    async def _sign_off(self, number: PartitionId) -> None:
        (entry,) = await self.site.catalog.get([partition_key(number)])
        if entry is None:
            raise NotFound("no such partition", partition=number)
        partition = decode_partition(entry.value)
        if self.site.own not in partition.leaving:
            return
        wanted = partition_dropped(partition, self.site.own)
        try:
            revision = await self.site.catalog.transact(
                [Compare(entry.key, entry.revision)], [Put(entry.key, encode_partition(wanted))]
            )
        except OutcomeUnknown:
            return
        if revision is not None:
            self._out_since_ms.pop(number, None)
            log.info("partition_left", extra={"partition": number, "node": self.site.own})


def _may_go(at: RecordAt, surely_there: frozenset[NodeId]) -> bool:
    """Whether nothing needs the copy: there is a record, and what it says is on a quorum of replicas."""
    record = at.record
    if record is None:
        return False
    if record.state is not RepositoryState.ACTIVE:
        return True
    return has_quorum(surely_there & set(consistent_nodes(record, at.partition)), at.partition.replicas)
