"""Makes one replica of this node agree with its record. `core/repair.py` plans the steps, this walks them.

    read record --> settle the journal --> plan --> exclude | fetch | rejoin --> read again ...

A replica under repair is a learner: coordinators send it every write, its journal keeps what it cannot apply
yet. So each pass only has to reach some generation of the recent past; the journal carries it on from there, and
it rejoins by its acknowledgement inside a write or, when nothing is written, by a compare-and-set. Which replica
is repaired when: `engine/replica/repair_queue.py`.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from meshnode.base.errors import (
    CatalogUnavailable,
    Corrupt,
    DeadlineExceeded,
    Hindered,
    InvariantViolated,
    MeshError,
    NotFound,
    OutcomeUnknown,
    PeerUnavailable,
    ReplicaBehind,
    RepositoryNotFound,
    reason_of,
)
from meshnode.base.ids import NodeId
from meshnode.core.catalog_age import Line
from meshnode.core.keys import partition_key, record_key
from meshnode.core.partition import Partition
from meshnode.core.record import (
    Record,
    RepositoryState,
    consistent_nodes,
    encode_record,
    record_excluding,
    record_rejoined,
)
from meshnode.core.repair import RepairPlan, RepairStep, matches, plan_repair
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.records import RecordAt, Records, listing_mark
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.catalog_age import CatalogAge
from meshnode.engine.replica.repair_sources import RepairSources
from meshnode.engine.replica.replicas import Replicas, position_of
from meshnode.engine.replica.sync import DamagedHistory, NeedsFetch, NotWholeError, Run, Synchroniser
from meshnode.ports import Compare, Put, RepairProgress, ReplicaState, Trouble

log = logging.getLogger("meshnode.engine")

STEPS_MAX: Final = 100
"""Steps of one turn; a replica that needs more goes to the end of the queue."""
REPLACED: Final = "this replica is damaged and being replaced"
SETTLE_MS: Final = 5_000
"""How long a replica may take to apply what is published before it is no replica to read from."""


class NeedsParent(Exception):
    """A fork would get a copy of all that its parent is about to bring here."""

    def __init__(self, parent: ReplicaKey) -> None:
        super().__init__()
        self.parent = parent


class Repairer:
    """Walks the steps of one replica at a time, for whoever decides which one."""

    def __init__(
        self,
        *,
        site: Site,
        records: Records,
        membership: ClusterMembership,
        replicas: Replicas,
        synchroniser: Synchroniser,
        activity: NodeActivity,
        age: CatalogAge,
        on_damaged: Callable[[ReplicaKey, str], None],
        on_left: Callable[[], None],
        on_held: Callable[[ReplicaKey], None],
    ) -> None:
        """`on_left` is told where this node is not in the replica's partition any more: a repair may have ended after that.
        `on_held` is told a replica whose repair is on hold: it has that asked for again afterwards.
        """
        self._own = site.own
        self._catalog = site.catalog
        self._records = records
        self._membership = membership
        self._replicas = replicas
        self._synchroniser = synchroniser
        self.sources = RepairSources(own=site.own, membership=membership, records=records, peers=synchroniser.peers)
        self._activity = activity
        self._age = age
        self._on_damaged = on_damaged
        self._on_left = on_left
        self._on_held = on_held
        self._meter = site.meter

    async def repair(self, key: ReplicaKey, reason: str, *, may_fetch: bool = True, may_wait: bool = False) -> bool:
        """Walk the steps for one replica; False means: try again later.

        Raises NeedsFetch, unless it `may_fetch`, and NeedsParent, where it `may_wait`.
        """
        await self._replicas.ready(key)
        for _ in range(STEPS_MAX):
            if self._activity.is_damaged(key):
                return False  # on its way out: it must neither rejoin nor be built upon
            at = await self._records.read(key)
            if at.record is None:
                return True
            if self._is_on_hold(at.partition):
                self._on_held(key)
                return True
            self._note_listing(key, at.record, at.partition, reason)
            state = await self._settled_state(key, at, at.record)
            line = await self._age.judge(key, state, at.record)
            if line is Line.CATALOG_OLDER:
                return False  # by such a record the replica would be made older than it is
            plan = await self._plan(at.record, at.partition, state)
            match plan.step:
                case RepairStep.NOTHING:
                    if self._own not in at.partition.members:
                        self._on_left()
                    elif state is None:
                        self._activity.note_gone(key)
                    else:
                        self._activity.note_consistent(key)
                    return True
                case RepairStep.EXCLUDE_SELF:
                    if await self._overtaken(key, at.record):
                        continue
                    await self._list(key, at, at.record, plan.reason)
                case RepairStep.REJOIN:
                    await self._rejoin(key, at, state)
                case RepairStep.WAIT:
                    if not consistent_nodes(at.record, at.partition) and await self._put_back(key, at.record, state):
                        continue
                    self._show(key, None, "waiting for a consistent replica")
                    return False
                case RepairStep.FETCH:
                    if self._own not in at.partition.accountable and await self._overtaken(key, at.record):
                        continue
                    if line is Line.OTHER and state is not None and not state.is_deleted:
                        await self.set_aside(
                            key, f"generation {state.generation} here is of another line than the record's"
                        )
                        continue
                    if may_wait:
                        await self._check_parent(at.record, state)
                    self._show(key, plan.sources[0], f"repairing: {plan.reason}")
                    log.info("repair_step", extra={"repository": key.repository, "reason": reason, "plan": plan.reason})
                    try:
                        await self._fetch_whole(at.record, at.partition, state, plan.sources, may_fetch=may_fetch)
                    except NotWholeError as damage:
                        self._on_damaged(key, str(damage))
                        raise ReplicaBehind(REPLACED, node=self._own) from damage
                    except MeshError as error:
                        is_last = isinstance(error, Corrupt) or not consistent_nodes(at.record, at.partition)
                        if not (is_last and await self._put_back(key, at.record, state)):
                            raise
        return False

    async def _plan(self, record: Record, partition: Partition, state: ReplicaState | None) -> RepairPlan:
        """Non-voters are asked where they stand only if nobody else can be."""
        plan = plan_repair(
            own=self._own,
            position=None if state is None else position_of(state),
            digest=None if state is None else state.refs_digest,
            record=record,
            partition=partition,
            online=self.sources.believed(record, partition),
        )
        if plan.step is RepairStep.WAIT and (proven := await self.sources.proven(record, partition)):
            return RepairPlan(RepairStep.FETCH, proven, plan.reason)
        return plan

    async def _check_parent(self, record: Record, state: ReplicaState | None) -> None:
        """Raise NeedsParent for a fork that has nothing yet, where its parent lives and has nothing here either."""
        if record.state is not RepositoryState.ACTIVE or record.fork_parent is None or (state and state.generation):
            return
        if await self._synchroniser.parent_here(record.key, record.fork_parent) is None:
            parent = await self._records.find_by_id(record.fork_parent)
            if parent is not None and parent.state is RepositoryState.ACTIVE:
                raise NeedsParent(parent.key)

    def _note_listing(self, key: ReplicaKey, record: Record, partition: Partition, reason: str) -> None:
        """Have it known that the record does not believe in this replica; one that is joining is not missed yet."""
        is_listed = record.state is RepositoryState.ACTIVE and self._own in record.inconsistent
        if not is_listed or self._own not in partition.replicas:
            self._activity.end_trouble(key, Trouble.LISTED)
        elif self._activity.trouble_of(key, Trouble.LISTED) is None:
            self._activity.note_trouble(key, Trouble.LISTED, reason)

    def is_on_hold(self, key: ReplicaKey) -> bool:
        """Whether a repair of the replica would end at once, by what this node has heard of its partition."""
        partition = self._membership.partitions().get(self._records.partition_of(key))
        return partition is not None and self._is_on_hold(partition)

    def _is_on_hold(self, partition: Partition) -> bool:
        """Whether this node is out of service, or only being moved to while moves are paused; a later sweep goes on."""
        is_paused = self._own in partition.joining and self._membership.are_moves_paused()
        return is_paused or self._membership.is_disabled(self._own)

    async def set_aside(self, key: ReplicaKey, reason: str) -> str:
        """Move a damaged replica out of the way; it is kept for whoever wants to know what happened."""
        copy = self._activity.copy_of(key)
        async with self._replicas.locks.hold(key):
            if copy.is_gone:
                return ""
            try:
                kept = await self._replicas.disk.store.set_aside(key, reason)
            except RepositoryNotFound:
                kept = ""
            self._activity.note_set_aside(key)
        self._meter.count_repair("set aside")
        log.error("replica_set_aside", extra={"repository": key.repository, "kept": kept, "reason": reason})
        return kept

    async def exclude(self, key: ReplicaKey, reason: str, *, resting_on: Collection[NodeId] | None = None) -> bool:
        """List this node as inconsistent in a record, before anything of the replica is served.

        Where it is listed already, whatever is still on its way to take it off the list is fenced off. With `resting_on`
        only while the record believes in one of those nodes; False where it does not.

        Raises:
            CatalogUnavailable: it is not known to be listed.
        """
        for _ in range(STEPS_MAX):
            at = await self._records.read(key)
            if at.record is None:
                return True
            if resting_on is not None and not set(resting_on).intersection(consistent_nodes(at.record, at.partition)):
                return False
            self._activity.note_inconsistent(key)
            if self._own not in at.partition.accountable:
                return True  # of a read replica no record says anything
            log.warning("replica_excluded", extra={"repository": key.repository, "reason": reason})
            if await self._replace(at, record_excluding(at.record, self._own)):
                self._activity.note_trouble(key, Trouble.LISTED, reason)
                return True
        raise CatalogUnavailable("the record keeps changing, or nobody knows", repository=key.repository)

    async def _settled_state(self, key: ReplicaKey, at: RecordAt, record: Record) -> ReplicaState | None:
        """The replica's state after its journal has been held against the record.

        Raises MeshError: what is published cannot be applied now. This node is listed then, where others are believed in.
        """
        try:
            return await self._replicas.settling.within(key, record, SETTLE_MS)
        except Corrupt as damage:
            self._on_damaged(key, str(damage))
            raise ReplicaBehind(REPLACED, node=self._own) from damage
        except (CatalogUnavailable, InvariantViolated):
            raise
        except MeshError as error:
            self._activity.note_trouble(key, Trouble.BLOCKED, reason_of(error))
            if any(node != self._own for node in consistent_nodes(record, at.partition)):
                await self._list(key, at, record, reason_of(error))
            if isinstance(error, DeadlineExceeded):
                raise ReplicaBehind(error.message, **error.fields) from error
            raise

    async def _list(self, key: ReplicaKey, at: RecordAt, record: Record, reason: str) -> None:
        """List this node in the record that was read, unless it is, or another write was faster."""
        if self._own in record.inconsistent or self._own not in at.partition.accountable:
            return
        log.warning("replica_excluded", extra={"repository": key.repository, "reason": reason})
        self._activity.note_inconsistent(key)
        if await self._replace(at, record_excluding(record, self._own)):
            self._activity.note_trouble(key, Trouble.LISTED, reason)

    async def _put_back(self, key: ReplicaKey, record: Record, state: ReplicaState | None) -> bool:
        """Take back what was set aside, where it has what the record says and nobody can give all of it: a replica that lacks
        an object is worth more than none.
        """
        if record.state is not RepositoryState.ACTIVE or (state is not None and state.generation):
            return False
        store = self._replicas.disk.store
        for copy in await store.list_aside(key):
            account = copy.account
            if account.begun is None and matches(account.position, account.digest_on_disk, record):
                async with self._replicas.locks.hold(key):
                    await store.put_back(key, copy)
                log.error("replica_put_back", extra={"repository": key.repository, "kept": copy.place})
                self._activity.note_trouble(key, Trouble.DAMAGED, copy.reason, is_serving=True)
                self._meter.count_repair("put back")
                return True
        return False

    async def _overtaken(self, key: ReplicaKey, seen: Record) -> bool:
        """Whether the replica is ahead of the record that was read because commits came in between, however many."""
        state = await self._replicas.disk.store.load(key)
        if state is None or state.generation <= seen.generation:
            return False
        now = await self._records.find_by_id(key.repository)
        return now is not None and now.generation >= state.generation

    async def _fetch_whole(
        self,
        record: Record,
        partition: Partition,
        state: ReplicaState | None,
        sources: tuple[NodeId, ...],
        *,
        may_fetch: bool,
    ) -> None:
        """Fetch from the sources; where each of them is damaged, from non-voters."""
        try:
            await self._fetch(record.key, record, state, sources, may_fetch=may_fetch)
        except Corrupt:
            with suppress(MeshError):  # the damage is what the caller acts on
                if others := tuple(
                    node for node in await self.sources.proven(record, partition) if node not in sources
                ):
                    await self._fetch(record.key, record, state, others, may_fetch=may_fetch)
                    return
            raise

    async def _fetch(
        self,
        key: ReplicaKey,
        record: Record,
        state: ReplicaState | None,
        sources: tuple[NodeId, ...],
        *,
        may_fetch: bool,
    ) -> None:
        if record.state is RepositoryState.DELETED:
            await self._synchroniser.bury(key, record)
            return
        lack_only_rounds: list[NodeId] = []
        run = self._synchroniser.run if may_fetch else self._synchroniser.run_without_fetch
        try:
            await self._ask_in_turn(key, state, sources, run, lack_only_rounds.append)
        except Corrupt:
            if not lack_only_rounds:
                raise
            if not may_fetch:
                raise NeedsFetch from None
            log.warning("repair_without_older_rounds", extra={"repository": key.repository})
            await self._ask_in_turn(key, state, lack_only_rounds, self._synchroniser.run_past_damage)

    async def _ask_in_turn(
        self,
        key: ReplicaKey,
        state: ReplicaState | None,
        sources: Sequence[NodeId],
        run: Run,
        on_damaged_history: Callable[[NodeId], None] = lambda _: None,
    ) -> None:
        """`run` with each source until one helps. Raises Corrupt only where each of them is damaged."""
        error: MeshError | None = None
        for source in sources:
            try:
                await run(key, source, state, partial(self._show, key, source))
            except (PeerUnavailable, ReplicaBehind, RepositoryNotFound, NotFound, Corrupt, Hindered) as failure:
                log.info("repair_source_failed", extra={"peer": source, "error": str(failure)})
                if isinstance(failure, PeerUnavailable):
                    self._membership.suspect(source)
                if isinstance(failure, DamagedHistory):
                    on_damaged_history(source)
                if error is None or isinstance(error, Corrupt):
                    is_damage = isinstance(failure, Corrupt | NotFound)
                    error = Corrupt(failure.message, **failure.fields) if is_damage else failure
            else:
                return
        if error is not None:
            raise error

    async def _rejoin(self, key: ReplicaKey, at: RecordAt, state: ReplicaState | None) -> None:
        assert at.record is not None
        if state is not None and not state.is_deleted:
            async with self._replicas.locks.hold(key):
                now = await self._replicas.disk.store.load(key)
                if now is None or now.generation != at.record.generation:
                    return
                digest = await self._replicas.disk.reader.digest_on_disk(key)
            if digest != at.record.refs_digest:
                latest = (await self._records.read(key)).record
                if latest is None or not may_be_half_applied(now, latest):
                    self._on_damaged(key, "references on disk do not match the record")
                return
        if self._activity.is_damaged(key):  # its listing fences off only what was read before
            return
        if await self._replace(at, record_rejoined(at.record, self._own)):
            self._activity.note_consistent(key)
            self._meter.count_repair("rejoined")
            log.info("replica_rejoined", extra={"repository": key.repository, "generation": at.record.generation})

    async def _replace(self, at: RecordAt, record: Record) -> bool:
        """Put a record at an unchanged generation; False where another write was faster or it is not known."""
        key = record_key(record.repository)
        try:
            revision = await self._catalog.transact(
                [
                    Compare(key, at.record_revision),
                    Compare(partition_key(record.partition), at.partition_revision),
                ],
                [Put(key, encode_record(record)), *listing_mark(at.record, record, at.partition)],
            )
        except OutcomeUnknown as error:
            log.info("record_update_unknown", extra={"repository": record.repository, "error": str(error)})
            return False
        return revision is not None

    def _show(self, key: ReplicaKey, source: NodeId | None, phase: str) -> None:
        self._activity.note_repair(RepairProgress(key=key, phase=phase, percent=-1, source=source))


def may_be_half_applied(state: ReplicaState, record: Record) -> bool:
    """Whether a round in the journal explains references of no generation: repair ends it, or fetches everything.

    Only a published round is ever begun, so the record is past the replica's position.
    """
    return bool(state.prepared) and state.generation < record.generation
