"""A lost catalog made again from what the nodes' disks say, or a restored one brought up to them. Decides;
`cli/catalog.py` reads, shows and writes.

    for each repository: the highest published generation that anyone gives evidence of
        evidence: a position that was applied, or was being applied; a round that another prepared round was built on
        consistent: sound replicas that stand there, or can get there by their own journal; all others are listed
    names: one repository each; partitions: `core/rebuild_places.py`
    a catalog that is there counts as evidence too, and keeps all that no disk knows better (`is_newer`)

Rule: truth is the highest published generation and never a head count: one replica at generation 9 outweighs two at 8,
since a quorum stood behind 9 once. A round that was only prepared is not known to be published: it is named as a doubt, and left out
unless it may have been acknowledged and its leader has not dropped it. Nothing is decided by a clock, and the same accounts give the same catalog; of a catalog that is as new as
the disks nothing changes.

Source: docs/adr/0009-rebuilding-a-lost-catalog.md.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from meshnode.base.errors import InvalidRequest
from meshnode.base.ids import Generation, NodeId, PartitionId, RepositoryId, RepositoryName, RoundId
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.accounts import NodeAccount, ReplicaAccount
from meshnode.core.formats import LEVEL_FIRST, SHARED_ROUNDS
from meshnode.core.participant import Position, published_path
from meshnode.core.partition import Partition
from meshnode.core.quorum import quorum_size
from meshnode.core.rebuild_places import Layout, Living, place_families, place_replicas
from meshnode.core.rebuild_truth import (
    Holders,
    Truth,
    find_truth,
    is_newer,
    stands_at,
    truth_of_record,
    with_open_round,
)
from meshnode.core.record import RECENT_ROUNDS_MAX, Record, RepositoryState, consistent_nodes
from meshnode.core.round import Round

RECOVERED: Final = "recovered/"
"""Where a repository goes whose name another one has: `recovered/<repository id>` is free by construction."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Decision:
    """One repository's new record and why it is what it is."""

    record: Record
    reason: str
    replica_states: tuple[tuple[NodeId, str], ...]
    """What each member and each holder has, in words."""
    doubts: tuple[str, ...] = ()
    """What an operator should know before anything is written."""
    is_detached: bool = False
    """Whether it is to follow no server any more, though a restored catalog says so."""


@dataclass(frozen=True, kw_only=True, slots=True)
class RebuildPlan:
    """A whole catalog but for its settings, nodes and applications."""

    partitions: tuple[Partition, ...]
    """Partitions by number, ascending; those that families have for themselves come last."""
    decisions: tuple[Decision, ...]
    format_level: int
    """The cluster's, as the nodes had heard of it: programs that were shut out stay out."""
    replication_factor: int
    doubts: tuple[str, ...] = ()

    def partition(self, number: PartitionId) -> Partition:
        """A partition by its number."""
        return next(partition for partition in self.partitions if partition.partition == number)


@dataclass(frozen=True, kw_only=True, slots=True)
class Restored:
    """What a catalog says that came back from a backup, or was never away."""

    partitions: Sequence[Partition]
    """Partitions by number."""
    records: Mapping[RepositoryId, Record]
    mirrors: Collection[RepositoryId] = ()


