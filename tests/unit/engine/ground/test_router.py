"""Who is asked first: this node where that saves a hop, and a read replica that is being filled only in the end."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import Any

import pytest

from meshnode.base.errors import CatalogUnavailable, Corrupt, Draining, Fact, ReplicaBehind, RepositoryNotFound
from meshnode.base.ids import NodeId, PartitionId, RepositoryId, RepositoryName
from meshnode.core.partition import Partition
from meshnode.core.record import Record
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.ground.read_refusals import BACK_OFF_MS, ENTRIES_MAX, LAG_MAX, ReadRefusals
from meshnode.engine.ground.records import Found
from meshnode.engine.ground.router import LEADING_MS, CandidateRouter
from meshnode.ports import CatalogRoom, Consistency, ConsistencyLevel, Trouble
from tests.unit.auth.parties import StillClock
from tests.unit.engine.sites import a_site
from tests.unit.wire.samples import N1, N2, N3, NAME, some_partition, some_record

N4, N5 = NodeId("n4"), NodeId("n5")
ANY = Consistency(level=ConsistencyLevel.ANY)


@dataclass
class Books:
    """What is known of one repository."""

    record: Record | None = field(default_factory=lambda: replace(some_record(), inconsistent=frozenset()))
    is_known: bool = True
    is_created: bool = True

    def last_known_partition(self, name: RepositoryName) -> PartitionId | None:
        return self.record.partition if self.is_known and self.record is not None and name == NAME else None

    def last_known_key(self, name: RepositoryName) -> ReplicaKey | None:
        return self.record.key if self.is_known and self.record is not None and name == NAME else None

    async def find(self, name: RepositoryName) -> Record:
        if not self.is_created:
            raise RepositoryNotFound("no such repository", name=name)
        assert name == NAME
        if self.record is None:
            raise CatalogUnavailable("away")
        return self.record

    async def find_to_write(self, name: RepositoryName, **_: bool) -> Found:
        return Found(await self.find(name))


@dataclass
class Village:
    """Five nodes: three voters and two read replicas, all in service."""

    placed: Partition = field(default_factory=lambda: replace(some_partition(), read_replicas=(N4, N5)))
    is_heard_of: bool = True
    resting: set[NodeId] = field(default_factory=set)
    offline: set[NodeId] = field(default_factory=set)
    suspects: set[NodeId] = field(default_factory=set)
    spared: set[NodeId] = field(default_factory=set)
    """By order of an administrator."""
    lost_links: dict[NodeId, set[NodeId]] = field(default_factory=dict)

    def avoided(self) -> set[NodeId]:
        return self.spared

    def partition(self, partition: PartitionId) -> Partition:
        assert partition == self.placed.partition
        return self.placed

    def partitions(self) -> dict[PartitionId, Partition]:
        return {self.placed.partition: self.placed} if self.is_heard_of else {}

    def nodes(self) -> dict[NodeId, None]:
        return dict.fromkeys((N1, N2, N3, N4, N5))

    def ordered(self, nodes: list[NodeId]) -> list[NodeId]:
        return sorted((node for node in nodes if node not in self.resting | self.offline), key=self.is_suspect)

    def is_available(self, node: NodeId) -> bool:
        return node not in self.resting

    def is_full(self, _node: NodeId) -> bool:
        return False

    def is_stalled(self, _node: NodeId) -> bool:
        return False

    def lagging_among(self, _nodes: list[NodeId]) -> tuple[()]:
        return ()

    def is_suspect(self, node: NodeId) -> bool:
        return node in self.suspects


@dataclass
class Scene:
    own: NodeId = N1
    books: Books = field(default_factory=Books)
    village: Village = field(default_factory=Village)
    clock: StillClock = field(default_factory=StillClock)

    def __post_init__(self) -> None:
        self.activity = NodeActivity(self.clock)
        world: Any = {"records": self.books, "membership": self.village, "activity": self.activity}
        self.router = CandidateRouter(site=a_site(self.own, clock=self.clock), **world)

    async def first(self, consistency: Consistency | None = None) -> set[NodeId]:
        """Who may be asked first, over many draws."""
        return {(await self.router.read_candidates(NAME, consistency or Consistency()))[0] for _ in range(200)}


def unfilled(**fields: Fact) -> ReplicaBehind:
    return ReplicaBehind("this replica is behind the record", **fields)


def test_own_replica_is_likely_where_it_is_known_in_service_and_not_being_filled() -> None:
    assert Scene().router.is_own_likely(NAME)
    assert Scene(own=N4).router.is_own_likely(NAME), "a read replica answers too"
    assert not Scene(own=NodeId("n9")).router.is_own_likely(NAME), "it has no copy"
    assert not Scene().router.is_own_likely(RepositoryName("team/other")), "never looked up"
    assert not Scene(books=Books(is_known=False)).router.is_own_likely(NAME)
    assert not Scene(village=Village(resting={N1})).router.is_own_likely(NAME), "out of service"
    unheard = Scene(village=Village(is_heard_of=False))
    assert not unheard.router.is_own_likely(NAME), "a hint never fails: its partition may be new"
    unheard.router.note_refusal(NAME, N4, unfilled(generation=0, wanted=7))
    scene = Scene(own=N4)
    scene.router.note_refusal(NAME, N4, unfilled(generation=0, wanted=7))
    assert not scene.router.is_own_likely(NAME)
    scene.clock.now_ms += BACK_OFF_MS
    assert scene.router.is_own_likely(NAME)


@pytest.mark.parametrize("trouble", [Trouble.DAMAGED, Trouble.BLOCKED])
async def test_own_replica_is_asked_last_while_something_is_wrong_with_it(trouble: Trouble) -> None:
    scene = Scene()
    assert await scene.first() == {N1}
    scene.activity.note_trouble(some_record().key, trouble, "a test says so", is_serving=True)
    assert N1 not in await scene.first()
    assert N1 in await scene.router.read_candidates(NAME, Consistency())
    assert not scene.router.is_own_likely(NAME)


async def test_reads_go_to_anyone_but_here_first_where_here_is_a_replica() -> None:
    assert await Scene(own=N4).first() == {N4}
    assert await Scene(own=NodeId("n9")).first() == {N1, N2, N3, N4, N5}
    assert await Scene(own=NodeId("n9"), village=Village(suspects={N1, N2})).first() == {N3, N4, N5}


@pytest.mark.parametrize("consistency", [Consistency(), ANY])
async def test_read_replica_that_is_being_filled_comes_last_for_a_while(consistency: Consistency) -> None:
    scene = Scene(own=NodeId("n9"))
    scene.router.note_refusal(NAME, N4, unfilled(generation=0, wanted=7))
    assert await scene.first(consistency) == {N1, N2, N3, N5}
    listed = await scene.router.read_candidates(NAME, consistency)
    assert (len(listed), listed[-1]) == (5, N4), "still there, if nobody else can answer"
    scene.clock.now_ms += BACK_OFF_MS - 1
    assert await scene.first(consistency) == {N1, N2, N3, N5}
    scene.clock.now_ms += 1
    assert await scene.first(consistency) == {N1, N2, N3, N4, N5}


async def test_own_read_replica_that_is_being_filled_makes_way_too() -> None:
    scene = Scene(own=N4)
    scene.router.note_refusal(NAME, N4, unfilled(generation=1, wanted=2 + LAG_MAX))
    assert await scene.first() == {N1, N2, N3, N5}


async def test_what_says_nothing_of_filling_changes_nothing() -> None:
    scene = Scene(own=NodeId("n9"))
    scene.router.note_refusal(NAME, N4, unfilled(generation=7, wanted=7 + LAG_MAX))
    scene.router.note_refusal(NAME, N5, Corrupt("damaged"))
    scene.router.note_refusal(NAME, N1, unfilled(generation=0, wanted=7))
    scene.router.note_refusal(RepositoryName("team/other"), N4, unfilled(generation=0, wanted=7))
    assert await scene.first() == {N1, N2, N3, N4, N5}, "a moment behind, an error, a voter, a name never looked up"


@pytest.mark.parametrize("consistency", [Consistency(), ANY])
async def test_who_is_to_be_spared_comes_last_here_too(consistency: Consistency) -> None:
    scene = Scene(village=Village(spared={N1}))
    assert await scene.first(consistency) == {N2, N3, N4, N5}
    assert (await scene.router.read_candidates(NAME, consistency))[-1] == N1
    assert not scene.router.is_own_likely(NAME), "others are looked for first"
    scene.village.resting = {N2, N3, N4, N5}
    assert await scene.first(consistency) == {N1}, "the last that can answer"


async def test_writes_are_led_by_whom_reads_go_round() -> None:
    scene = Scene()
    before = await scene.router.write_candidates(NAME)
    scene.village.spared = {before[0]}
    assert await scene.router.write_candidates(NAME) == before


@pytest.mark.parametrize("since", ["a second", "a refusal", "out of service", "partition gone"])
async def test_a_node_that_has_just_come_first_does_not_ask_the_catalog_again(since: str) -> None:
    scene = Scene(village=Village(resting={N2, N3}))
    assert await scene.router.write_candidates(NAME) == [N1]
    scene.books.record = None
    assert await scene.router.write_candidates(NAME) == [N1]
    if since == "a second":
        scene.clock.now_ms += LEADING_MS
    elif since == "a refusal":
        scene.router.note_refusal(NAME, N1, ReplicaBehind("listed"))
    elif since == "out of service":
        scene.village.resting = {N1}
    else:
        scene.village.is_heard_of = False
    with pytest.raises(CatalogUnavailable):
        await scene.router.write_candidates(NAME)


async def test_who_leads_the_push_that_creates_a_repository_leads_those_that_follow() -> None:
    scene = Scene(books=Books(is_created=False))
    before, _ = await scene.router.leaders(NAME)
    assert sorted(before) == [N1, N2, N3, N4, N5], "nobody knows yet where it will live"
    scene.books.is_created = True
    for number in range(8):
        repository = RepositoryId(f"{number:032x}")
        scene.books.record = replace(some_record(), inconsistent=frozenset(), repository=repository)
        assert await scene.router.write_candidates(NAME) == [node for node in before if node in {N1, N2, N3}]


async def test_a_node_leads_the_creates_that_it_is_asked_for_only_where_it_is_in_every_partition() -> None:
    names = [RepositoryName(f"team/r{number}") for number in range(40)]

    async def first(village: Village) -> set[NodeId]:
        router = Scene(books=Books(is_created=False), village=village).router
        return {(await router.write_candidates(name))[0] for name in names}

    assert await first(Village()) == {N1}
    assert N1 not in await first(Village(resting={N1}))
    assert await first(Village(placed=replace(some_partition(), replicas=(N2, N3, N4)))) == {
        N1,
        N2,
        N3,
        N4,
        N5,
    }


def test_memory_of_refusals_is_bounded_and_the_oldest_go() -> None:
    refusals = ReadRefusals(clock=StillClock())
    names = [RepositoryName(f"team/r{number}") for number in range(ENTRIES_MAX + 1)]
    for name in names:
        refusals.note(name, N4, unfilled(generation=0))
    assert not refusals.is_backed_off(names[0], N4)
    assert refusals.is_backed_off(names[1], N4)
    assert refusals.is_backed_off(names[-1], N4)


async def test_a_node_that_its_peers_do_not_answer_refuses_writes_unless_it_needs_nobody() -> None:
    scene = Scene()
    scene.activity.note_isolation("it is cut off from n2, n3")
    with pytest.raises(Draining, match="cut off from n2, n3"):
        await scene.router.write_candidates(NAME)
    assert await scene.first() == {N1}, "reads go on"
    scene.village.placed = replace(scene.village.placed, replicas=(N1,))
    assert await scene.router.write_candidates(NAME) == [N1]


async def test_where_nobody_has_a_lease_this_node_reads_and_the_others_if_the_catalog_is_full() -> None:
    village = Village(offline={N1, N2, N3, N4, N5}, resting={N2, N4, N5})
    assert await Scene(village=village).router.read_candidates(NAME, Consistency()) == [N1]
    scene = Scene(own=N2, village=village)
    with pytest.raises(ReplicaBehind):
        await scene.first()
    scene.activity.catalog_room = CatalogRoom(is_full=True)
    assert await scene.first() == {N1, N3}
