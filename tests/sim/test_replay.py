"""A replica that missed a few small pushes takes them as rounds; whatever is odd about them, it heals by a fetch."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from meshnode.base.errors import MeshError, Overloaded
from meshnode.config import ReplicationSettings
from meshnode.core.refs import EMPTY_DIGEST, RefEdit
from meshnode.core.repair import REPLAYED_ROUNDS_MAX
from meshnode.engine.ground.activity import BUSY_WRITES
from meshnode.git.replica.stores import APPLY_OBJECTS, APPLY_REFS, PREPARE_JOURNAL, PREPARE_OBJECTS
from meshnode.ports import MissedRounds, RefChange
from tests.sim.memory_cluster import MAIN, MemoryCluster
from tests.sim.pushes import push
from tests.sim.test_cluster import NAME, A, B, C, play
from tests.sim.test_holes import quarantines


class Source:
    """A node as the others reach it: it counts fetches, and tells of missed rounds as `alter` has it."""

    def __init__(self, inner, fetches, alter):
        self._inner, self._fetches, self._alter = inner, fetches, alter

    def __getattr__(self, name):
        return getattr(self._inner, name)

    async def missed(self, key, after):
        return self._alter(await self._inner.missed(key, after))

    def fetch_objects(self, key, wants, haves):
        self._fetches.append(wants)
        return self._inner.fetch_objects(key, wants, haves)


class Slow(Source):
    """Its fetches are counted at once, and go on when `is_free` is set."""

    def __init__(self, inner, fetches, is_free, alter=lambda missed: missed):
        super().__init__(inner, fetches, alter)
        self._is_free = is_free

    async def fetch_objects(self, key, wants, haves):
        chunks = super().fetch_objects(key, wants, haves)
        await self._is_free.wait()
        async for chunk in chunks:
            yield chunk


async def miss_two(cluster: MemoryCluster) -> None:
    await cluster.create("n1", NAME)
    await push(cluster, "n1", NAME, [(MAIN, "", A)])
    await cluster.wait_until_consistent(NAME)
    await cluster.crash("n3")
    await push(cluster, "n1", NAME, [(MAIN, A, B)])
    await push(cluster, "n1", NAME, [(MAIN, B, C)])


async def heal(cluster: MemoryCluster, alter=lambda missed: missed) -> int:
    """Have n3 come back and become as n1 is; how often it fetched."""
    fetches = []
    for node in ("n1", "n2"):
        cluster.replications[node] = Source(cluster.replications[node], fetches, alter)
    await cluster.restart("n3")
    key = (await cluster.wait_until_consistent(NAME)).key
    healed, source = (cluster.nodes[node].disk.replicas[key] for node in ("n3", "n1"))
    assert (healed.state, healed.refs, healed.history) == (source.state, source.refs, source.history)
    assert C in healed.objects
    assert cluster.nodes["n3"].disk.damaged == quarantines(cluster, "n3") == []
    return len(fetches)


@pytest.mark.parametrize(("rounds", "fetches"), [(2, 0), (REPLAYED_ROUNDS_MAX, 0), (REPLAYED_ROUNDS_MAX + 1, 1)])
def test_few_rounds_need_no_fetch_and_many_one(rounds, fetches):
    async def story(cluster):
        await miss_two(cluster)
        for number in range(rounds - 2):
            await cluster.engine("n1").writes.update_refs(
                NAME, [RefChange(name=f"refs/heads/b{number}", expected=None, new=C)], request_key="", actor="t"
            )
        assert await heal(cluster) == fetches

    play(story)


def with_last(missed, **changes):
    return replace(missed, rounds=[*missed.rounds[:-1], replace(missed.rounds[-1], **changes)])


ODD = {
    "an older program sends no packs": lambda missed: MissedRounds(missed.rounds, {}),
    "the last pack is missing": lambda missed: replace(missed, packs=dict(list(missed.packs.items())[:-1])),
    "packs lack their tips": lambda missed: replace(missed, packs=dict.fromkeys(missed.packs, A.encode())),
    "a round has another digest": lambda missed: with_last(missed, refs_digest=EMPTY_DIGEST),
    "a round has other edits": lambda missed: with_last(missed, edits=(RefEdit("refs/heads/other", None, C),)),
}


@pytest.mark.parametrize("case", ODD)
def test_what_cannot_be_replayed_is_fetched(case):
    async def story(cluster):
        await miss_two(cluster)
        assert await heal(cluster, ODD[case]) == 1

    play(story)


@pytest.mark.parametrize("error", [Overloaded("no space left on device"), MeshError("file operation failed")], ids=str)
@pytest.mark.parametrize("failing", [PREPARE_OBJECTS, PREPARE_JOURNAL, APPLY_OBJECTS, APPLY_REFS])
def test_a_replay_that_the_disk_breaks_off_is_taken_up_again(failing, error):
    async def story(cluster):
        await miss_two(cluster)
        errors = [error]

        def step(name):
            if name == failing and errors:
                raise errors.pop()

        cluster.nodes["n3"].step = step
        assert await heal(cluster) == 0
        assert not errors

    play(story)


def test_a_node_that_many_replicas_catch_up_from_is_busy_and_serves_no_user():
    async def story(cluster):
        await miss_two(cluster)
        key, source = (await cluster.record(NAME)).key, cluster.engine("n1")
        await cluster.clock.sleep(10_000)
        for _ in range(BUSY_WRITES):
            assert not source.activity.is_busy()
            await source.participant.missed(key, 2)
        assert source.activity.is_busy()
        assert not source.activity.serves_users()

    play(story)


def test_replays_wait_for_no_fetch_and_fetches_keep_to_their_slots():
    async def story(cluster):
        slots = ReplicationSettings().repair_slots
        names = [f"large/r{number}" for number in range(3 * slots)]
        for name in names:
            await cluster.create("n1", name)
            await cluster.wait_until_consistent(name)
        await miss_two(cluster)
        for name in names:
            await push(cluster, "n1", name, [(MAIN, "", A)])
        fetches, is_free = [], asyncio.Event()

        def only_small(missed):
            return missed if missed.rounds[0].name == NAME else MissedRounds(missed.rounds, {})

        for node in ("n1", "n2"):
            cluster.replications[node] = Slow(cluster.replications[node], fetches, is_free, only_small)
        await cluster.restart("n3")
        await cluster.clock.sleep(1_000)
        assert not (await cluster.record(NAME)).inconsistent
        assert len(fetches) == slots
        is_free.set()
        for name in names:
            await cluster.wait_until_consistent(name)

    play(story)
