"""A node that waits long for the catalog, or for its disk, leaves it to others to lead writes."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from itertools import groupby

import pytest

from meshnode.base.errors import CatalogUnavailable
from meshnode.catalog.memory import CatalogCall, Moment
from meshnode.core.record import RECENT_ROUNDS_MAX
from meshnode.engine.ground.own_waits import Wait
from meshnode.engine.write.lone_writers import IN_A_ROW
from tests.sim.memory_cluster import MemoryCluster
from tests.sim.test_cluster import NAME, play
from tests.sim.test_lone_writers import led_by, nodes

KNOWN_MS = 13_000
"""From when a node begins to lag until all know of it."""
FORGOTTEN_MS = 35_000


@dataclass
class Way:
    """From a node to the catalog, and to its disk."""

    request_ms: int = 0
    delay_ms: int = 0
    """Of answers."""
    is_in_vain: bool = False
    disk_ms: int = 0

    def beat(self) -> asyncio.Future[str]:
        return asyncio.ensure_future(asyncio.sleep(self.disk_ms / 1_000, ""))

    async def hook(self, call: CatalogCall) -> None:
        if call.moment is Moment.BEFORE and self.request_ms:
            await asyncio.sleep(self.request_ms / 1_000)
        if call.moment is Moment.AFTER and call.operation != "event" and self.delay_ms:
            await asyncio.sleep(self.delay_ms / 1_000)
            if self.is_in_vain:
                raise CatalogUnavailable("no answer in time")


def play_on_ways(story: Callable[[MemoryCluster, dict[str, Way]], Awaitable[None]], *, silent: str = "") -> None:
    """The story gets the ways of the nodes, that of the usual leader first. Node `silent` does not measure its own."""

    async def whole(cluster: MemoryCluster) -> None:
        ways = {name: Way() for name in cluster.nodes}
        cluster.times_catalog = set(ways) - {silent}
        for name, way in ways.items():
            await cluster.crash(name)
            cluster.hooks[name], cluster.beats[name] = way.hook, way.beat
            await cluster.restart(name)
        ranked = await nodes(cluster)
        await cluster.wait_until_consistent(NAME)
        await story(cluster, {name: ways[name] for name in ranked})

    play(whole)


async def leaders(cluster: MemoryCluster, at: str) -> list[str]:
    return (await cluster.engine(at).router.leaders(NAME))[0]


@pytest.mark.parametrize(
    ("slow", "cause"),
    [("delay_ms", "the catalog answers it in some 300 ms"), ("disk_ms", "its disk takes some 300 ms")],
)
def test_all_nodes_go_round_a_leader_for_as_long_as_it_lags(slow: str, cause: str) -> None:
    async def story(cluster: MemoryCluster, ways: dict[str, Way]) -> None:
        usual, second, third = ways
        version = cluster.engine(third).membership.version
        setattr(ways[usual], slow, 305)
        await cluster.clock.sleep(KNOWN_MS)
        for node in ways:
            assert await leaders(cluster, node) == [second, third, usual]
        assert cluster.engine(third).membership.version == version, "no reason for a sweep"
        assert [await led_by(cluster, usual, number) for number in range(1, IN_A_ROW + 3)] == [second] * (IN_A_ROW + 2)
        assert [len(cluster.engine(node).activity.warnings()) for node in ways] == [1, 0, 0]
        assert cause in cluster.engine(usual).activity.warnings()[0]
        firsts = {(await cluster.engine(third).router.leaders(f"new/{number}"))[0][0] for number in range(20)}
        assert firsts == set(ways), "new repositories are spread as before"
        setattr(ways[usual], slow, 0)
        await cluster.clock.sleep(FORGOTTEN_MS)
        assert await leaders(cluster, third) == [usual, second, third]
        assert cluster.engine(usual).activity.warnings() == []

    play_on_ways(story)


@pytest.mark.parametrize(
    ("delays_ms", "order"),
    [((35, 0, 0), (0, 1, 2)), ((200, 100, 100), (0, 1, 2)), ((400, 100, 100), (1, 2, 0)), ((100, 100, 0), (2, 0, 1))],
)
def test_who_waits_much_longer_than_the_quickest_lags(delays_ms, order) -> None:
    async def story(cluster: MemoryCluster, ways: dict[str, Way]) -> None:
        for way, delay_ms in zip(ways.values(), delays_ms, strict=True):
            way.delay_ms = delay_ms
        await cluster.clock.sleep(KNOWN_MS)
        assert await leaders(cluster, "n1") == [list(ways)[place] for place in order]

    play_on_ways(story)


def test_a_disk_that_is_somewhat_slower_is_no_lag() -> None:
    async def story(cluster: MemoryCluster, ways: dict[str, Way]) -> None:
        next(iter(ways.values())).disk_ms = 95
        await cluster.clock.sleep(KNOWN_MS)
        assert await leaders(cluster, "n1") == list(ways)

    play_on_ways(story)


def test_disks_that_are_all_slow_are_told_of_by_each_node() -> None:
    async def story(cluster: MemoryCluster, ways: dict[str, Way]) -> None:
        for disk_ms, time_ms, count in ((145, KNOWN_MS, 0), (305, KNOWN_MS, 1), (0, FORGOTTEN_MS, 0)):
            for way in ways.values():
                way.disk_ms = disk_ms
            await cluster.clock.sleep(time_ms)
            for node in ways:
                told = [one.partition(";")[0] for one in cluster.engine(node).activity.warnings()]
                assert told == ["its disk takes some 300 ms for a small write"] * count

    play_on_ways(story, silent="n1")


def test_a_node_that_gets_no_answer_in_time_while_its_lease_lives_on_is_gone_round_too() -> None:
    async def story(cluster: MemoryCluster, ways: dict[str, Way]) -> None:
        usual, second, third = ways
        ways[usual].delay_ms, ways[usual].is_in_vain = 500, True
        await cluster.clock.sleep(KNOWN_MS)
        assert await leaders(cluster, third) == [second, third, usual]

    play_on_ways(story)


def figures_after(samples_ms: Iterable[int]) -> list[int]:
    """What is told of them, one after the other."""
    wait, figures = Wait(), [0]
    for took_ms in samples_ms:
        wait.note(took_ms)
        figures.append(wait.ms)
    return [figure for figure, _ in groupby(figures)]


def test_only_a_change_that_lasts_is_told() -> None:
    assert figures_after([900] * 4 + [0] + [900] * 4) == [0]
    assert figures_after([100] * 5 + [160] * 50 + [60] * 50) == [0, 100]
    assert figures_after([100] * 5 + [0] * 29) == [0, 100]
    assert figures_after([100] * 5 + [0, 0, 900] * 10) == [0, 100, 0]


@pytest.mark.parametrize("seed", range(5))
def test_times_that_vary_by_chance_are_told_less_than_once_a_minute(seed: int) -> None:
    chance = random.Random(seed)
    assert len(figures_after(chance.randrange(0, 300, 10) for _ in range(3_600))) < 60


def test_nobody_is_gone_round_while_one_node_does_not_tell() -> None:
    async def story(cluster: MemoryCluster, ways: dict[str, Way]) -> None:
        ways["n2"].delay_ms = 300
        await cluster.clock.sleep(KNOWN_MS)
        assert cluster.engine("n3").membership.online()["n2"].waits_ms >= 290
        assert not cluster.engine("n3").membership.lagging_among(ways)

    play_on_ways(story, silent="n1")


def test_a_far_replica_that_many_writes_take_past_the_record_it_has_read_does_not_think_itself_wrong(caplog) -> None:
    async def story(cluster: MemoryCluster, ways: dict[str, Way]) -> None:
        usual, _, far = ways
        key = (await cluster.record(NAME)).key
        ways[far].request_ms = ways[far].delay_ms = 400
        repair = asyncio.create_task(cluster.engine(far).repairer.repair(key, "a look"))
        number = 0
        while not repair.done():
            number += 1
            await led_by(cluster, usual, number)
            await cluster.clock.sleep(400 // (2 * RECENT_ROUNDS_MAX) if number < 250 else 1_000)
        assert number > 4 * RECENT_ROUNDS_MAX
        assert "replica_excluded" not in caplog.messages

    play_on_ways(story)
