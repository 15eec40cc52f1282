"""Which partition a new repository lives in: one of this node's, drawn, or one that has the replication factor it is to have.

    factor 0      partitions without a factor of their own
    factor N      partitions whose own factor is N --> else one that is empty gets it, and is looked at once more
    among these   those with fewest replicas on nodes that take no work just now: the repository is to outlive another loss

Rule: a create is published only to a partition that still has the factor it was chosen for: the draft checks what it
reads, the publish what changed since (`core/write.py`). So behind the compare-and-set that gives a partition a factor of
its own nobody comes to live there who did not choose it, and one more look at the records tells who came before.

Source: docs/adr/0016-read-replicas.md.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import field
from typing import Final

from meshnode.base.errors import Fenced, OutcomeUnknown, ReplicaBehind
from meshnode.base.ids import NodeId, PartitionId, RepositoryId
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.moves import is_moving
from meshnode.core.partition import Partition
from meshnode.core.record import RepositoryState
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.partition_records import PartitionRecords
from meshnode.engine.ground.site import Site
from meshnode.engine.moves.move_orders import MoveOrders

RESERVE_TRIES: Final = 3


@dataclass(frozen=True, slots=True)
class InitialPlacement:
    """Where a repository is to be created, and the partition's own factor as it was chosen for."""

    key: ReplicaKey
    factor: int | None

    def check(self, partition: Partition) -> None:
        """Check that the partition still has that factor. Raises Fenced."""
        if partition.factor != self.factor:
            raise Fenced(
                "nothing was written: the partition's factor has changed; try again", partition=partition.partition
            )


@dataclass(kw_only=True)
class InitialPlacements:
    """Chooses partitions for this node as coordinator of creates."""

    site: Site
    membership: ClusterMembership
    orders: MoveOrders
    records: PartitionRecords
    _drawn_of: Mapping[PartitionId, Partition] | None = field(default=None, init=False)
    _lots: Sequence[Partition] = field(default=(), init=False)
    """Those of `_drawn_of` that a place is drawn in."""
    _lot_nodes: frozenset[NodeId] = field(default=frozenset(), init=False)

    def draw(self) -> InitialPlacement:
        """A place in a partition that this node keeps a replica of, so that it can lead the create. Raises ReplicaBehind."""
        partitions = self.membership.partitions()
        if partitions is not self._drawn_of:  # they are replaced as a whole; there are hundreds, and they seldom change
            mine = self._mine()
            self._drawn_of, self._lots = partitions, [one for one in mine if one.factor is None] or mine
            self._lot_nodes = _nodes_of(self._lots)
        found = self._choose(self._lots)
        if found is None:
            raise ReplicaBehind("this node keeps no partition to create a repository in", node=self.site.own)
        return found

    async def choose(self, factor: int) -> InitialPlacement:
        """A place in a partition that has, or now gets, a factor of its own; 0: `draw`.

        Raises:
            InvalidRequest: fewer nodes than that can have replicas, or the factor is not 1 to 9.
            ReplicaBehind: this node has no such partition, and none that could become one; another may.
        """
        if not factor:
            return self.draw()
        place = self._known(factor)
        if place is None:
            await self.membership.refresh()  # another node may have made one just now
            place = self._known(factor)
        return place or self._in(await self._reserve(factor), factor)

    def _known(self, factor: int) -> InitialPlacement | None:
        having = [one for one in self._open() if one.factor == factor]
        mine = [one for one in having if self.site.own in one.replicas]
        if having and not mine:
            raise ReplicaBehind("this node keeps no partition with that factor", node=self.site.own, factor=factor)
        return self._choose(mine)

    def _open(self) -> list[Partition]:
        """Partitions that no family has for itself, in order."""
        return [one for _, one in sorted(self.membership.partitions().items()) if one.family is None]

    def _mine(self) -> list[Partition]:
        return [one for one in self._open() if self.site.own in one.replicas]

    def _choose(self, partitions: Sequence[Partition]) -> InitialPlacement | None:
        """A place in one of those with fewest replicas out of work; None where there are no partitions."""
        if not partitions:
            return None
        missing = self._missing(partitions)
        best = partitions
        if missing:  # else nothing has to be counted, and there are hundreds
            counts = [len(missing.intersection(one.replicas)) for one in partitions]
            fewest = min(counts)
            best = [one for one, count in zip(partitions, counts, strict=True) if count == fewest]
        chosen = best[self.site.entropy.below(len(best))]
        return self._in(chosen.partition, chosen.factor)

    def _in(self, partition: PartitionId, factor: int | None) -> InitialPlacement:
        return InitialPlacement(ReplicaKey(partition, RepositoryId(self.site.entropy.new_id())), factor)

    def _missing(self, partitions: Sequence[Partition]) -> set[NodeId]:
        """Other nodes with replicas of these partitions that take no work just now."""
        others = self._lot_nodes if partitions is self._lots else _nodes_of(partitions)
        return {
            node
            for node in others - {self.site.own}
            if not self.membership.takes_work(node) or self.membership.is_suspect(node)
        }

    async def _reserve(self, factor: int) -> PartitionId:
        """Give an empty partition the factor. Lowest number first, so that two who do this meet at one entry."""
        inhabited = await self.records.inhabited()
        free = [
            one for one in self._mine() if one.factor is None and not is_moving(one) and one.partition not in inhabited
        ]
        missing = self._missing(free)
        for one in sorted(free, key=lambda one: len(missing.intersection(one.replicas)))[:RESERVE_TRIES]:
            number = one.partition
            if await self._has_residents(number):  # so new that this node had not heard of them
                continue
            await self._set_factor(factor, number)
            if not await self._has_residents(number):
                return number
            await self._set_factor(0, number)  # somebody was created there just before: not without asking
        raise ReplicaBehind(
            "no partition of this node has that factor and none is empty; give one of them the factor:"
            " `meshnode cluster factor N --partition P`",
            node=self.site.own,
            factor=factor,
        )

    async def _set_factor(self, factor: int, number: PartitionId) -> None:
        """Give a partition a factor, or none of its own. Raises Fenced where nobody knows whether it has it."""
        try:
            await self.orders.set_factor(factor, number)
        except OutcomeUnknown as error:  # of the factor, not of the repository
            raise Fenced("nothing was created: a partition may have another factor by now; try again") from error

    async def _has_residents(self, number: PartitionId) -> bool:
        """Whether an active repository lives there, by records that are read now."""
        found = self.records.of({number})
        return number in {record.partition async for record in found if record.state is RepositoryState.ACTIVE}


def _nodes_of(partitions: Sequence[Partition]) -> frozenset[NodeId]:
    return frozenset().union(*{one.replicas for one in partitions})
