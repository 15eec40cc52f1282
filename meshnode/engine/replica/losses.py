"""Makes this node's replica the truth where no consistent one is left. Only an operator asks for it, and can ask for
an empty one where nobody has a copy.

    describe every member, and here what was set aside where nothing else is left -> a consistent one answers? refuse
    publish: generation past all that is known, a new round, this replica's references, everyone listed   (I4)
    take the new position on this disk -> the repairer takes this node off the list -> the others are filled

Rule: between any two steps nobody is believed in, so nothing is served and nothing is written; whatever dies
there, asking again is safe and ends with a still higher generation.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Final

from meshnode.base.errors import Corrupt, Fenced, InvalidRequest, MeshError, NotFound, OutcomeUnknown, reason_of
from meshnode.base.ids import HEAD, Generation, NodeId, RepositoryName, RoundId, symbolic
from meshnode.core.default_branch import USUAL
from meshnode.core.keys import partition_key, record_key
from meshnode.core.losses import (
    ReplicaCondition,
    new_generation,
    obstacle_to_emptiness,
    obstacle_to_loss,
    record_after_loss,
)
from meshnode.core.record import Record, consistent_nodes, encode_record, is_on_line
from meshnode.core.refs import digest_of
from meshnode.core.round import ReplicaKey, Round, unshared_round_id
from meshnode.engine.ground.records import RecordAt, Records, listing_mark
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.participant import Participant
from meshnode.engine.replica.replicas import Replicas
from meshnode.ports import (
    AsideCopy,
    Compare,
    LossPlan,
    LostRound,
    MemberAccount,
    Peers,
    Put,
    ReplicaDescription,
    ReplicaState,
)

log = logging.getLogger("meshnode.engine")

ASK_MS: Final = 5_000
"""How long a member may take to describe itself; longer than a connect time-out."""
DEEP_MS: Final = 20_000
"""How long a replica that may be the truth may take to check itself; one that answers and takes longer counts as
sound, so that a large repository is never given up for being large."""
LOST_ROUNDS_MAX: Final = 200
_NO_REFERENCES: Final = {HEAD: symbolic(USUAL[0])}


class DataLosses:
    """Implements `ports.Losses`."""

    def __init__(
        self,
        *,
        site: Site,
        records: Records,
        online: Callable[[], Collection[NodeId]],
        peers: Peers,
        replicas: Replicas,
        participant: Participant,
    ) -> None:
        self._own = site.own
        self._catalog = site.catalog
        self._records = records
        self._online = online
        self._peers = peers
        self._replicas = replicas
        self._participant = participant
        self._entropy = site.entropy

    async def plan_loss(self, name: RepositoryName, *, is_empty: bool = False) -> LossPlan:
        """Say what making this node's replica the truth would lose. Raises RepositoryNotFound, NotFound."""
        record = await self._records.find(name)
        key = record.key
        return await self._plan(key, await self._records.read(key), is_empty=is_empty)

    async def accept_loss(self, name: RepositoryName, *, actor: str, is_empty: bool = False) -> LossPlan:
        """Make this node's replica the truth. Raises InvalidRequest, Fenced, OutcomeUnknown, NotFound."""
        record = await self._records.find(name)
        key = record.key
        at = await self._records.read(key)
        plan = await self._plan(key, at, is_empty=is_empty)
        if plan.obstacle:
            raise InvalidRequest(plan.obstacle, repository=name)
        return await self._replicas.run_to_end("accept-loss", self._accept(key, at, plan, actor))

    # ------------------------------------------------------------ the plan

    async def _plan(self, key: ReplicaKey, at: RecordAt, *, is_empty: bool) -> LossPlan:
        record = at.record
        if record is None:
            raise NotFound("the repository has no record", repository=key.repository)
        believed = consistent_nodes(record, at.partition)
        nodes, non_voters = at.partition.members, at.partition.non_voters
        async with asyncio.TaskGroup() as group:
            asked = [
                group.create_task(self._describe(node, key, node in believed or node in non_voters)) for node in nodes
            ]
        accounts = {node: task.result() for node, task in zip(nodes, asked, strict=True)}
        conditions = {
            node: _condition(account, record, is_believed=node in believed) for node, account in accounts.items()
        }
        mine = accounts.get(self._own)
        obstacle = obstacle_to_loss(
            chosen=self._own, record=record, partition=at.partition, conditions=conditions, online=self._online()
        )
        chosen_generation = mine.generation if isinstance(mine, ReplicaDescription) else Generation(0)
        generations = {
            node: account.generation for node, account in accounts.items() if isinstance(account, ReplicaDescription)
        }
        if is_empty:
            unusable = obstacle_to_emptiness(generations, conditions, self._online())
        else:
            unusable = _unusable(mine, is_read_replica=self._own not in at.partition.accountable)
        return LossPlan(
            name=record.name,
            chosen=self._own,
            record=record,
            chosen_generation=chosen_generation,
            new_generation=new_generation(record, generations.values()),
            members=tuple(
                MemberAccount(
                    node=node,
                    is_believed=node in believed,
                    generation=generations.get(node, Generation(0)),
                    trouble=_trouble(account),
                )
                for node, account in accounts.items()
            ),
            lost=await self._lost(key, chosen_generation, generations),
            obstacle=obstacle or unusable,
        )

    async def _describe(self, node: NodeId, key: ReplicaKey, may_be_truth: bool) -> ReplicaDescription | str | None:
        """A member's account, checked in depth where it matters; a text says why there is none."""
        try:
            async with asyncio.timeout(ASK_MS / 1000):
                account = await self._ask(node, key, deep=False)
            if account is None or not (may_be_truth or node == self._own):
                return account
        except TimeoutError:
            return f"no answer within {ASK_MS} ms"
        except MeshError as error:
            return f"no answer: {reason_of(error)}"
        try:
            async with asyncio.timeout(DEEP_MS / 1000):
                return await self._ask(node, key, deep=True)
        except TimeoutError:
            return account
        except MeshError as error:
            return replace(account, problems=(error.message,))

    async def _ask(self, node: NodeId, key: ReplicaKey, *, deep: bool) -> ReplicaDescription | None:
        if node != self._own:
            return await self._peers.describe(node, key, deep=deep)
        account = await self._participant.describe(key, deep=deep)
        if account is not None and account.generation:
            return account
        copy = await self._best_aside(key)
        return account if copy is None else _description_of(copy, node)

    async def _best_aside(self, key: ReplicaKey) -> AsideCopy | None:
        """Find the copy with the highest generation among those that were set aside here; None: there is none."""
        copies = await self._replicas.disk.store.list_aside(key)
        return max(copies, key=lambda copy: copy.account.generation, default=None)

    async def _lost(
        self, key: ReplicaKey, after: Generation, generations: Mapping[NodeId, Generation]
    ) -> tuple[LostRound, ...]:
        """The rounds past `after` that other replicas' histories tell of."""
        found: dict[RoundId, LostRound] = {}
        for node, generation in generations.items():
            if node == self._own or generation <= after:
                continue
            try:
                async with asyncio.timeout(ASK_MS / 1000):
                    rounds = await self._peers.history(node, key, after)
            except (MeshError, TimeoutError) as error:
                log.info("lost_rounds_not_told", extra={"peer": node, "error": str(error)})
                continue
            for round_ in rounds:
                found.setdefault(round_.round_id, _lost_round(round_, node))
        return tuple(sorted(found.values(), key=lambda lost: (lost.generation, lost.round_id))[:LOST_ROUNDS_MAX])

    # ------------------------------------------------------------ the deed

    async def _accept(self, key: ReplicaKey, at: RecordAt, plan: LossPlan, actor: str) -> LossPlan:
        disk = self._replicas.disk
        async with self._replicas.locks.hold(key):
            state = await self._chosen(key, plan)
            round_id = unshared_round_id(self._entropy.new_id())
            wanted = replace(state, generation=plan.new_generation, round_id=round_id, prepared=())
            log.error("data_loss_decided", extra=_audit(plan, round_id, actor))
            self._replicas.activity.note_inconsistent(key)
            await self._publish(key, at, wanted, is_empty=not plan.chosen_generation)
            if plan.chosen_generation:
                await disk.store.rebase(wanted)
            else:
                await disk.store.replace(wanted, _NO_REFERENCES, None)
        log.error("data_loss_accepted", extra=_audit(plan, round_id, actor))
        self._replicas.report_behind(key, "made the truth by an operator")
        return plan

    async def _chosen(self, key: ReplicaKey, plan: LossPlan) -> ReplicaState:
        """What is to become the truth, as the plan found it; the caller holds the replica's lock."""
        disk = self._replicas.disk
        state = await disk.store.load(key)
        if plan.chosen_generation and (state is None or not state.generation):
            state = await self._put_back(key)
        if (0 if state is None else state.generation) != plan.chosen_generation:
            raise Fenced("this node's replica changed meanwhile; look again", node=self._own)
        if state is None or not state.generation:
            return _without_references(plan.record)
        if await disk.reader.digest_on_disk(key) != state.refs_digest:
            raise Corrupt("references on disk are not those of the replica's generation", node=self._own)
        return state

    async def _put_back(self, key: ReplicaKey) -> ReplicaState | None:
        """Where nothing else is here, the copy that the plan was made with; the caller holds the replica's lock."""
        store = self._replicas.disk.store
        copy = await self._best_aside(key)
        if copy is not None:
            await store.put_back(key, copy)
            log.error("replica_put_back", extra={"repository": key.repository, "kept": copy.place})
        return await store.load(key)

    async def _publish(self, key: ReplicaKey, at: RecordAt, wanted: ReplicaState, *, is_empty: bool) -> None:
        assert at.record is not None
        assert wanted.round_id is not None
        record = record_after_loss(
            replace(at.record, is_head_chosen=False) if is_empty else at.record,
            at.partition,
            generation=wanted.generation,
            round_id=wanted.round_id,
            refs_digest=wanted.refs_digest,
        )
        try:
            revision = await self._catalog.transact(
                [
                    Compare(record_key(key.repository), at.record_revision),
                    Compare(partition_key(at.partition.partition), at.partition_revision),
                ],
                [
                    Put(record_key(key.repository), encode_record(record)),
                    *listing_mark(at.record, record, at.partition),
                ],
            )
        except OutcomeUnknown as unknown:
            try:
                found = (await self._records.read(key)).record
            except MeshError:  # which would say that nothing was written
                raise unknown from None
            if found != record:
                raise
            return
        if revision is None:
            raise Fenced("the record changed meanwhile; look again", repository=key.repository)


