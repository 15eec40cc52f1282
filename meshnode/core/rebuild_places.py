"""Where partitions and their repositories are, when a catalog is made again from the nodes' disks.

    shared partitions    where placement plans them, or a restored catalog says, or else where the copies are
    a family's own one   as a restored catalog says, or the notes that nodes keep of it

A node that says its copies of a partition are read replicas gets no vote for having them, unless nobody else stands where
they do.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import field, replace

from meshnode.base.ids import NodeId, PartitionId, RepositoryId
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.accounts import NodeAccount
from meshnode.core.families import newest_families
from meshnode.core.partition import Partition
from meshnode.core.quorum import FACTOR_MAX


@dataclass(frozen=True, kw_only=True, slots=True)
class Layout:
    """Partitions as they are to begin with."""

    shared: Sequence[Partition]
    """Partitions that families share, by number, without a gap."""
    factor: int
    """Replicas that a partition without a factor of its own is to have."""
    own: Mapping[PartitionId, Partition] = field(default_factory=dict)
    """Partitions that families have for themselves, by a restored catalog."""
    is_restored: bool = False
    """Whether a catalog says all this, and not a plan: then moves may be under way."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Living:
    """One repository, as far as it matters for where it lives."""

    root: RepositoryId
    home: PartitionId
    partition: PartitionId | None
    """Where a catalog that is there says it lives; None where none does."""
    holders: frozenset[NodeId]
    """Whoever has anything of it."""


def place_families(
    accounts: Sequence[NodeAccount], layout: Layout, living: Mapping[RepositoryId, Living]
) -> tuple[dict[RepositoryId, PartitionId], list[Partition]]:
    """Where each repository lives, and the partitions that families have for themselves.

    Of one that no catalog tells of, the own factor is lost: it becomes the number of nodes that have a copy.
    """
    families = newest_families(account.families for account in accounts)
    places: dict[RepositoryId, PartitionId] = {}
    roots: dict[PartitionId, RepositoryId] = {}
    copies: dict[PartitionId, set[NodeId]] = defaultdict(set)
    homes: dict[PartitionId, PartitionId] = {}
    readers = {account.node: frozenset(account.read_replica_of) for account in accounts}
    for repository, one in sorted(living.items()):
        number = one.partition if one.partition in layout.own else families.get(one.root, one.home)
        assert number is not None
        if number < len(layout.shared):
            places[repository] = one.home
            continue
        places[repository] = number
        roots[number], homes[number] = one.root, one.home
        copies[number] |= {node for node in one.holders if number not in readers[node]}
    own = [
        replace(
            layout.shared[homes[number]],
            partition=number,
            family=root,
            factor=min(FACTOR_MAX, len(copies[number])) or None,
        )
        for number, root in sorted(roots.items())
        if number not in layout.own
    ]
    return places, [*layout.own.values(), *own]


def place_replicas(
    planned: Sequence[Partition],
    truth_places: Iterable[Sequence[tuple[PartitionId, NodeId]]],
    layout: Layout,
    readers: Mapping[NodeId, frozenset[PartitionId]],
) -> tuple[tuple[Partition, ...], list[str]]:
    """Each partition's replicas: as planned, unless the replicas turn out to be elsewhere. Read replicas stay what they
    are, but for those that alone have something. `truth_places`: of each repository, where and on whose disk its truth is.
    """
    has: dict[PartitionId, Counter[NodeId]] = defaultdict(Counter)
    alone: set[tuple[PartitionId, NodeId]] = set()
    holders: dict[PartitionId, list[set[NodeId]]] = defaultdict(list)
    for there in filter(None, truth_places):
        holders[there[0][0]].append({node for _, node in there})
        for number, node in there:
            has[number][node] += 1
        if all(number in readers.get(node, ()) for number, node in there):
            alone.update(there)
    placed: list[Partition] = []
    moved: list[str] = []
    for partition in planned:
        number = partition.partition
        reading = [node for node in has[number] if number in readers.get(node, ()) and (number, node) not in alone]
        counted = Counter({node: count for node, count in has[number].items() if node not in reading})
        moved += [
            f"partition {number}: {node} had a read replica and becomes a replica, since nobody else has all that it has"
            for where, node in sorted(alone)
            if where == number
        ]
        if partition.family is not None and number not in layout.own:
            moved.append(
                f"partition {number} belongs to the forks of {partition.family}: its own factor is not known, and becomes"
                f" {partition.factor}, the nodes that have a copy; `meshnode repo factor` changes it"
            )
        is_as_many = partition.factor in {None, len(partition.replicas)} or layout.is_restored
        is_there = not any(some.isdisjoint(partition.accountable) for some in holders[number])
        if is_there and is_as_many and set(counted) <= {*partition.accountable, *partition.leaving}:
            placed.append(_with_read_replicas(partition, reading))
            continue
        ranked = sorted(counted, key=lambda node: (-counted[node], node not in partition.replicas, node))
        nodes = tuple(dict.fromkeys([*ranked, *partition.replicas]))[: partition.factor or layout.factor]
        # More than the factor, if need be: moves take them away when the others have it all.
        for some in holders[number]:
            if some.isdisjoint(nodes):
                nodes += (next(node for node in ranked if node in some),)
        elsewhere = replace(partition, replicas=nodes, joining=(), listed=(), leaving=(), target=())
        placed.append(_with_read_replicas(elsewhere, reading))
        moved.append(
            f"partition {partition.partition}: replicas are on {', '.join(nodes)},"
            f" although placement plans {', '.join(partition.replicas)}"
        )
    return tuple(placed), moved


def _with_read_replicas(partition: Partition, nodes: Iterable[NodeId]) -> Partition:
    kept = tuple(sorted(node for node in {*nodes, *partition.read_replicas} if node not in partition.accountable))
    return replace(partition, read_replicas=kept, read_replicas_wanted=max(len(kept), partition.read_replicas_wanted))
