"""Housekeeping over a whole cluster: one replica of a repository at a time, by itself, and never of one under repair."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace

import pytest

from meshnode.base.errors import CatalogUnavailable, MeshError, Overloaded, ReplicaBehind
from meshnode.base.ids import NodeId
from meshnode.catalog.memory import CatalogCall
from meshnode.core.keys import upkeep_key
from meshnode.core.round import ReplicaKey
from meshnode.core.upkeep import AT_REST_OBJECTS, GRAPH_FLOOD_FACTOR, GRAPH_OBJECTS, HEAVY_BYTES, PackFacts, size_of
from meshnode.engine.ground.activity import BUSY_WRITES
from meshnode.engine.replica.spared_work import SPARED_FACTOR, SPARED_MAX_MS
from meshnode.engine.replica.upkeeper import (
    ASKED_WAIT_MS,
    AT_REST_BUSY_MS,
    AT_REST_MS,
    AT_REST_PASSES,
    BUSY_FACTOR,
    TURN_MS,
)
from meshnode.git.memory.store import MemoryReplicaStore
from meshnode.ports import Trouble, UpkeepReport
from meshnode.telemetry.logs import CONTEXT, bound
from tests.sim.memory_cluster import MemoryCluster
from tests.sim.virtual_time import VirtualClock, run_virtual

NAME = "demo/one"


class Packs:
    """Packs that are combined slowly."""

    def __init__(self, clock: VirtualClock, count: int) -> None:
        self.clock = clock
        self.made = self.looks = 0
        self.request_ids: set[str] = set()
        """Under which it was looked at."""
        self.new_files = 1
        """By how many the packs grow with the next one that comes."""
        self.object_bytes = 1 << 10
        self.there: dict[str, PackFacts] = {}
        for _ in range(count):
            self.add(1)
        self.combined = self.graphs = self.urgent = 0
        self.packings: list[bool] = []
        """For each look at the references, whether somebody asked for it."""
        self.took_ms = 1_000
        self.bytes_per_ms = 0
        """With it, large packs take longer."""
        self.running = 0
        self.doubt = ""
        self.failure: MeshError | None = None
        """What ends a combination of the first pack, when all its work is done."""
        self.failed = 0

    @property
    def count(self) -> int:
        return len(self.there)

    def add(self, size: int) -> None:
        """A pack of so many objects."""
        self.made += 1
        name = f"pack-{self.made:06d}"
        self.there[name] = PackFacts(name, size, size_bytes=size * self.object_bytes, is_after_graph=True)

    async def packs(self, key: ReplicaKey) -> list[PackFacts]:
        assert key
        self.looks += 1
        self.request_ids.add(CONTEXT["request_id"].get())
        return list(self.there.values())

    def count_new_packs(self, key: ReplicaKey) -> int:
        assert key
        return self.new_files

    async def combine(self, key: ReplicaKey, packs: Sequence[PackFacts], *, is_urgent: bool = False) -> UpkeepReport:
        assert key
        before = self.count
        self.urgent += is_urgent
        self.running += 1
        await self.clock.sleep(self.took_ms + (size_of(packs) // self.bytes_per_ms if self.bytes_per_ms else 0))
        self.running -= 1
        if self.failure and any(pack.name == "pack-000001" for pack in packs):
            self.failed += 1
            raise self.failure
        for pack in packs:
            del self.there[pack.name]  # none is combined twice
        self.add(sum(pack.objects for pack in packs))
        self.combined += 1
        return UpkeepReport(packs_before=before, packs_after=self.count, removed=len(packs), doubt=self.doubt)

    async def write_commit_graph(self, key: ReplicaKey) -> None:
        assert key
        self.graphs += 1
        self.there = {name: replace(pack, is_after_graph=False) for name, pack in self.there.items()}

    async def pack_references(self, key: ReplicaKey, *, is_asked: bool = False) -> int:
        assert key
        self.packings.append(is_asked)
        return 0


Story = Callable[[MemoryCluster, dict[str, Packs]], Awaitable[None]]


def play(story: Story, *, count: int = 30) -> None:
    async def run() -> None:
        cluster = MemoryCluster(["n1", "n2", "n3"])
        await cluster.start()
        await cluster.create("n1", NAME)
        await cluster.wait_until_consistent(NAME)
        packs = {}
        for node in ("n1", "n2", "n3"):
            packs[node] = cluster.engine(node).upkeeper.upkeep = Packs(cluster.clock, count)
        try:
            await story(cluster, packs)
        finally:
            await cluster.stop()

    run_virtual(run())


async def key_of(cluster: MemoryCluster) -> ReplicaKey:
    record = await cluster.record(NAME)
    return record.key


def test_every_replica_is_kept_by_itself() -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        # Nodes that look at the same moment take turns: one a pass.
        await cluster.clock.sleep(4 * cluster.engine("n1").upkeeper.settings.interval_ms)
        assert [one.count for one in packs.values()] == [1, 1, 1]

    play(story)


def test_what_rests_is_not_looked_at_again_but_what_got_a_pack_or_could_not_be_looked_at_is() -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        upkeeper, key = cluster.engine("n1").upkeeper, await key_of(cluster)
        interval_ms = upkeeper.settings.interval_ms

        async def looks() -> int:
            packs["n1"].looks = 0
            await cluster.clock.sleep(3 * interval_ms)
            return packs["n1"].looks

        assert await looks() == 1, "all of them after a start"
        assert await looks() == 0
        upkeeper.note_pack(key)
        assert await looks() == 1
        upkeeper.activity.note_damaged(key)
        upkeeper.note_pack(key)
        assert await looks() == 0
        upkeeper.activity.end_trouble(key, Trouble.DAMAGED)
        assert await looks() == 1
        assert await looks() == 0

    play(story, count=5)


def test_references_are_looked_at_after_writes_that_bring_no_pack_and_when_somebody_asks() -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        upkeeper = cluster.engine("n1").upkeeper
        await cluster.clock.sleep(3 * upkeeper.settings.interval_ms)
        assert [one.packings for one in packs.values()] == [[False]] * 3, "once after a start"
        await cluster.set_ref("n1", NAME, "a" * 40)
        await cluster.clock.sleep(3 * upkeeper.settings.interval_ms)
        assert [one.packings for one in packs.values()] == [[False, False]] * 3
        await upkeeper.optimise(await key_of(cluster))
        assert packs["n1"].packings == [False, False, True]

    play(story, count=1)


def test_a_long_history_that_comes_at_once_has_a_commit_graph_soon() -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        upkeeper, key = cluster.engine("n1").upkeeper, await key_of(cluster)
        for size, graphs in ((GRAPH_OBJECTS // 2, 0), (GRAPH_OBJECTS, 1), (10, 1)):
            packs["n1"].add(size)
            upkeeper.note_pack(key)
            await cluster.clock.sleep(2 * upkeeper.settings.interval_ms)
            assert packs["n1"].graphs == graphs

    play(story, count=1)


def test_a_flood_has_fewer_commit_graphs_and_one_when_it_is_over() -> None:
    """Each combination was followed by one."""

    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        upkeeper, key, own = cluster.engine("n1").upkeeper, await key_of(cluster), packs["n1"]
        own.took_ms, size = 10, GRAPH_OBJECTS // 50

        async def flood(count: int) -> None:
            for _ in range(count):
                upkeeper.activity.note_write(BUSY_WRITES)
                own.add(size)
                upkeeper.note_pack(key)
                await cluster.clock.sleep(50)

        await flood(50 * GRAPH_FLOOD_FACTOR - 1)
        assert own.combined >= 3
        assert own.graphs == 0
        await flood(100)
        assert own.graphs == 1
        await cluster.clock.sleep(3 * AT_REST_MS)
        assert own.graphs == 2

    play(story, count=0)


@pytest.mark.parametrize("is_busy", [False, True])
def test_packs_of_a_flood_that_become_one_file_count_as_one(is_busy: bool) -> None:
    """The nearer a combination was, the more often the replica was looked at: at last after every twelfth push."""

    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        upkeeper, key, own = cluster.engine("n1").upkeeper, await key_of(cluster), packs["n1"]
        own.took_ms, packs_min = 10, upkeeper.settings.packs_min * (BUSY_FACTOR if is_busy else 1)
        for number in range(20 * packs_min):
            assert not own.combined
            upkeeper.activity.note_write(BUSY_WRITES * is_busy)
            own.new_files = number % 20 == 19
            if own.new_files:
                own.add(20)
            upkeeper.note_pack(key)
            await cluster.clock.sleep(50)
        assert (own.combined, own.count) == (1, 1)
        assert own.looks == 3, "with the first pack, for the combination, and after it"

    play(story, count=0)


def test_a_burst_that_left_few_files_is_looked_at_when_it_is_over() -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        upkeeper, key, own = cluster.engine("n1").upkeeper, await key_of(cluster), packs["n1"]
        own.new_files = 0
        for _ in range(upkeeper.settings.packs_min + 1):
            upkeeper.note_pack(key)
            await cluster.clock.sleep(50)
        own.object_bytes = HEAVY_BYTES
        for _ in range(2):
            own.add(1)
        await cluster.clock.sleep(3 * AT_REST_MS)
        assert own.count == 1
        await cluster.clock.sleep(3 * AT_REST_MS)
        own.looks = 0
        upkeeper.note_pack(key)
        await cluster.clock.sleep(3 * AT_REST_MS)
        assert not own.looks, "one more push is no burst"

    play(story, count=0)


def test_upkeep_does_not_go_under_the_id_of_the_push_that_sets_it_off() -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        upkeeper, key, own = cluster.engine("n1").upkeeper, await key_of(cluster), packs["n1"]
        for number in range(3 * upkeeper.settings.packs_min):
            upkeeper.activity.note_write(BUSY_WRITES)
            own.add(1)
            with bound(request_id=f"r{number}"):
                upkeeper.note_pack(key)
            await cluster.clock.sleep(50)
        await cluster.clock.sleep(3 * AT_REST_MS)
        assert (own.combined, own.request_ids) == (2, {""})

    play(story, count=0)


def test_looks_beside_a_large_combination_lead_to_one_commit_graph_after_it() -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        upkeeper, key, own = cluster.engine("n1").upkeeper, await key_of(cluster), packs["n1"]
        own.bytes_per_ms = 5_000
        for _ in range(upkeeper.settings.packs_min):
            own.add(GRAPH_OBJECTS)
        upkeeper.note_pack(key)
        for _ in range(10):
            await cluster.clock.sleep(3_000)
            for _ in range(upkeeper.settings.packs_min):
                own.add(1)
                upkeeper.note_pack(key)
        await cluster.clock.sleep(3_000)
        assert (own.running, own.graphs) == (1, 0)
        assert own.combined >= 5, "the small ones, beside it"
        await cluster.clock.sleep(300_000)
        assert (own.running, own.graphs) == (0, 1)

    play(story, count=0)


def test_what_nobody_has_looked_at_since_the_start_or_is_new_as_a_whole_is_looked_at_with_its_next_pack() -> None:
    """Nodes that started again every minute had replicas of 60,000 commits without a commit graph, and ever more packs."""

    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        upkeeper, key = cluster.engine("n1").upkeeper, await key_of(cluster)
        packs["n1"].add(GRAPH_OBJECTS)
        upkeeper.note_pack(key)
        await cluster.clock.sleep(2_000)
        assert (packs["n1"].graphs, packs["n1"].count) == (1, 2)
        packs["n1"].add(GRAPH_OBJECTS)
        upkeeper.note_pack(key)
        await cluster.clock.sleep(2_000)
        assert packs["n1"].graphs == 1
        upkeeper.note_pack(key, is_everything=True)
        await cluster.clock.sleep(2_000)
        assert packs["n1"].graphs == 2

    play(story)


class MoodyStore(MemoryReplicaStore):
    """A store whose listings fail for as long as the test wants."""

    def __init__(self, like: MemoryReplicaStore) -> None:
        vars(self).update(vars(like))
        self.is_failing = True

    async def list_replicas(self, homes=None, *, is_exact=True) -> list[ReplicaKey]:
        if self.is_failing:
            raise MeshError("file operation failed", cause="Input/output error")
        return await super().list_replicas(homes, is_exact=is_exact)


def test_listing_that_fails_does_not_end_the_upkeep() -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        upkeeper = cluster.engine("n1").upkeeper
        disk = upkeeper.replicas.disk
        assert isinstance(disk.store, MemoryReplicaStore)
        moody = MoodyStore(disk.store)
        upkeeper.replicas.disk = replace(disk, store=moody)
        await cluster.clock.sleep(3 * upkeeper.settings.interval_ms)
        assert packs["n1"].combined == 0
        moody.is_failing = False
        await cluster.clock.sleep(4 * upkeeper.settings.interval_ms)
        assert packs["n1"].combined == 1

    play(story)


def test_few_packs_are_left_alone_until_somebody_asks() -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        await cluster.clock.sleep(2 * cluster.engine("n1").upkeeper.settings.interval_ms)
        assert [one.combined for one in packs.values()] == [0, 0, 0]
        report = await cluster.engine("n2").upkeeper.optimise(await key_of(cluster))
        assert (report.packs_before, report.packs_after) == (5, 1)

    play(story, count=5)


def test_two_replicas_are_never_busy_at_once() -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        key = await key_of(cluster)
        for one in packs.values():
            one.took_ms = 5 * TURN_MS + ASKED_WAIT_MS
        first = asyncio.ensure_future(cluster.engine("n1").upkeeper.optimise(key))
        await cluster.clock.sleep(4 * TURN_MS)  # the turn is kept for as long as the work takes
        assert packs["n1"].running == 1
        with pytest.raises(Overloaded):
            await cluster.engine("n2").upkeeper.optimise(key)
        await first
        packs["n2"].took_ms = 10
        await cluster.engine("n2").upkeeper.optimise(key)

    play(story)


@pytest.mark.parametrize("at_work", ["n1", "n2"])
def test_who_asks_waits_for_upkeep_that_is_under_way_and_gets_what_came_meanwhile_combined(at_work: str) -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        key = await key_of(cluster)
        packs[at_work].took_ms = ASKED_WAIT_MS // 2
        cluster.engine(at_work).upkeeper.note_pack(key)
        await cluster.clock.sleep(100)
        assert packs[at_work].running == 1
        for _ in range(20):
            packs["n1"].add(1)
        report = await cluster.engine("n1").upkeeper.optimise(key)
        assert packs[at_work].running == 0
        assert report.packs_after == packs["n1"].count == 1

    play(story)


async def push(cluster: MemoryCluster, packs: dict[str, Packs], *, each_ms: int, for_ms: int, size: int = 3) -> int:
    """Let a pack come to each replica every so often; the most packs that any of them had."""
    key = await key_of(cluster)
    most = 0
    for _ in range(for_ms // each_ms):
        for node, one in packs.items():
            one.add(size)
            cluster.engine(node).upkeeper.note_pack(key)
        most = max(most, *(one.count for one in packs.values()))
        await cluster.clock.sleep(each_ms)
    return most


@pytest.mark.parametrize("each_ms", [2_000, 200, 40])
def test_packs_stay_few_however_fast_they_come(each_ms: int) -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        for one in packs.values():
            one.took_ms = 100
        assert await push(cluster, packs, each_ms=each_ms, for_ms=240_000) < 100
        await cluster.clock.sleep(10_000)
        assert max(one.count for one in packs.values()) < 2 * cluster.engine("n1").upkeeper.settings.packs_min

    play(story, count=0)


def test_packs_stay_few_while_a_large_one_is_made_for_minutes() -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        for one in packs.values():
            one.took_ms, one.bytes_per_ms = 100, 10 << 10
            one.add(3 << 20)
            one.add(4 << 20)  # together 7 GiB: twelve minutes
        key = await key_of(cluster)
        slow = asyncio.ensure_future(cluster.engine("n1").upkeeper.optimise(key))
        await cluster.clock.sleep(100)
        assert await push(cluster, packs, each_ms=200, for_ms=600_000) < 100
        assert not slow.done()
        await slow

    play(story, count=0)


def test_replicas_take_turns_while_there_is_time_for_it() -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        for one in packs.values():
            one.took_ms = 500
        pushing = asyncio.ensure_future(push(cluster, packs, each_ms=1_000, for_ms=240_000))
        while not pushing.done():
            assert sum(one.running for one in packs.values()) <= 1
            await cluster.clock.sleep(50)
        assert min(one.combined for one in packs.values()) > 5
        assert not any(one.urgent for one in packs.values())

    play(story, count=0)


@pytest.mark.parametrize(("is_busy", "times"), [(False, 1), (True, BUSY_FACTOR)])
def test_a_node_that_is_busy_with_writes_lets_more_packs_come(times: int, *, is_busy: bool) -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        upkeeper, key = cluster.engine("n1").upkeeper, await key_of(cluster)
        while not packs["n1"].running:
            for _ in range(BUSY_WRITES * is_busy):
                upkeeper.activity.note_write()
            packs["n1"].add(3)
            upkeeper.note_pack(key)
            await cluster.clock.sleep(100)
        assert packs["n1"].count == times * upkeeper.settings.packs_min

    play(story, count=0)


def test_what_a_busy_node_has_let_come_is_combined_when_the_burst_is_over() -> None:
    """It was left for the next pass, or for the first pushes of the next burst."""

    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        upkeeper, key = cluster.engine("n1").upkeeper, await key_of(cluster)
        for _ in range(upkeeper.settings.packs_min + 3):
            upkeeper.activity.note_write(BUSY_WRITES)
            packs["n1"].add(3)
            upkeeper.note_pack(key)
            await cluster.clock.sleep(100)
        assert not packs["n1"].combined + packs["n1"].running
        await cluster.clock.sleep(2 * AT_REST_MS + packs["n1"].took_ms)
        assert packs["n1"].count == 1

    play(story, count=0)


def test_work_that_falls_behind_or_is_asked_for_does_not_stand_back() -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        packs["n1"].add(1)
        packs["n1"].add(1)
        await cluster.engine("n1").upkeeper.optimise(await key_of(cluster))
        assert packs["n1"].urgent == 1
        await push(cluster, packs, each_ms=10, for_ms=5_000)
        assert packs["n2"].urgent

    play(story, count=0)


@pytest.mark.parametrize(("size", "is_one"), [(AT_REST_OBJECTS // 50, True), (3, False)])
def test_what_a_flood_of_pushes_left_becomes_one_pack_when_it_is_over(size: int, *, is_one: bool) -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        for one in packs.values():
            one.took_ms = 100
            one.add(10 * AT_REST_OBJECTS)
        await push(cluster, packs, each_ms=AT_REST_MS // 2, for_ms=50 * AT_REST_MS, size=size)
        assert all("pack-000001" in one.there for one in packs.values()), "not while it lasts"
        await cluster.clock.sleep(5 * AT_REST_MS)
        assert [one.count == 1 for one in packs.values()] == [is_one] * 3
        assert not cluster.engine("n1").upkeeper.site.supervisor.count("upkeep-at-rest")

    play(story, count=0)


@pytest.mark.parametrize("took_ms", [20_000, 10 * TURN_MS])
def test_every_replica_gets_its_one_pack_however_long_the_others_have_the_turn(took_ms: int) -> None:
    """All come to rest at the same moment. Those that did not get the turn within some seconds gave up for good."""

    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        for one in packs.values():
            one.took_ms = 100
            one.add(10 * AT_REST_OBJECTS)
        await push(cluster, packs, each_ms=AT_REST_MS // 2, for_ms=50 * AT_REST_MS, size=AT_REST_OBJECTS // 50)
        for one in packs.values():
            one.took_ms = took_ms
        for _ in range(3 * (took_ms + TURN_MS) // 1_000):
            await cluster.clock.sleep(1_000)
            assert sum(one.running for one in packs.values()) <= 1
        assert [one.count for one in packs.values()] == [1, 1, 1]
        assert not any(cluster.engine(node).upkeeper.site.supervisor.count("upkeep-at-rest") for node in packs)

    play(story, count=0)


async def burst(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
    """Enough for one pack of all, then a pause that counts as rest."""
    await push(cluster, packs, each_ms=20, for_ms=1_000, size=AT_REST_OBJECTS // 25)
    await cluster.clock.sleep(3 * AT_REST_MS)


def test_bursts_with_short_pauses_have_all_packs_made_one_for_a_part_of_the_time_and_after_the_last() -> None:
    """Each pause had the whole repository packed anew, which took as much of the processors as the pushes."""

    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        one, whole_ms, times = packs["n1"], 3_000, 0
        one.took_ms = 10
        one.add(20 * AT_REST_OBJECTS)
        one.bytes_per_ms = size_of(list(one.there.values())) // whole_ms
        began_ms = cluster.clock.monotonic_ms()
        for _ in range(20):
            largest = max(one.there.values(), key=lambda pack: pack.objects)
            await burst(cluster, {"n1": one})
            times += largest.name not in one.there
        assert 2 <= times <= 1 + (cluster.clock.monotonic_ms() - began_ms) // (SPARED_FACTOR * whole_ms)
        assert one.count > 1
        await cluster.clock.sleep(4 * SPARED_FACTOR * whole_ms)
        assert one.count == 1

    play(story, count=0)


def test_a_flood_that_began_while_all_packs_were_made_one_has_that_again_ten_minutes_later_at_most() -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        one = packs["n1"]
        one.took_ms = 100
        one.add(20 * AT_REST_OBJECTS)
        one.bytes_per_ms = size_of(list(one.there.values())) // (SPARED_MAX_MS // 2)
        await burst(cluster, {"n1": one})
        await cluster.clock.sleep(SPARED_MAX_MS * 2 // 5)
        assert one.running
        one.add(AT_REST_OBJECTS)  # with it, the burst becomes one pack beside the large one, and sooner
        await burst(cluster, {"n1": one})
        await cluster.clock.sleep(SPARED_MAX_MS)
        assert one.count > 1
        assert not one.running
        await cluster.clock.sleep(SPARED_MAX_MS * 3 // 2)
        assert one.count == 1

    play(story, count=0)


LATE_MS = 3_000
failing_late = pytest.mark.parametrize(
    "failure", [MeshError("git was killed"), Overloaded("the disk is full")], ids=str
)


def fail_late(cluster: MemoryCluster, one: Packs, failure: MeshError) -> None:
    upkeeper = cluster.engine("n1").upkeeper
    upkeeper.settings = replace(upkeeper.settings, interval_ms=2 * SPARED_FACTOR * LATE_MS)
    one.took_ms = 10
    one.add(20 * AT_REST_OBJECTS)
    one.bytes_per_ms = size_of(list(one.there.values())) // LATE_MS
    one.failure = failure


@failing_late
def test_a_pack_of_all_that_fails_late_is_not_tried_in_each_pause_and_made_when_it_can_be(failure: MeshError) -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        one = packs["n1"]
        fail_late(cluster, one, failure)
        began_ms = cluster.clock.monotonic_ms()
        for _ in range(12):
            await burst(cluster, {"n1": one})
        assert 2 <= one.failed <= 1 + (cluster.clock.monotonic_ms() - began_ms) // (SPARED_FACTOR * LATE_MS)
        assert one.count < 2 * cluster.engine("n1").upkeeper.settings.packs_min
        one.failure = None
        await cluster.clock.sleep(AT_REST_PASSES[2] * cluster.engine("n1").upkeeper.settings.interval_ms)
        assert one.count == 1

    play(story, count=0)


@failing_late
def test_where_a_large_combination_fails_in_a_flood_the_other_packs_become_few(
    failure: MeshError,
) -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        one, upkeeper = packs["n1"], cluster.engine("n1").upkeeper
        fail_late(cluster, one, failure)
        for _ in range(20):  # of about its size, so that the first pack does not wait
            one.add(10 * AT_REST_OBJECTS)
        one.bytes_per_ms = size_of(list(one.there.values())) // LATE_MS
        most = await push(cluster, {"n1": one}, each_ms=100, for_ms=4 * SPARED_FACTOR * LATE_MS)
        assert one.failed == 1
        assert most <= 3 * upkeeper.settings.packs_min
        assert one.count <= upkeeper.settings.packs_min

    play(story, count=0)


@failing_late
@pytest.mark.parametrize("work", ["combine", "write_commit_graph", "pack_references"])
def test_work_that_always_fails_takes_a_part_of_the_time_and_is_made_up_for(work: str, failure: MeshError) -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        one, upkeeper, flood_ms, spent_ms = packs["n1"], cluster.engine("n1").upkeeper, 120_000, 0

        async def fail(key: ReplicaKey, chosen: Sequence[PackFacts] = (), **_: bool) -> None:
            nonlocal spent_ms
            assert key
            took_ms = 10 + size_of(chosen) // one.bytes_per_ms if chosen else LATE_MS
            spent_ms += took_ms
            await cluster.clock.sleep(took_ms)
            raise failure

        fail_late(cluster, one, failure)
        one.failure = None
        for _ in range(20):
            one.add(10 * AT_REST_OBJECTS)
        one.bytes_per_ms = size_of(list(one.there.values())) // LATE_MS
        setattr(one, work, fail)
        await push(cluster, {"n1": one}, each_ms=100, for_ms=flood_ms)
        assert LATE_MS <= spent_ms <= flood_ms // 3
        delattr(one, work)
        one.combined, one.graphs, one.packings = 0, 0, []
        await cluster.clock.sleep(3 * upkeeper.settings.interval_ms)
        assert {"combine": one.combined, "write_commit_graph": one.graphs, "pack_references": one.packings}[work]
        assert one.count < upkeeper.settings.packs_min

    play(story, count=0)


def test_who_asks_has_what_failed_tried_again_at_once() -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        one = packs["n1"]
        fail_late(cluster, one, MeshError("git was killed"))
        await burst(cluster, {"n1": one})
        await cluster.clock.sleep(2 * LATE_MS)
        assert one.failed == 1
        one.failure = None
        one.add(12 * AT_REST_OBJECTS)
        await cluster.engine("n1").upkeeper.optimise(await key_of(cluster))
        assert one.count == 1

    play(story, count=0)


@failing_late
def test_without_new_packs_it_is_tried_ever_more_seldom(failure: MeshError) -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        one = packs["n1"]
        fail_late(cluster, one, failure)
        await burst(cluster, {"n1": one})
        await cluster.clock.sleep((AT_REST_PASSES[2] - 1) * cluster.engine("n1").upkeeper.settings.interval_ms)
        assert one.failed == 3

    play(story, count=0)


def test_it_is_tried_again_though_another_look_came_to_its_end_meanwhile() -> None:
    """That one was taken for the success of both."""

    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        one, upkeeper = packs["n1"], cluster.engine("n1").upkeeper
        fail_late(cluster, one, MeshError("git was killed"))
        one.bytes_per_ms = size_of(list(one.there.values())) // (2 * upkeeper.settings.interval_ms)
        await burst(cluster, {"n1": one})
        await cluster.clock.sleep(3 * upkeeper.settings.interval_ms)
        assert one.failed == 1
        one.failure = None
        await cluster.clock.sleep((AT_REST_PASSES[2] + 3) * upkeeper.settings.interval_ms)
        assert one.count == 1

    play(story, count=0)


def test_heavy_packs_and_who_asks_do_not_wait_for_that() -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        one = packs["n1"]
        one.took_ms = 100
        one.add(20 * AT_REST_OBJECTS)
        one.bytes_per_ms = size_of(list(one.there.values())) // 50_000
        await burst(cluster, {"n1": one})
        await cluster.clock.sleep(70_000)
        assert one.count == 1
        one.object_bytes = HEAVY_BYTES // 8
        await push(cluster, {"n1": one}, each_ms=100, for_ms=500, size=4)
        await cluster.clock.sleep(cluster.engine("n1").upkeeper.settings.interval_ms + 10_000)
        assert one.count == 2
        one.object_bytes = 1
        one.add(20 * AT_REST_OBJECTS)
        await cluster.engine("n1").upkeeper.optimise(await key_of(cluster))
        assert one.count == 1

    play(story, count=0)


def test_a_replica_that_could_not_have_its_one_pack_when_the_flood_ended_gets_it_later() -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        upkeeper, key = cluster.engine("n1").upkeeper, await key_of(cluster)
        for one in packs.values():
            one.took_ms = 100
            one.add(10 * AT_REST_OBJECTS)
        await push(cluster, packs, each_ms=AT_REST_MS // 2, for_ms=50 * AT_REST_MS, size=AT_REST_OBJECTS // 50)
        upkeeper.activity.note_damaged(key)
        await cluster.clock.sleep(2 * upkeeper.settings.interval_ms)
        assert [one.count == 1 for one in packs.values()] == [False, True, True]
        upkeeper.activity.end_trouble(key, Trouble.DAMAGED)
        await cluster.clock.sleep(4 * upkeeper.settings.interval_ms)
        assert packs["n1"].count == 1
        packs["n1"].looks = 0
        await cluster.clock.sleep(14 * upkeeper.settings.interval_ms)
        assert packs["n1"].looks == 0

    play(story, count=0)


def test_a_few_heavy_packs_are_combined_after_the_next_look_unless_more_keep_coming() -> None:
    """Below `packs_min` and with few objects they stayed for ever."""

    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        upkeeper = cluster.engine("n1").upkeeper
        for one in packs.values():
            one.object_bytes = HEAVY_BYTES // 8
        await cluster.clock.sleep(upkeeper.settings.interval_ms - 5_000)
        await push(cluster, packs, each_ms=1_000, for_ms=15_000, size=4)
        assert [one.count for one in packs.values()] == [15] * 3
        await cluster.clock.sleep(30_000)
        assert [(one.count, one.combined) for one in packs.values()] == [(1, 1)] * 3
        assert not upkeeper.site.supervisor.count("upkeep-at-rest")

    play(story, count=0)


@pytest.mark.parametrize("busy_ms", [AT_REST_BUSY_MS // 2, AT_REST_BUSY_MS])
def test_a_node_that_is_busy_with_others_puts_that_off_for_a_minute_at_most(busy_ms: int) -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        async def write_elsewhere(time_ms: int) -> None:
            for _ in range(time_ms // 500):
                cluster.engine("n1").upkeeper.activity.note_write(BUSY_WRITES)
                await cluster.clock.sleep(500)

        for one in packs.values():
            one.took_ms = 100
            one.add(10 * AT_REST_OBJECTS)
        await push(cluster, packs, each_ms=AT_REST_MS // 2, for_ms=50 * AT_REST_MS, size=AT_REST_OBJECTS // 50)
        await write_elsewhere(busy_ms - AT_REST_MS)
        assert [one.count == 1 for one in packs.values()] == [False, True, True]
        await (write_elsewhere if busy_ms == AT_REST_BUSY_MS else cluster.clock.sleep)(3 * AT_REST_MS)
        assert packs["n1"].count == 1

    play(story, count=0)


def test_turn_of_a_node_that_died_comes_back() -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        key = await key_of(cluster)
        packs["n1"].took_ms = 10 * TURN_MS
        first = asyncio.ensure_future(cluster.engine("n1").upkeeper.optimise(key))
        await cluster.clock.sleep(1_000)

        async def cut(_call: CatalogCall) -> None:
            raise CatalogUnavailable("this node is gone")

        # The process ends without a word to the catalog.
        upkeeper = cluster.engine("n1").upkeeper
        upkeeper.site = replace(upkeeper.site, catalog=cluster.catalog.client(cut))
        first.cancel()
        await asyncio.gather(first, return_exceptions=True)
        assert (await cluster.catalog.get([upkeep_key(key.repository)]))[0] is not None
        await cluster.clock.sleep(2 * TURN_MS)
        await cluster.engine("n2").upkeeper.optimise(key)

    play(story)


def test_replica_under_repair_is_left_alone() -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        key = await key_of(cluster)
        cluster.engine("n1").activity.note_damaged(key)
        with pytest.raises(ReplicaBehind):
            await cluster.engine("n1").upkeeper.optimise(key)
        assert packs["n1"].combined == 0
        assert NodeId("n1") in cluster.nodes

    play(story)


def test_a_replica_is_looked_at_where_its_combination_met_a_gap(caplog: pytest.LogCaptureFixture) -> None:
    async def story(cluster: MemoryCluster, packs: dict[str, Packs]) -> None:
        packs["n2"].doubt = "bad object"
        for node in packs:
            await cluster.engine(node).upkeeper.optimise(await key_of(cluster))

    play(story)
    assert [one.reason for one in caplog.records if one.message == "replica_doubted"] == ["bad object"]
