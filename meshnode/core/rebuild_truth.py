"""What was published of a repository, by the word of everyone who has a replica: the highest generation that is proved.

proof: a position that was applied, or was being applied; a round that another prepared round was built on
beyond it: the one round that may have been acknowledged, which its leader has not dropped (`with_open_round`)
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import replace

from meshnode.base.ids import NodeId, RefsDigest, RepositoryName
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.accounts import ReplicaAccount
from meshnode.core.participant import Position, published_path
from meshnode.core.partition import Partition
from meshnode.core.quorum import has_quorum
from meshnode.core.record import Record, RepositoryState, consistent_nodes
from meshnode.core.refs import EMPTY_DIGEST
from meshnode.core.round import Round, WriteKind


@dataclass(frozen=True, slots=True)
class Truth:
    """The published position of a repository, and what goes with it."""

    position: Position
    refs_digest: RefsDigest
    name: RepositoryName
    is_deleted: bool
    rivals: int = 0
    """Other rounds, or other references, that claim the same generation."""
    is_known: bool = True
    """False where a round proves the generation and nobody has what it made."""
    is_presumed: bool = False
    """Whether nothing proves it: it is that of an open round."""


Holders = Mapping[NodeId, ReplicaAccount]


def find_truth(holders: Holders) -> Truth | None:
    """The highest published position of one repository; None where nothing was ever published."""
    journal = {round_.round_id: round_ for held in holders.values() for round_ in held.prepared}
    found: dict[Position, Truth] = {}
    digests: dict[Position, set[RefsDigest]] = defaultdict(set)
    for held in sorted((holders[node] for node in sorted(holders)), key=lambda one: one.is_sound):
        if held.generation:  # what a sound replica says comes last, and counts
            found[held.position] = Truth(held.position, held.refs_digest, held.name, held.is_deleted)
            if held.is_sound and not held.is_deleted:
                digests[held.position].add(held.refs_digest)
    for held in holders.values():
        if held.begun is not None and held.begun in journal:
            round_ = journal[held.begun]
            position = Position(round_.generation, round_.round_id)
            found.setdefault(position, _of_round(position, round_))
    for round_ in journal.values():
        base = Position(round_.base_generation, round_.base_round_id)
        if base.generation and base not in found:
            made = journal.get(base.round_id) if base.round_id is not None else None
            found[base] = Truth(base, EMPTY_DIGEST, round_.name, is_deleted=False, is_known=False)
            if made is not None:
                found[base] = _of_round(base, made)
    if not found:
        return None
    highest = max(position.generation for position in found)
    rivals = sorted(
        (truth for truth in found.values() if truth.position.generation == highest),
        key=lambda truth: (not truth.is_known, truth.position.round_id or ""),
    )
    claims = sum(max(1, len(digests[truth.position])) for truth in rivals)
    return replace(rivals[0], rivals=claims - 1)


def with_open_round(truth: Truth, holders: Holders) -> Truth:
    """The truth after the round on it whose writers may have had their answer; else as it is.

    The answer waits for no apply, so in a repository that is written all the time there is nearly always such a round. Its leader
    drops it durably before anybody is told of a refusal: one that the leader still has was acknowledged, or not answered at all.
    Without a majority it was not published, or has been fenced off since. Of two with a majority nothing tells which won.
    """
    if truth.rivals or not truth.is_known or truth.is_deleted:
        return truth
    rounds = {
        round_.round_id: round_
        for held in holders.values()
        for round_ in held.prepared
        if Position(round_.base_generation, round_.base_round_id) == truth.position
    }
    voted: list[tuple[Round, Truth, list[NodeId]]] = []
    for round_ in rounds.values():
        after = replace(_of_round(Position(round_.generation, round_.round_id), round_), is_presumed=True)
        voters = [node for node, held in holders.items() if stands_at(held, after)]
        if has_quorum(voters, holders):
            voted.append((round_, after, voters))
    match voted:
        case [(round_, after, voters)] if round_.kind is WriteKind.UPDATE and round_.coordinator in voters:
            return after
        case _:
            return truth


def stands_at(held: ReplicaAccount, truth: Truth) -> bool:
    """Whether a replica is sound and has the truth, or has it in its journal."""
    if not held.is_sound or truth.rivals or not truth.is_known:
        return False
    if held.position == truth.position:
        return held.refs_digest == truth.refs_digest or held.is_deleted
    journal = {round_.round_id: round_ for round_ in held.prepared}
    return bool(published_path(held.position, journal, truth.position.round_id))


def is_newer(truth: Truth | None, record: Record, held: Holders, partition: Partition) -> bool:
    """Whether what disks prove was published after what a catalog says.

    A higher generation is not newer where it is of another line of rounds: the replicas that have it were given up, and a
    quorum has gone on without them. A replica that the record believes in was not given up.
    """
    if truth is None or truth.position.generation <= record.generation:
        return False
    age = truth.position.generation - record.generation
    for one in held.values():
        if one.position == truth.position and len(one.recent) > age:
            return one.recent[-1 - age] == record.round_id
    if any(node in held and held[node].position == truth.position for node in consistent_nodes(record, partition)):
        return True
    there = Position(record.generation, record.round_id)
    staying = [node for node, one in held.items() if one.position == there and not stands_at(one, truth)]
    return not has_quorum(staying, partition.replicas)


def truth_of_record(record: Record) -> Truth | None:
    """What a catalog says; None of a create that was fenced off."""
    if record.state is RepositoryState.ABANDONED:
        return None
    position = Position(record.generation, record.round_id)
    return Truth(position, record.refs_digest, record.name, record.state is RepositoryState.DELETED)


def _of_round(position: Position, round_: Round) -> Truth:
    return Truth(position, round_.refs_digest, round_.name, round_.kind is WriteKind.DELETE)
