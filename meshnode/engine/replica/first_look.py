"""A replica's first look after its node has started: what was interrupted is finished or undone, and damage is found.

    leftovers removed --> journal held against the record --> references on disk against the state --> position against the record

A replica that the record believes in and that is not here, or not at the record's generation, is listed inconsistent; the
repairer fills it afterwards. Who has a replica looked at before which use: `engine/replica/first_use.py`.
"""

from __future__ import annotations

import logging
from dataclasses import field

from meshnode.base.errors import (
    CatalogUnavailable,
    Corrupt,
    InvariantViolated,
    MeshError,
    OutcomeUnknown,
    Overloaded,
    ReplicaBehind,
    RepositoryNotFound,
)
from meshnode.base.ids import PartitionId
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.catalog_age import Line
from meshnode.core.partition import Partition
from meshnode.core.record import Record, RepositoryState, consistent_nodes
from meshnode.core.repair import REPLAYED_ROUNDS_MAX, matches
from meshnode.core.round import ReplicaKey
from meshnode.core.scrub import may_be_taken_out
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.records import RecordAt, Records
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.catalog_age import CatalogAge
from meshnode.engine.replica.damage import DamagedReplicas
from meshnode.engine.replica.repair_queue import RepairQueue
from meshnode.engine.replica.repairer import Repairer, may_be_half_applied
from meshnode.engine.replica.replicas import Replicas, position_of
from meshnode.ports import ReplicaState

log = logging.getLogger("meshnode.engine")