def plan_rebuild(
    accounts: Sequence[NodeAccount], planned: Sequence[Partition], *, factor: int, restored: Restored | None = None
) -> RebuildPlan:
    """Decide every record, name and partition. `planned` are the partitions as placement makes them, by number; where a
    catalog is there, `restored`, its own count.

    Raises:
        InvalidRequest: two accounts are of one node, or a replica lies in a partition that the cluster has not got.
    """
    if len({account.node for account in accounts}) != len(accounts):
        raise InvalidRequest("two accounts are of one node")
    holders: dict[RepositoryId, dict[NodeId, ReplicaAccount]] = defaultdict(dict)
    for account in accounts:
        for replica in account.replicas:
            if replica.key.home >= len(planned):
                raise InvalidRequest(
                    "a replica lies in a partition that the cluster has not got; is this its cluster.json?",
                    node=account.node,
                    partition=replica.key.home,
                )
            known = holders[replica.key.repository].get(account.node)
            if known is None or replica.generation > known.generation:
                holders[replica.key.repository][account.node] = replica
    layout = _layout(planned, factor, restored)
    partitions_before = {one.partition: one for one in (*layout.shared, *layout.own.values())}
    records = {} if restored is None else restored.records
    truths: dict[RepositoryId, Truth] = {}
    format_level = max((account.format_level for account in accounts), default=LEVEL_FIRST)
    for repository, held in holders.items():
        truth, record = find_truth(held), records.get(repository)
        if record is not None and not is_newer(truth, record, held, partitions_before[record.partition]):
            truth = truth_of_record(record)
        elif truth is not None and format_level >= SHARED_ROUNDS:  # older programs do not drop a round durably
            truth = with_open_round(truth, held)
        if truth is not None:
            truths[repository] = truth
    readers = {account.node: frozenset(account.read_replica_of) for account in accounts}
    living = {repository: _living(repository, holders, truths, records.get(repository)) for repository in truths}
    places, own = place_families(accounts, layout, living)
    truth_places = [
        [(places[repository], node) for node, held in holders[repository].items() if stands_at(held, truth)]
        for repository, truth in truths.items()
        if not truth.is_deleted
    ]
    partitions, moved = place_replicas([*layout.shared, *own], truth_places, layout, readers)
    by_number = {partition.partition: partition for partition in partitions}
    heard = {account.node for account in accounts}
    decisions = [
        _with_catalog(
            _decide(repository, holders, truths, by_number[places[repository]], heard),
            records.get(repository),
            find_truth(holders[repository]),
        )
        for repository in sorted(truths)
    ]
    if restored is not None:
        decisions = [_with_mirror(one, restored, holders[one.record.repository]) for one in decisions]
    decisions += [
        _on_no_disk(record, by_number[record.partition], heard)
        for repository, record in sorted(records.items())
        if repository not in truths and record.state is RepositoryState.ACTIVE
    ]
    unread = [f"{account.node}: {line}" for account in accounts for line in account.unreadable]
    unborn = sorted(set(holders) - set(truths))
    return RebuildPlan(
        partitions=partitions,
        decisions=tuple(_settle_names(decisions, by_number)),
        format_level=format_level,
        replication_factor=factor,
        doubts=(
            *moved,
            *(f"cannot be read at all: {line}" for line in unread),
            *(f"repository {one} was never published: left out" for one in unborn),
        ),
    )


def _layout(planned: Sequence[Partition], factor: int, restored: Restored | None) -> Layout:
    if restored is None:
        return Layout(shared=planned, factor=factor)
    return Layout(
        shared=[one for one in restored.partitions if one.family is None],
        own={one.partition: one for one in restored.partitions if one.family is not None},
        factor=factor,
        is_restored=True,
    )


def _living(
    repository: RepositoryId,
    holders: Mapping[RepositoryId, Holders],
    truths: Mapping[RepositoryId, Truth],
    record: Record | None,
) -> Living:
    return Living(
        root=_root(repository, holders, truths) if record is None else record.fork_root,
        home=_best(holders[repository], truths[repository]).key.home,
        partition=None if record is None else record.partition,
        holders=frozenset(holders[repository]),
    )


def _with_catalog(decision: Decision, record: Record | None, proved: Truth | None) -> Decision:
    """The decision, with what only the catalog knows; `proved`: what disks alone would say."""
    if record is None:
        return decision
    new = decision.record
    if (new.generation, new.round_id) != (record.generation, record.round_id):
        merged = replace(new, fence=record.fence + 1, fork_root=record.fork_root, fork_parent=record.fork_parent)
        return replace(decision, record=merged, reason=f"{decision.reason}; the catalog was at {record.generation}")
    doubts = decision.doubts
    if proved is not None and proved.position.generation > record.generation:
        doubts += (
            f"generation {proved.position.generation} is of another line of rounds than the catalog's: left out",
        )
    merged = replace(record, partition=new.partition, inconsistent=record.inconsistent | new.inconsistent)
    return replace(
        decision, record=merged, reason=f"generation {record.generation}, as the catalog says", doubts=doubts
    )


