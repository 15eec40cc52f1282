"""A write that is asked for again a minute later takes effect once, however many came between, and whatever its node went through."""

from __future__ import annotations

import asyncio
import math

import pytest

from meshnode.base.errors import Corrupt, PeerUnavailable
from meshnode.base.ids import NodeId
from meshnode.config import ReplicationSettings
from meshnode.core.participant import Position
from meshnode.engine.replica import history_pages
from tests.adapters.git.replica.test_store_journal import timed
from tests.sim.memory_cluster import MAIN, MemoryCluster
from tests.sim.pushes import push
from tests.sim.test_cluster import NAME, A, B, C, play
from tests.sim.test_replay import Source

KEPT = ReplicationSettings()
PAGE = 10


async def flood(cluster: MemoryCluster, rounds: int) -> None:
    for number in range(rounds):
        await cluster.set_ref("n1", NAME, (B, C)[number % 2])


async def history_at(cluster: MemoryCluster, node: str):
    return cluster.nodes[NodeId(node)].disk.replicas[(await cluster.wait_until_consistent(NAME)).key].history


async def fill_anew(cluster: MemoryCluster, node: str):
    await cluster.crash(node)
    cluster.nodes[NodeId(node)].disk.replicas.clear()
    await cluster.restart(node)
    return await history_at(cluster, node)


def test_in_a_flood_every_node_remembers_it_and_forgets_it_in_time():
    async def story(cluster):
        await cluster.create("n1", NAME)
        first = await cluster.set_ref("n1", NAME, A, key="once")
        await flood(cluster, KEPT.history_rounds)
        await cluster.crash("n2")
        await flood(cluster, 250)
        await cluster.restart("n2")  # catches up
        await history_at(cluster, "n2")
        await fill_anew(cluster, "n3")
        for node in ("n1", "n2", "n3"):
            again = await cluster.set_ref(node, NAME, A, key="once")
            assert (again.is_repetition, again.round_id) == (True, first.round_id)
        assert await cluster.read("n1", NAME) == C
        await asyncio.sleep(KEPT.history_ms / 1_000)
        await flood(cluster, 1)
        assert len(await history_at(cluster, "n2")) == KEPT.history_rounds

    play(story)


@pytest.mark.parametrize(
    ("pause_s", "known", "limits", "taken"),
    [
        (0, 61, {}, 61),
        (0, 47, {}, 47),
        (0, 3, {}, 3),
        (0, 0, {}, 0),
        (KEPT.history_ms / 1_000, 61, {}, 61),
        (0, 61, {"ROUNDS_MAX": 2 * PAGE}, 2 * PAGE),
        (0, 61, {"EDITS_MAX": PAGE}, PAGE),
    ],
)
def test_a_replica_that_is_filled_takes_what_is_kept_as_far_as_its_source_knows(
    monkeypatch, pause_s, known, limits, taken
):
    for name, value in {"HISTORY_PAGE": PAGE, **limits}.items():
        monkeypatch.setattr(history_pages, name, value)

    async def story(cluster):
        await cluster.create("n1", NAME)
        await flood(cluster, 36)
        await asyncio.sleep(pause_s)
        await flood(cluster, 24)
        whole = list(await history_at(cluster, "n1"))
        for node in ("n1", "n2"):
            del (await history_at(cluster, node))[: len(whole) - known]
        assert await fill_anew(cluster, "n3") == whole[len(whole) - taken :]

    play(story)


@pytest.mark.parametrize(
    ("history_rounds", "history_ms", "known", "taken"),
    [(25, 0, 0, 30), (1, 0, 0, 10), (5, 35, 0, 40), (45, 35, 0, 50), (25, 0, 7, 27), (5, 0, 7, 7), (99, 0, 7, 60)],
)
async def test_no_page_is_read_that_is_known_or_would_not_be_kept(
    monkeypatch, history_rounds, history_ms, known, taken
):
    monkeypatch.setattr(history_pages, "HISTORY_PAGE", PAGE)
    made, asked = timed(60, 1), []

    async def rounds_after(generation):
        asked.append(generation)
        return made[generation : generation + PAGE]

    settings = ReplicationSettings(history_rounds=history_rounds, history_ms=history_ms)
    position = Position(60, made[-1].round_id)
    assert await history_pages.read_kept(position, made[60 - known :], rounds_after, settings) == made[-taken:]
    assert len(asked) == math.ceil((taken - known) / PAGE)


def test_a_source_that_goes_away_between_two_pages_leaves_no_shorter_memory(monkeypatch):
    monkeypatch.setattr(history_pages, "HISTORY_PAGE", PAGE)

    async def story(cluster):
        await cluster.create("n1", NAME)
        await flood(cluster, 60)
        errors = [PeerUnavailable("gone")]

        class Leaving(Source):
            async def history(self, key, after):
                if errors and after < 3 * PAGE:
                    raise errors.pop()
                return await self._inner.history(key, after)

        for node in ("n1", "n2"):
            cluster.replications[node] = Leaving(cluster.replications[node], [], lambda missed: missed)
        assert await fill_anew(cluster, "n3") == await history_at(cluster, "n1")
        assert not errors

    play(story)


@pytest.mark.parametrize("is_filled_anew", [False, True])
@pytest.mark.parametrize(("damaged", "first"), [(["n1"], 1), (["n2"], 1), (["n1", "n2"], 26)])
def test_a_line_that_no_source_can_read_costs_the_rounds_before_it_and_not_the_copy(
    monkeypatch, damaged, first, is_filled_anew
):
    monkeypatch.setattr(history_pages, "HISTORY_PAGE", PAGE)

    class Rotten(Source):
        def _check(self, after):
            if after < 25:
                raise Corrupt("history has a damaged line")

        async def history(self, key, after):
            self._check(after)
            return await self._inner.history(key, after)

        async def missed(self, key, after):
            self._check(after)
            return await self._inner.missed(key, after)

    async def story(cluster):
        await cluster.create("n1", NAME)
        await flood(cluster, 10)
        await history_at(cluster, "n3")
        await cluster.crash("n3")
        await flood(cluster, 50)
        for node in damaged:
            cluster.replications[node] = Rotten(cluster.replications[node], [], lambda missed: missed)
        if is_filled_anew:
            cluster.nodes[NodeId("n3")].disk.replicas.clear()
        await cluster.restart("n3")
        assert [one.generation for one in await history_at(cluster, "n3")] == [*range(first, 62)]

    play(story)


def test_what_a_source_forgets_during_a_long_fetch_is_known_all_the_same():
    async def story(cluster):
        await cluster.create("n1", NAME)
        await push(cluster, "n1", NAME, [(MAIN, "", A)])
        await flood(cluster, 60)
        told = [await history_at(cluster, node) for node in ("n1", "n2")]
        whole = list(told[0])

        class Forgetting(Source):
            def fetch_objects(self, key, wants, haves):
                for history in told:
                    history.clear()
                return super().fetch_objects(key, wants, haves)

        for node in ("n1", "n2"):
            cluster.replications[node] = Forgetting(cluster.replications[node], [], lambda missed: missed)
        assert await fill_anew(cluster, "n3") == whole
        assert told == [[], []]

    play(story)
