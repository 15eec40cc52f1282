"""Reads of this node's replica, held against the asked consistency level. Implements `ports.Reads`.

    VERIFIED   record (linearizable, shared) says consistent + replica applied up to it
    AT_LEAST   replica applied that generation; no catalog
    ANY        whatever the replica has

A replica that has voted for the round the record names, but has not heard the commit, applies it first: the
record is proof enough. A read replica, of which the record says nothing, answers where a record read after the request
came names the round it stands at, at or past the generation of the first one (`core/read_replicas.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from dataclasses import field
from typing import Any, Final

from meshnode.base.errors import CatalogUnavailable, Corrupt, ReplicaBehind
from meshnode.base.ids import RepositoryId, RepositoryName
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.keys import NAMES
from meshnode.core.record import Record, consistent_nodes, is_on_line
from meshnode.core.round import ReplicaKey
from meshnode.core.soft_delete import is_soft_deleted
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.records import Records
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.disk_names import DiskNames
from meshnode.engine.replica.own_faults import check_files
from meshnode.engine.replica.replicas import Replicas
from meshnode.ports import Consistency, ConsistencyLevel, ReadView, ReplicaState
from meshnode.telemetry.access import notes_here

ARRIVAL_MS: Final = 20
"""Twice what a published write waits before it is applied (`replication.answer_first_ms`)."""


@dataclass(kw_only=True)
class Reader:
    """Implements `ports.Reads`."""

    site: Site
    records: Records
    membership: ClusterMembership
    replicas: Replicas
    on_damaged: Callable[[ReplicaKey, str], None]
    on_doubt: Callable[[ReplicaKey, str], None]
    goes_by_positions: Callable[[], bool] = lambda: False
    """Whether a read at a position waits a moment for the one round that this replica is short of, before the catalog is
    asked whether it is published."""
    _names: DiskNames = field(init=False)

    def __post_init__(self) -> None:
        self._names = DiskNames(self.site, self.replicas)

    async def view(self, name: RepositoryName, consistency: Consistency) -> ReadView:
        """Open this node's replica for a read."""
        self.replicas.activity.note_read()
        if consistency.level is ConsistencyLevel.VERIFIED:
            return await self._verified(name, is_alone=False)
        if consistency.repository in {None, self.records.last_known_id(name)}:
            key = await self._known_key(name)
        else:
            key = await self._meant_key(name, consistency)
        return await self._guarded(key, self._view_unverified(key, name, consistency))

    async def view_of_references(self, name: RepositoryName) -> ReadView:
        """A verified `view` for whoever goes on to no object: files that are deferred stay so."""
        self.replicas.activity.note_read()
        return await self._verified(name, is_alone=True)

    async def _verified(self, name: RepositoryName, *, is_alone: bool) -> ReadView:
        record = await self.records.find(name)
        key = record.key
        is_believed = self._is_believed(record)  # first: a read that goes elsewhere waits for no first look
        await self.replicas.ready(key)
        return await self._guarded(key, self._view_at(key, record, is_believed=is_believed, is_alone=is_alone))

    def report_damage(self, key: ReplicaKey, reason: str) -> None:
        """Have a replica looked at whose objects could not be read."""
        self.on_doubt(key, reason)

    async def check_files(self, key: ReplicaKey) -> None:
        """Have a refusal stand only where the replica's files are all there, its indexes sound. Raises Corrupt."""
        await check_files(self.replicas, key)

    def likely_key(self, name: RepositoryName) -> ReplicaKey | None:
        """Where the name led when it was last read."""
        return self.records.last_known_key(name)

    async def _guarded(self, key: ReplicaKey, work: Coroutine[Any, Any, ReadView]) -> ReadView:
        """Serve nothing of a damaged replica, and have it taken out as soon as the damage is met."""
        if self.replicas.activity.is_damaged(key):
            work.close()
            raise ReplicaBehind("this replica is damaged and being replaced", node=self.site.own)
        placed = self.membership.partitions().get(self.records.partition_of(key))
        is_read_replica = placed is not None and self.site.own in placed.read_replicas
        try:
            view = await work
        except Corrupt as damage:
            self.on_damaged(key, str(damage))
            raise
        except ReplicaBehind:
            if is_read_replica:
                self.site.meter.count_read_at_read_replica("behind")
            raise
        if is_read_replica:
            self.site.meter.count_read_at_read_replica("answered")
        return view

    async def _view_unverified(self, key: ReplicaKey, name: RepositoryName, consistency: Consistency) -> ReadView:
        state = await self.replicas.disk.store.load(key)
        if state is None:
            raise ReplicaBehind("no replica here", node=self.site.own, generation=0)
        is_behind = consistency.level is ConsistencyLevel.AT_LEAST and state.generation < consistency.generation
        # A round that is here already waits for word, not for its arrival.
        is_next = state.generation == consistency.generation - 1 and not state.prepared
        if is_behind and is_next and self.goes_by_positions():
            await self.replicas.arrivals.next_of(key, ARRIVAL_MS)
            state = await self.replicas.disk.store.load(key) or state
            is_behind = state.generation < consistency.generation
            notes_here().has_waited = not is_behind
        if is_behind and state.prepared:
            state = await self._caught_up(key) or state
            is_behind = state.generation < consistency.generation
        if state.is_deleted or is_soft_deleted(key.repository, state.name) or not state.generation:
            raise ReplicaBehind("no replica here", node=self.site.own, generation=0)
        if is_behind:
            raise ReplicaBehind("this replica has not got there yet", node=self.site.own, generation=state.generation)
        snapshot = await self.replicas.disk.reader.snapshot(key)
        return ReadView(key=key, name=name, snapshot=snapshot, record=None)

    async def _caught_up(self, key: ReplicaKey) -> ReplicaState | None:
        """The state after rounds that were voted for and published, but whose commit was not heard yet."""
        try:
            record = await self.records.find_by_id(key.repository)
            return None if record is None else await self.replicas.settle(key, record)
        except (CatalogUnavailable, ReplicaBehind):
            return None

    def _is_believed(self, record: Record) -> bool:
        """Whether the record vouches for this node's replica; else that is a read replica. Raises ReplicaBehind: it is neither."""
        partition = self.membership.partition(record.partition)
        is_believed = self.site.own in consistent_nodes(record, partition)
        if not is_believed and self.site.own not in partition.read_replicas:
            raise ReplicaBehind("this replica is being repaired", node=self.site.own, wanted=record.generation)
        return is_believed

    async def _view_at(self, key: ReplicaKey, record: Record, *, is_believed: bool, is_alone: bool) -> ReadView:
        """This node's replica at or past a record just read."""
        state = await self.replicas.disk.store.load(key)
        if state is not None and state.generation < record.generation:
            state = await self.replicas.settle(key, record)
        if state is None or state.generation < record.generation:
            self.replicas.report_behind(key, "behind a verified read")
            raise ReplicaBehind(
                "this replica is behind the record",
                node=self.site.own,
                generation=0 if state is None else state.generation,
                wanted=record.generation,
            )
        if not is_believed:
            await self._check_position(key, record, state)
        if state.generation == record.generation and state.refs_digest != record.refs_digest:
            raise Corrupt("I9: this replica's references differ from the record's", node=self.site.own)
        reader = self.replicas.disk.reader
        snapshot = await (reader.references(key) if is_alone else reader.snapshot(key))
        return ReadView(key=key, name=record.name, snapshot=snapshot, record=record)

    async def _check_position(self, key: ReplicaKey, record: Record, state: ReplicaState) -> None:
        """Check that a position nobody vouches for was published. Raises ReplicaBehind."""
        if not is_on_line(record, state.generation, state.round_id):
            # A write came in after the record was read, or this is another line: a later record tells.
            later = await self.records.find_by_id(key.repository)
            if later is None or not is_on_line(later, state.generation, state.round_id):
                self.replicas.report_behind(key, "at a position that the record does not name")
                raise ReplicaBehind(
                    "this replica's position is not known to be published",
                    node=self.site.own,
                    generation=state.generation,
                )

    async def find(self, name: RepositoryName) -> Record:
        """The record behind a name, linearizably."""
        return await self.records.find(name)

    async def find_by_id(self, repository: RepositoryId) -> Record | None:
        """The record of a repository id, deleted ones included."""
        return await self.records.find_by_id(repository)

    async def list_names(self, prefix: str, after: str, limit: int) -> list[RepositoryName]:
        """Names in byte order."""
        entries = await self.site.catalog.range(NAMES + prefix, after=NAMES + after if after else "", limit=limit)
        return [RepositoryName(entry.key.removeprefix(NAMES)) for entry in entries]

    async def _meant_key(self, name: RepositoryName, consistency: Consistency) -> ReplicaKey:
        """Where the name leads, if that is the repository that the caller has seen and this node may not have heard of.

        Raises:
            ReplicaBehind: it is another one, as far as this node can tell. RepositoryNotFound.
        """
        try:
            key = (await self.records.find(name)).key
        except CatalogUnavailable:
            key = await self._known_key(name)
        if key.repository != consistency.repository:
            raise ReplicaBehind("the name leads to another repository here", node=self.site.own, generation=0)
        return key

    async def _known_key(self, name: RepositoryName) -> ReplicaKey:
        """Where the name leads, by the catalog if it answers, else by what was known last or lies on this disk."""
        key = self.records.last_known_key(name)
        if key is None:
            try:
                return (await self.records.find(name)).key
            except CatalogUnavailable:
                key = await self._names.find(name)
        if self.records.last_known_id(name) in {None, key.repository}:
            try:
                state = await self.replicas.disk.store.load(key)
            except Corrupt:
                return key  # damage that is known is no answer, and the first to meet it has it taken out
            if state is not None and state.name == name and not state.is_deleted:
                return key
        raise ReplicaBehind("no replica here", node=self.site.own, generation=0)