def _without_references(record: Record) -> ReplicaState:
    return ReplicaState(
        key=record.key,
        name=record.name,
        generation=Generation(0),
        round_id=None,
        refs_digest=digest_of(_NO_REFERENCES),
        object_format=record.object_format,
        is_deleted=False,
        fork_parent=record.fork_parent,
    )


def _description_of(copy: AsideCopy, node: NodeId) -> ReplicaDescription:
    account = copy.account
    return ReplicaDescription(
        node=node,
        generation=account.generation,
        round_id=account.round_id,
        refs_digest=account.refs_digest,
        digest_on_disk=account.digest_on_disk,
        ref_count=0,
        size_bytes=0,
        problems=(f"was set aside: {copy.reason}",),
    )


def _condition(account: ReplicaDescription | str | None, record: Record, *, is_believed: bool) -> ReplicaCondition:
    if isinstance(account, str):
        return ReplicaCondition.SILENT
    if account is None or account.is_damaged or account.generation < record.generation:
        return ReplicaCondition.UNFIT
    if not is_believed and not is_on_line(record, account.generation, account.round_id):
        return ReplicaCondition.UNFIT
    is_other = account.generation == record.generation and account.refs_digest != record.refs_digest
    return ReplicaCondition.UNFIT if is_other else ReplicaCondition.SOUND


