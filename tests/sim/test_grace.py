"""How long a round waits for a replica that votes after the others."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

import pytest

from meshnode.base.ids import NodeId
from meshnode.ports import Replication, StageMessage, StageOpen, Vote
from tests.sim import memory_cluster
from tests.sim.memory_cluster import SETTINGS, MemoryCluster
from tests.sim.test_cluster import NAME, A, play


class Late:
    """A participant that takes its time before it votes."""

    def __init__(self, replication: Replication, late_ms: int) -> None:
        self._replication = replication
        self._late_ms = late_ms

    def __getattr__(self, name: str) -> Any:
        return getattr(self._replication, name)

    async def prepare(self, opening: StageOpen, messages: AsyncIterator[StageMessage]) -> Vote:
        """Vote after a while."""
        await asyncio.sleep(self._late_ms / 1_000)
        return await self._replication.prepare(opening, messages)


@pytest.mark.parametrize(
    ("second_ms", "third_ms", "excluded"),
    [
        (0, SETTINGS.grace_ms - 10, set()),
        (0, SETTINGS.grace_ms + 10, {"n3"}),
        (400, 790, set()),
        (400, 810, {"n3"}),
        (1_000, 1_890, set()),
        (1_000, 1_910, {"n3"}),
    ],
)
def test_who_votes_last_has_as_long_as_the_others_took(
    monkeypatch: pytest.MonkeyPatch, second_ms: int, third_ms: int, excluded: set[str]
) -> None:
    monkeypatch.setattr(memory_cluster, "SETTINGS", replace(SETTINGS, prepared_age_ms=5_000))

    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        for node, late_ms in ((NodeId("n2"), second_ms), (NodeId("n3"), third_ms)):
            cluster.replications[node] = Late(cluster.replications[node], late_ms)  # type: ignore[assignment]
        done = await cluster.set_ref("n1", NAME, A)
        assert done.record.inconsistent == excluded

    play(story)


@pytest.mark.parametrize("second_ms", [1_000, 1_500, 1_800])
def test_nobody_is_waited_for_until_those_who_voted_give_the_round_up(second_ms: int) -> None:
    async def story(cluster: MemoryCluster) -> None:
        for node, late_ms in ((NodeId("n3"), second_ms), (NodeId("n4"), 60_000), (NodeId("n5"), 60_000)):
            cluster.replications[node] = Late(cluster.replications[node], late_ms)  # type: ignore[assignment]
        began_ms = cluster.clock.monotonic_ms()
        created = await cluster.create("n1", NAME)
        assert created.record.inconsistent == {"n4", "n5"}
        assert cluster.clock.monotonic_ms() - began_ms < SETTINGS.prepared_age_ms

    play(story, count=5, factor=5)


def test_votes_have_all_of_their_time_though_that_of_the_leader_grows_old_meanwhile() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        late_ms = SETTINGS.prepare_ms - 1_000
        for node, more_ms in ((NodeId("n2"), 0), (NodeId("n3"), 800)):
            cluster.replications[node] = Late(cluster.replications[node], late_ms + more_ms)
        record = (await cluster.set_ref("n1", NAME, A)).record
        assert (record.fence, record.inconsistent) == (0, set())
        assert not cluster.engine("n1").replicas.driven

    play(story)


def test_where_all_votes_are_late_one_quick_quorum_excludes_nobody() -> None:
    async def story(cluster: MemoryCluster) -> None:
        quick = cluster.replications[NodeId("n2")]
        for node in (NodeId("n2"), NodeId("n3")):
            cluster.replications[node] = Late(cluster.replications[node], 300)
        for number in range(10):
            await cluster.create("n1", f"demo/busy{number}")
        cluster.replications[NodeId("n2")] = quick
        excluded = [(await cluster.create("n1", f"demo/r{number}")).record.inconsistent for number in range(10)]
        assert (excluded[0], excluded[-1]) == (set(), {"n3"}), "and one that stays slow alone is excluded again"

    play(story)


@pytest.mark.parametrize(("stall_ms", "excluded"), [(440, set()), (460, {"n3"})])
def test_a_busy_node_may_stall_for_several_times_what_quorums_take(stall_ms: int, excluded: set[str]) -> None:
    async def story(cluster: MemoryCluster) -> None:
        well = cluster.replications[NodeId("n3")]
        for node in (NodeId("n2"), NodeId("n3")):
            cluster.replications[node] = Late(cluster.replications[node], 50)
        for number in range(10):
            await cluster.create("n1", f"demo/busy{number}")
        cluster.replications[NodeId("n3")] = Late(well, stall_ms)
        assert (await cluster.create("n1", NAME)).record.inconsistent == excluded

    play(story)


@pytest.mark.parametrize(("late_ms", "excluded"), [(1_900, set()), (2_100, {"n3"})])
def test_where_all_are_overloaded_the_last_has_four_times_what_quorums_take(
    monkeypatch: pytest.MonkeyPatch, late_ms: int, excluded: set[str]
) -> None:
    monkeypatch.setattr(memory_cluster, "SETTINGS", replace(SETTINGS, prepared_age_ms=5_000))

    async def story(cluster: MemoryCluster) -> None:
        well = cluster.replications[NodeId("n3")]
        for node in (NodeId("n2"), NodeId("n3")):
            cluster.replications[node] = Late(cluster.replications[node], 400)
        for number in range(10):
            await cluster.create("n1", f"demo/busy{number}")
        cluster.replications[NodeId("n3")] = Late(well, late_ms)
        assert (await cluster.create("n1", NAME)).record.inconsistent == excluded

    play(story)