def _with_mirror(decision: Decision, restored: Restored, held: Holders) -> Decision:
    """A mirror may have been detached since the backup: following its server again would undo what was pushed."""
    record, before = decision.record, restored.records.get(decision.record.repository)
    if record.repository not in restored.mirrors or before is None or before.round_id == record.round_id:
        return decision
    truth = truth_of_record(record)
    if truth is None or not record.is_live:
        return replace(decision, is_detached=True)
    if any(one.is_only_mirrored and stands_at(one, truth) for one in held.values()):
        return decision
    doubt = "it was a mirror at the backup, and may have been pushed to since: it is detached"
    return replace(decision, is_detached=True, doubts=(*decision.doubts, doubt))


def _on_no_disk(record: Record, partition: Partition, heard: set[NodeId]) -> Decision:
    return Decision(
        record=replace(record, inconsistent=record.inconsistent | heard.intersection(partition.accountable)),
        reason=f"generation {record.generation}, as the catalog says",
        replica_states=tuple((node, "no replica") for node in sorted(heard.intersection(partition.members))),
        doubts=("no disk that was heard has anything of it",),
    )


def _decide(
    repository: RepositoryId,
    holders: Mapping[RepositoryId, Holders],
    truths: Mapping[RepositoryId, Truth],
    partition: Partition,
    nodes_read: set[NodeId],
) -> Decision:
    held, truth = holders[repository], truths[repository]
    best = _best(held, truth)
    good = {node for node, one in held.items() if stands_at(one, truth) and one.key.home == best.key.home}
    if truth.is_deleted:  # of a deleted repository, having nothing is right too
        good |= {node for node in partition.accountable if node not in held}
    record = Record(
        repository=repository,
        name=truth.name,
        partition=partition.partition,
        home=best.key.home,
        generation=truth.position.generation,
        round_id=truth.position.round_id,
        refs_digest=truth.refs_digest,
        inconsistent=frozenset(node for node in partition.accountable if node not in good),
        state=RepositoryState.DELETED if truth.is_deleted else RepositoryState.ACTIVE,
        object_format=best.object_format,
        recent=_recent(best, truth),
        fork_root=_root(repository, holders, truths),
        fork_parent=best.fork_parent,
        is_head_chosen=any(one.is_head_chosen for one in held.values()),
    )
    return Decision(
        record=record,
        reason=_reason(held, truth),
        replica_states=tuple(
            (node, _replica_state(held.get(node), truth)) for node in sorted({*held, *partition.members})
        ),
        doubts=tuple(_doubts(held, truth, record, partition, nodes_read)),
    )


def _best(held: Holders, truth: Truth) -> ReplicaAccount:
    """The account that tells most of the truth: one that stands there, else the newest."""
    return min(
        (held[node] for node in sorted(held)),
        key=lambda one: (not stands_at(one, truth), one.position != truth.position, -one.generation),
    )


def _recent(best: ReplicaAccount, truth: Truth) -> tuple[RoundId, ...]:
    """Rounds up to the truth without a gap; just its own where the account does not reach it."""
    if truth.position.round_id is None:
        return ()
    journal = {round_.round_id: round_ for round_ in best.prepared}
    path = published_path(best.position, journal, truth.position.round_id)
    if best.position != truth.position and not path:
        return (truth.position.round_id,)
    known = best.recent or ((best.round_id,) if best.round_id else ())
    return (*known, *(step.round_id for step in path))[-RECENT_ROUNDS_MAX:]


def _root(
    repository: RepositoryId, holders: Mapping[RepositoryId, Holders], truths: Mapping[RepositoryId, Truth]
) -> RepositoryId:
    """The oldest ancestor that anything tells of."""
    seen = [repository]
    while seen[-1] in truths:
        best = _best(holders[seen[-1]], truths[seen[-1]])
        if best.fork_root is not None:
            return best.fork_root
        if best.fork_parent is None or best.fork_parent in seen:
            break
        seen.append(best.fork_parent)
    return seen[-1]


