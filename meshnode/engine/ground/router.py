"""Which nodes may answer a request, best first. Implements `ports.Router`.

Reads: consistent replicas and read replicas that are ONLINE and AVAILABLE; this node first if it is one of them (a hop
saved) unless its replica is in trouble (then last), the others in random order. Writes: consistent replicas in one order that is the same for everyone, so that pushes to
one repository queue in one place; a preference only, the record's compare-and-set makes it safe. Nodes whose disk is full or stalled come last,
before them those that have lost links to others, and before those the ones that lag (`engine/ground/own_waits.py`).
A read replica that is still being filled comes last for a while (`engine/ground/read_refusals.py`). Nodes that reads are to go
round come behind all others (`engine/ground/avoidance.py`).

A read at a position needs nobody's word, so it goes to members known from before; last to the node that leads the repository's
writes, unless it is this one and has led none lately.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import field
from typing import Final

from meshnode.base.errors import CatalogUnavailable, Draining, MeshError, ReadOnly, ReplicaBehind, RepositoryNotFound
from meshnode.base.ids import NodeId, RepositoryId, RepositoryName
from meshnode.base.lru import LruCache
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import ReadSettings
from meshnode.core.partition import Partition
from meshnode.core.placement import leader_rank
from meshnode.core.record import Record, consistent_nodes
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.ground.avoidance import AskedRead, ReadAvoidance
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.read_refusals import ReadRefusals
from meshnode.engine.ground.records import Found, Records
from meshnode.engine.ground.site import Site
from meshnode.ports import Consistency, ConsistencyLevel, Router, Trouble

LEADING_MS: Final = 1_000
"""How long a node counts as busy with a repository after it began to lead a write."""
LED_MAX: Final = 10_000
FOUND_MAX: Final = 1_000


def is_read_here_first(router: Router, name: RepositoryName, consistency: Consistency) -> bool:
    """Whether a read is tried here before candidates are looked for: the read itself looks at the record, and one
    look at the catalog does instead of two. Other levels do not look, and might take one repository for another.
    """
    return consistency.level is ConsistencyLevel.VERIFIED and router.is_own_likely(name)


@dataclass(kw_only=True)
class CandidateRouter:
    """Implements `ports.Router`."""

    site: Site
    records: Records
    membership: ClusterMembership
    activity: NodeActivity
    settings: ReadSettings = field(default_factory=ReadSettings)
    goes_by_positions: Callable[[], bool] = lambda: False
    """Whether candidates for a read at a position are looked for without the catalog."""
    avoidance: ReadAvoidance = field(init=False)
    _refusals: ReadRefusals = field(init=False)
    _led: LruCache[RepositoryId, tuple[int, NodeId]] = field(init=False)
    """When the last round began that this node has heard of, and who led it."""
    _found: LruCache[RepositoryName, tuple[int, Record]] = field(init=False)
    """Records by which this node leads, and when they were read."""
    _everywhere: tuple[object, bool] = field(default=(None, False), init=False)
    """Whether this node is in each of some partitions."""

    def __post_init__(self) -> None:
        self.avoidance = ReadAvoidance(clock=self.site.clock, settings=self.settings, ordered=self.membership.avoided)
        self._refusals = ReadRefusals(clock=self.site.clock)
        self._led = LruCache(LED_MAX)
        self._found = LruCache(FOUND_MAX)

    async def read_candidates(self, name: RepositoryName, consistency: Consistency) -> list[NodeId]:
        """Nodes with an eligible replica, this one first.

        Raises:
            ReplicaBehind: none is online.
        """
        return self.avoidance.last(await self._eligible(name, consistency))

    def asked(self, node: NodeId, method: str) -> AskedRead:
        """Take note of how another node answers a read."""
        return self.avoidance.asked(node, method)

    async def _eligible(self, name: RepositoryName, consistency: Consistency) -> list[NodeId]:
        if consistency.level is not ConsistencyLevel.VERIFIED:
            return self._position_candidates(name, consistency) or await self._unverified_candidates(name)
        record = await self.records.find(name)
        partition = self.membership.partition(record.partition)
        nodes = dict.fromkeys([*consistent_nodes(record, partition), *partition.read_replicas])
        candidates = self._shuffled(record.key, self.membership.ordered(list(nodes)) or self._without_leases(nodes))
        if not candidates:
            raise ReplicaBehind("no consistent replica is online; try again", generation=record.generation)
        return self._unfilled_last(name, candidates)

    def _without_leases(self, nodes: Iterable[NodeId]) -> list[NodeId]:
        """Those that may be there though none has a lease, which is a write: this node, and all while the catalog is full."""
        is_full, membership = self.activity.is_catalog_full(), self.membership
        return [node for node in nodes if (is_full or node == self.site.own) and membership.is_available(node)]

    def likely_leader(self, name: RepositoryName) -> NodeId | None:
        """Who has led a write of the repository just now, else who usually does; None where nobody has looked it up here."""
        key = self.records.last_known_key(name)
        if key is not None and (busy := self._busy_leader(key.repository)) is not None:
            return busy
        placed = self._last_known_place(name)
        return None if placed is None else min(placed.replicas, key=lambda node: leader_rank(name, node), default=None)

    def note_led(self, repository: RepositoryId, leader: NodeId) -> None:
        """Note who leads a write of the repository just now: that of a lone writer is led wherever it comes in."""
        self._led.put(repository, (self.site.clock.monotonic_ms(), leader))

    def note_refusal(self, name: RepositoryName, node: NodeId, error: MeshError) -> None:
        """Ask a read replica last for a while that turned a read down because it is still being filled; look anew for who leads."""
        self._found.drop(name)
        placed = self._last_known_place(name)
        if placed is not None and node in placed.read_replicas:
            self._refusals.note(name, node, error)

    def is_own_likely(self, name: RepositoryName) -> bool:
        """Whether this node is in service, held a replica when the name was last looked up, and did not turn a read down
        since because it is being filled; nothing is asked.
        """
        placed, key = self._last_known_place(name), self.records.last_known_key(name)
        return (
            placed is not None
            and not (key is not None and self._is_own_in_trouble(key))
            and self.site.own in placed.members
            and self.site.own in self.membership.ordered([self.site.own])
            and self.site.own not in self.avoidance.ordered()
            and not self._refusals.is_backed_off(name, self.site.own)
        )

    def _last_known_place(self, name: RepositoryName) -> Partition | None:
        """The partition that the name led to when it was last looked up, where this node has heard of it."""
        partition = self.records.last_known_partition(name)
        return None if partition is None else self.membership.partitions().get(partition)

    def _position_candidates(self, name: RepositoryName, consistency: Consistency) -> list[NodeId]:
        """Members of where the repository was when its name was last looked up; none where that does not help."""
        placed, key = self._last_known_place(name), self.records.last_known_key(name)
        if not self.goes_by_positions() or placed is None or key is None or key.repository != consistency.repository:
            return []
        candidates = self._unfilled_last(name, self._shuffled(key, self.membership.ordered(placed.members)))
        leader = self.likely_leader(name)
        if leader == self.site.own and self._busy_leader(key.repository) is None:
            return candidates
        return sorted(candidates, key=lambda node: node == leader)

    def _busy_leader(self, repository: RepositoryId) -> NodeId | None:
        led_ms, leader = self._led.peek(repository) or (0, None)
        return leader if self.site.clock.monotonic_ms() < led_ms + LEADING_MS else None

    async def _unverified_candidates(self, name: RepositoryName) -> list[NodeId]:
        try:
            record = await self.records.find(name)
        except CatalogUnavailable:
            others = [node for node in self.membership.nodes() if node != self.site.own]
            return [self.site.own, *others]
        members = self.membership.partition(record.partition).members
        return self._unfilled_last(name, self._shuffled(record.key, self.membership.ordered(members))) or [
            self.site.own
        ]

    async def write_candidates(self, name: RepositoryName) -> list[NodeId]:
        """Nodes that may lead a write of the API, the preferred one first: as `leaders`.

        But whoever leads a create draws one of its own partitions, so the name's rank is what spreads repositories over the nodes.
        A node that is in every partition has nothing to spread, and saves the hop.

        Where this node came first a moment ago and nobody has refused since, the catalog is not asked: the write reads the record itself.

        Raises:
            ReadOnly: none is online. Draining, ReadOnly: as `check_may_write`.
        """
        now_ms, own = self.site.clock.monotonic_ms(), self.site.own
        read_ms, record = self._found.peek(name) or (0, None)
        if record is not None and now_ms < read_ms + LEADING_MS and record.partition in self.membership.partitions():
            candidates = self._ranked(name, record)
            if candidates[:1] == [own]:
                return candidates
        candidates, found = await self.leaders(name)
        if found is None:
            return self.own_first(candidates) if self.is_everywhere() else candidates
        if candidates[0] == own:
            self._found.put(name, (now_ms, found.record))
        return candidates

    def check_may_write(self) -> None:
        """Check for what keeps every write from being led, before one has come: git shows why only then.

        Raises:
            Draining: no peer takes this node's calls, and it is the only replica of nothing. The write would end in doubt.
            ReadOnly: the catalog is too full for leases.
        """
        if self.activity.catalog_room.is_full and not self.membership.online():
            raise ReadOnly("; ".join(self.activity.catalog_room.warnings))
        if reason := self.activity.isolation:
            alone = (self.site.own,)
            if not any(placed.replicas == alone for placed in self.membership.partitions().values()):
                raise Draining(f"this node takes no writes, ask another one: {reason}", node=self.site.own)

    def own_first(self, leaders: list[NodeId]) -> list[NodeId]:
        """The same with this node first, unless its disk is full or stalled, it lags, or it has lost more links than the first."""
        own, membership = self.site.own, self.membership
        is_unfit = membership.is_full(own) or membership.is_stalled(own) or own in membership.lagging_among(leaders)
        if lost := membership.lost_links.get(own):
            is_unfit |= len(lost) > len(membership.lost_links.get(leaders[0], ()))
        return leaders if is_unfit else sorted(leaders, key=lambda node: node != own)

    def is_everywhere(self) -> bool:
        """Whether this node has a replica of every partition that new repositories may come to."""
        partitions = self.membership.partitions()
        if partitions is not self._everywhere[0]:  # they are replaced as a whole; there are hundreds
            self._everywhere = (
                partitions,
                all(self.site.own in one.replicas for one in partitions.values() if not one.family),
            )
        return self._everywhere[1]

    async def leaders(self, name: RepositoryName, *, is_lone: bool = False) -> tuple[list[NodeId], Found | None]:
        """Nodes that may lead a write, the preferred one first, and the record that says so; None where there is none.

        The name ranks them, which is there before the repository is: who leads the push that creates it leads those after.
        `is_lone` as of `Records.find_to_write`.
        """
        self.check_may_write()
        try:
            found = await self.records.find_to_write(name, is_lone=is_lone)
        except RepositoryNotFound:
            found = None
        candidates = self._ranked(name, None if found is None else found.record)
        if not candidates:
            raise ReadOnly("no consistent replica is online to lead the write; try again")
        return candidates, found

    def _ranked(self, name: RepositoryName, record: Record | None) -> list[NodeId]:
        nodes: Iterable[NodeId] = (
            self.membership.nodes()
            if record is None
            else consistent_nodes(record, self.membership.partition(record.partition))
        )
        ranked = sorted(nodes, key=lambda node: leader_rank(name, node))
        # Not for a create: the quickest node would lead them all, and draw only its own partitions.
        if record is not None and (lagging := self.membership.lagging_among(ranked)):
            ranked.sort(key=lagging.__contains__)
        if record is not None and (lost := self.membership.lost_links):
            replicas = self.membership.partition(record.partition).replicas
            # Links to other nodes count next: their clients could not come to that leader, and would choose a second one.
            ranked.sort(
                key=lambda node: (len(lost[node].intersection(replicas)), len(lost[node])) if node in lost else (0, 0)
            )
        return sorted(self.membership.ordered(ranked), key=self.membership.is_full)

    def _unfilled_last(self, name: RepositoryName, nodes: list[NodeId]) -> list[NodeId]:
        return sorted(nodes, key=lambda node: self._refusals.is_backed_off(name, node))

    def _shuffled(self, key: ReplicaKey, nodes: list[NodeId]) -> list[NodeId]:
        """Random order among those that answered lately; this node first where it is one of them and its replica is well."""
        steady = [node for node in nodes if not self.membership.is_suspect(node)]
        for last in range(len(steady) - 1, 0, -1):
            other = self.site.entropy.below(last + 1)
            steady[last], steady[other] = steady[other], steady[last]
        ordered = steady + [node for node in nodes if node not in steady]
        is_last = self._is_own_in_trouble(key)
        return sorted(ordered, key=lambda node: (node == self.site.own) == is_last)

    def _is_own_in_trouble(self, key: ReplicaKey) -> bool:
        """Whether others may have what this node's replica lacks: objects, what is published, or a disk that answers."""
        return self.activity.is_stalled() or any(
            self.activity.trouble_of(key, trouble) for trouble in (Trouble.DAMAGED, Trouble.BLOCKED)
        )