def _trouble(account: ReplicaDescription | str | None) -> str:
    if account is None:
        return "no replica"
    if isinstance(account, str):
        return account
    if account.digest_on_disk not in (None, account.refs_digest):
        return "references on disk are not those of its generation"
    return "; ".join(account.problems[:5])


def _unusable(account: ReplicaDescription | str | None, *, is_read_replica: bool) -> str:
    """Why this node's replica cannot become the truth. Damaged objects are no reason where it can be believed in: the operator sees them."""
    if not isinstance(account, ReplicaDescription):
        return "this node has no replica to make the truth"
    if not account.generation:
        return "this node's replica is still being filled"
    if account.digest_on_disk not in (None, account.refs_digest):
        return "references on this node's disk are not those of its generation; put them right first"
    if is_read_replica and account.is_damaged:
        return "this read replica is damaged, so no replica could be filled from it"
    return ""


def _lost_round(round_: Round, node: NodeId) -> LostRound:
    return LostRound(
        round_id=round_.round_id,
        generation=round_.generation,
        actor=round_.actor,
        refs=tuple(edit.name for edit in round_.edits),
        known_to=node,
    )


def _audit(plan: LossPlan, round_id: RoundId, actor: str) -> dict[str, str | int | list[str]]:
    """What the log keeps of the decision."""
    return {
        "repository": plan.record.repository,
        "repository_name": plan.name,
        "actor": actor,
        "chosen": plan.chosen,
        "generation": plan.record.generation,
        "chosen_generation": plan.chosen_generation,
        "new_generation": plan.new_generation,
        "round": round_id,
        "lost": [lost.round_id for lost in plan.lost],
        "members": [f"{member.node}:{member.generation}:{member.trouble}" for member in plan.members],
    }