@dataclass(kw_only=True)
class FirstLook:
    """Looks at one replica at a time. Raises CatalogUnavailable, OutcomeUnknown: look again."""

    site: Site
    records: Records
    membership: ClusterMembership
    replicas: Replicas
    repairer: Repairer
    repairs: RepairQueue
    damaged: DamagedReplicas
    activity: NodeActivity
    age: CatalogAge
    unknown: set[PartitionId] = field(default_factory=set, init=False)
    """Homes with a replica that was set aside and that no record knew: nothing but its vote told of a CREATE. It may have
    been a fork, which lives with its family."""
    _unusable: set[ReplicaKey] = field(default_factory=set, init=False)
    """Replicas that cannot be looked at now (a file of somebody else's, a disk too slow): listed, and left to repair."""

    # ------------------------------------------------------------ the replica alone

    async def at_files(self, key: ReplicaKey) -> bool:
        """Bring one replica to a state that is safe to serve, or out of the record; whether it has all that this says."""
        store = self.replicas.disk.store
        at = await self._read_record(key)
        record = at.record
        try:
            await store.purge(key)
            state = await self.replicas.settle_to_end(key, record)
            if state is None or not state.generation or record is None:
                return False
            if not state.is_deleted:
                digest = await self.replicas.disk.reader.digest_on_disk(key)
                if digest != state.refs_digest and not may_be_half_applied(state, record):
                    raise Corrupt("references on disk do not match the replica's state", repository=key.repository)
        except Corrupt as damage:
            if record is None:
                self.unknown.add(key.home)
            await self._put_away(key, at, str(damage))
            return False
        except RepositoryNotFound:
            return False  # a deleted parent went with its last fork meanwhile; what its record wants is looked at next
        except Overloaded as full:
            log.warning("replica_not_finished", extra={"repository": key.repository, "error": str(full)})
            return False
        except MeshError as error:
            self._leave_to_repair(key, error)
            return False
        if self.site.own in record.inconsistent or not matches(position_of(state), state.refs_digest, record):
            return False
        self.activity.note_consistent(key)
        return True

    def _leave_to_repair(self, key: ReplicaKey, error: MeshError) -> None:
        """One replica's failure keeps no other from being served, and is no damage. Raises `error` where it is not the replica's."""
        if isinstance(error, (CatalogUnavailable, OutcomeUnknown, InvariantViolated)):
            raise error
        log.error("replica_not_usable", extra={"repository": key.repository, "error": str(error)})
        self._unusable.add(key)

    async def _set_aside(self, key: ReplicaKey, reason: str) -> None:
        """Move a damaged replica out of the way; later where that cannot be done now, and until then nothing uses it."""
        try:
            await self.repairer.set_aside(key, reason)
        except MeshError as error:
            log.warning("replica_not_set_aside", extra={"repository": key.repository, "error": str(error)})
            self._keep_out_of_use(key, reason)

    async def _put_away(self, key: ReplicaKey, at: RecordAt, reason: str) -> None:
        """Set a damaged replica aside, unless the record believes in no other: then it may be all that is left, and stays
        where it is, out of use.
        """
        if at.record is None or may_be_taken_out(self.site.own, at.record, at.partition):
            await self._set_aside(key, reason)
        else:
            self._keep_out_of_use(key, reason)

    def _keep_out_of_use(self, key: ReplicaKey, reason: str) -> None:
        self.activity.note_damaged(key, reason)
        self.damaged.take_out(key, reason)

    async def _read_record(self, key: ReplicaKey) -> RecordAt:
        """What the catalog says. Raises MeshError where that cannot be read: no reason to call the replica damaged."""
        try:
            return await self.records.read(key)
        except Corrupt as error:
            raise MeshError(
                "the catalog holds what this version cannot read; the replicas here were left alone",
                repository=key.repository,
                detail=str(error),
            ) from error

    # ------------------------------------------------------------ the replica beside its record

    async def at_record(self, record: Record) -> bool:
        """List this node in a record that believes in a replica that does not match; whether that was to be done.

        Raises:
            ReplicaBehind: the record is older than the replica, so nothing can be told by it.
        """
        await self.records.learn(record)
        partition = self.membership.partition(record.partition)
        if self.site.own not in partition.members or record.state is RepositoryState.ABANDONED:
            return False
        key = record.key
        if await self._is_good(key, record):
            return False
        if self.site.own not in partition.accountable:
            self.repairs.enqueue(key, "start", 2 * len(partition.members))
            return False
        is_excluded = True
        if self.site.own not in record.inconsistent:
            await self._check_age(key, record)
            believed = await self._believed_at(key)
            await self.repairer.exclude(key, "does not match the record at start")
            if believed is not None:
                await self._keep_rolled_back(key, believed, partition)
        elif await self._is_missing(key, record):
            await self.repairer.exclude(key, "listed, and no replica at start")
        else:
            is_excluded = False
        is_close = not is_excluded and await self._is_close(key, record)
        self.repairs.enqueue(key, "start", len(partition.replicas) - len(record.inconsistent), is_close=is_close)
        return is_excluded

    async def _is_close(self, key: ReplicaKey, record: Record) -> bool:
        """Whether the replica has missed so few writes that a replay may do."""
        try:
            state = await self.replicas.disk.store.load(key)
        except MeshError:
            return False
        return state is not None and record.generation - state.generation <= REPLAYED_ROUNDS_MAX

    async def _check_age(self, key: ReplicaKey, record: Record) -> None:
        """Check that the record is not older than the replica: then the catalog is, and the replica is the better one."""
        try:
            state = await self.replicas.disk.store.load(key)
        except MeshError:
            return
        if await self.age.judge(key, state, record) is Line.CATALOG_OLDER:
            self.age.look_again()
            raise ReplicaBehind(
                "the catalog says less than this replica", node=self.site.own, generation=record.generation
            )

    async def _believed_at(self, key: ReplicaKey) -> Record | None:
        """The record that believes in this node's replica, read together with its partition: since the page was read,
        the node may have come to join, and a node that joins is believed by nobody yet.
        """
        at = await self.records.read(key)
        return (
            at.record if at.record is not None and self.site.own in consistent_nodes(at.record, at.partition) else None
        )

    async def _keep_rolled_back(self, key: ReplicaKey, record: Record, partition: Partition) -> None:
        """Set aside a replica that lost what it had voted for: what else is missing cannot be told.

        What a late Prepare of its CREATE brought back of a deleted repository is no loss; repair buries it.
        """
        if record.state is not RepositoryState.ACTIVE or self.activity.is_damaged(key) or key in self._unusable:
            return
        state = await self._load(key)
        if state is not None and any(known.round_id == record.round_id for known in state.prepared):
            return  # nothing is lost, there was no room to apply it
        is_behind = state is not None and 0 < state.generation < record.generation
        if state is not None and is_behind and may_be_taken_out(self.site.own, record, partition):
            reason = f"believed at generation {record.generation}, files and journal end at {state.generation}"
            await self._set_aside(key, reason)

    async def _is_missing(self, key: ReplicaKey, record: Record) -> bool:
        """Whether there is nothing here of a repository that lives, or nothing of use: perhaps the disk is a new one.

        Then a rejoin or a publish of before may still be on its way, and must not make the record believe in it.
        """
        if record.state is not RepositoryState.ACTIVE or key in self._unusable:
            return False
        return self.activity.is_damaged(key) or (await self._load(key) is None and key not in self._unusable)

    async def _load(self, key: ReplicaKey) -> ReplicaState | None:
        """The replica's state. One without room for what the redo log has of it has none, and is unusable: also after any apply."""
        try:
            return await self.replicas.disk.store.load(key)
        except Overloaded:
            self._unusable.add(key)
            return None

    async def _is_good(self, key: ReplicaKey, record: Record) -> bool:
        if self.site.own in record.inconsistent or self.activity.is_damaged(key) or key in self._unusable:
            return False
        state = await self._load(key)
        if key in self._unusable:
            return False
        if state is not None and state.generation < record.generation:
            try:
                state = await self.replicas.settle_to_end(key, record)
            except Overloaded:  # out of the record until there is room to apply what the journal holds
                return False
            except Corrupt as damage:
                await self._put_away(key, await self.records.read(key), str(damage))
                return False
            except MeshError as error:
                self._leave_to_repair(key, error)
                return False
        if state is None:
            return record.state is RepositoryState.DELETED
        return matches(position_of(state), state.refs_digest, record)