def _reason(held: Holders, truth: Truth) -> str:
    generation = truth.position.generation
    if truth.is_presumed:
        return f"generation {generation} may have been acknowledged: its leader and a majority have the round"
    applied = sorted(node for node, one in held.items() if one.position == truth.position)
    if applied:
        return f"generation {generation} is the highest published one: applied by {', '.join(applied)}"
    return (
        f"generation {generation} is the highest published one: it was being applied, or a later round was built on it"
    )


def _replica_state(held: ReplicaAccount | None, truth: Truth) -> str:
    if held is None:
        return "no replica" if not truth.is_deleted else "nothing, as it should be"
    if held.trouble:
        return f"cannot be believed: {held.trouble}"
    if not held.is_sound:
        return f"generation {held.generation}, references on disk are others"
    if stands_at(held, truth):
        return "deleted" if truth.is_deleted else f"generation {truth.position.generation}"
    return f"generation {held.generation}" if held.generation else "being filled"


def _doubts(
    held: Holders, truth: Truth, record: Record, partition: Partition, nodes_read: set[NodeId]
) -> Iterable[str]:
    if truth.rivals:
        yield f"{truth.rivals + 1} different states claim generation {record.generation}: nobody is believed"
    if truth.is_presumed:
        yield f"round {record.round_id} is not known to be published, and may have been acknowledged: it is kept"
    for round_, voters in _undecided(held, truth):
        yield (
            f"round {round_.round_id} by {round_.actor or 'unknown'} on {', '.join(edit.name for edit in round_.edits[:3])}"
            f" was voted for by {', '.join(voters)} and is not known to be published: it is left out"
        )
    if truth.is_deleted:
        return
    consistent = consistent_nodes(record, partition)
    if not consistent:
        yield "no sound replica has this generation: read-only until `meshnode repo accept-data-loss`"
    elif len(consistent) == len(held) < quorum_size(len(partition.replicas)) and nodes_read >= set(partition.replicas):
        yield f"only {', '.join(consistent)} holds it: the other members' copies were lost"


def _undecided(held: Holders, truth: Truth) -> Iterable[tuple[Round, list[NodeId]]]:
    """Rounds that build on the truth, with who voted for them."""
    voters: dict[RoundId, list[NodeId]] = defaultdict(list)
    rounds: dict[RoundId, Round] = {}
    for node in sorted(held):
        for round_ in held[node].prepared:
            if Position(round_.base_generation, round_.base_round_id) == truth.position:
                rounds[round_.round_id] = round_
                voters[round_.round_id].append(node)
    return [(rounds[round_id], voters[round_id]) for round_id in sorted(rounds)]


def _settle_names(decisions: Sequence[Decision], partitions: Mapping[PartitionId, Partition]) -> Iterable[Decision]:
    """Give each name to one repository: a quorum of sound replicas first, then generations, then the id."""

    def claim(decision: Decision) -> tuple[bool, Generation, RepositoryId]:
        record = decision.record
        partition = partitions[record.partition]
        has_quorum = len(consistent_nodes(record, partition)) >= quorum_size(len(partition.replicas))
        return (not has_quorum, Generation(-record.generation), record.repository)

    owners: dict[RepositoryName, RepositoryId] = {}
    for decision in sorted(decisions, key=claim):
        if decision.record.state is RepositoryState.ACTIVE:
            owners.setdefault(decision.record.name, decision.record.repository)
    for decision in decisions:
        record = decision.record
        if record.state is not RepositoryState.ACTIVE or owners[record.name] == record.repository:
            yield decision
            continue
        name = RepositoryName(RECOVERED + record.repository)
        doubt = f"the name {record.name} belongs to repository {owners[record.name]}: this one becomes {name}"
        yield replace(decision, record=replace(record, name=name), doubts=(*decision.doubts, doubt))
