"""What a repair asks its source for, and what a node keeps in mind of a replica."""

from __future__ import annotations

import pytest

from meshnode.base.ids import NodeId, RefName, RepositoryName
from meshnode.engine.replica.participant import FEW_REFS, SHORT_HISTORY
from meshnode.ports import RefChange
from tests.sim.memory_cluster import MemoryCluster
from tests.sim.test_cluster import NAME, A, play


def count_histories(cluster: MemoryCluster, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Generations after which n1 and n2 are asked for rounds from now on."""
    asked: list[int] = []
    for node in ("n1", "n2"):
        participant = cluster.engine(node).participant

        async def history(key, after, right=participant.history):
            asked.append(after)
            return await right(key, after)

        monkeypatch.setattr(participant, "history", history)
    return asked


async def write(cluster: MemoryCluster, numbers: range) -> None:
    for number in numbers:
        await cluster.set_ref("n1", NAME, f"{number:040x}")


async def generations_known(cluster: MemoryCluster) -> list[int]:
    record = await cluster.wait_until_consistent(NAME)
    return [one.generation for one in cluster.nodes[NodeId("n3")].disk.replicas[record.key].history]


@pytest.mark.parametrize(("has_history", "calls"), [(True, [4, 4]), (False, [4, 4, 0])])
def test_a_replica_that_catches_up_asks_only_for_rounds_that_it_does_not_know(
    monkeypatch: pytest.MonkeyPatch, has_history: bool, calls: list[int]
) -> None:
    """For those that it missed twice: in the hope of a replay, and when it may fetch."""

    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        await write(cluster, range(1, 4))
        record = await cluster.wait_until_consistent(NAME)
        await cluster.crash("n3")
        if not has_history:
            cluster.nodes[NodeId("n3")].disk.replicas[record.key].history.clear()
        await write(cluster, range(4, 6))
        asked = count_histories(cluster, monkeypatch)
        await cluster.restart("n3")
        assert await generations_known(cluster) == [1, 2, 3, 4, 5, 6]
        assert asked == calls

    play(story)


@pytest.mark.parametrize(("rounds", "calls"), [(SHORT_HISTORY, []), (SHORT_HISTORY + 1, [0])])
def test_a_short_history_comes_with_the_references(
    monkeypatch: pytest.MonkeyPatch, rounds: int, calls: list[int]
) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.crash("n3")
        await cluster.create("n1", NAME)
        await write(cluster, range(1, rounds))
        asked = count_histories(cluster, monkeypatch)
        await cluster.restart("n3")
        assert await generations_known(cluster) == list(range(1, rounds + 1))
        assert asked == calls

    play(story)


def test_the_history_of_many_references_is_not_read_for_a_snapshot() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        cluster.plant(A)
        changes = [RefChange(name=RefName(f"refs/heads/b{one}"), expected=None, new=A) for one in range(FEW_REFS)]
        await cluster.engine("n1").writes.update_refs(RepositoryName(NAME), changes, request_key="", actor="t")
        key = (await cluster.wait_until_consistent(NAME)).key
        told = await cluster.engine("n2").participant.snapshot(key)
        assert (told.state.generation, told.history) == (2, [])

    play(story)


def test_a_deleted_repository_is_not_kept_in_mind() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        key = (await cluster.wait_until_consistent(NAME)).key
        await cluster.clock.sleep(10_000)
        activities = [cluster.engine(node).replicas.activity for node in cluster.running()]
        assert all(activity.consistent_since_ms(key) for activity in activities)
        await cluster.engine("n1").writes.delete(RepositoryName(NAME), request_key="", actor="t")
        await cluster.clock.sleep(10_000)
        assert not any(activity.consistent_since_ms(key) for activity in activities)

    play(story)
