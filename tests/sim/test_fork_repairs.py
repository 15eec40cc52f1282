"""A fork that is filled anew shares its parent's objects again, and does without where it must."""

from __future__ import annotations

import copy
from collections.abc import Awaitable, Callable

import pytest

from meshnode.base.errors import ReplicaBehind
from meshnode.base.ids import NodeId, RepositoryName
from meshnode.core.record import Record
from meshnode.core.scrub import Verdict
from meshnode.git.memory.disk import MemoryDisk
from tests.sim.memory_cluster import MAIN, MemoryCluster
from tests.sim.virtual_time import run_virtual

PARENT = "demo/parent"
FORKS = [f"task/{number}" for number in range(12)]
A, B = "a" * 40, "b" * 40
N3 = NodeId("n3")


def play(story: Callable[[MemoryCluster], Awaitable[None]], seed: int = 0) -> None:
    """Run a story that begins with a parent, its forks, and a fork of each of the first two."""

    async def run() -> None:
        cluster = MemoryCluster(["n1", "n2", "n3"], seed=seed)
        await cluster.start()
        try:
            await cluster.create("n1", PARENT, MAIN)
            await cluster.set_ref("n1", PARENT, A)
            for source, name in zip([PARENT] * 10 + FORKS[:2], FORKS, strict=True):
                await cluster.engine("n1").writes.fork(
                    RepositoryName(source), RepositoryName(name), request_key="", actor="t"
                )
            await cluster.set_ref("n1", FORKS[0], B)
            await story(cluster)
        finally:
            await cluster.stop()

    run_virtual(run())


async def refilled(cluster: MemoryCluster, disk: MemoryDisk | None = None) -> dict[str, set[str]]:
    """Give a node another disk, a new one by default; the forks that fetch anything until they are consistent again, and what."""
    wanted = {}
    for node in ("n1", "n2"):
        participant = cluster.engine(node).participant

        def fetch_objects(key, wants, haves, real=participant.fetch_objects):
            wanted.setdefault(key, set()).update(wants)
            return real(key, wants, haves)

        participant.fetch_objects = fetch_objects
    await cluster.crash(N3)
    cluster.nodes[N3].disk = disk or MemoryDisk()
    await cluster.restart(N3)
    records = {name: await cluster.wait_until_consistent(name) for name in FORKS}
    return {name: wanted[record.key] for name, record in records.items() if record.key in wanted}


def hinder(cluster: MemoryCluster, parent: Record, hindrance: Callable[[], Awaitable[None]]) -> None:
    """Have something happen whenever a node is asked for the parent's references."""
    for node in ("n1", "n2"):
        participant = cluster.engine(node).participant

        async def snapshot(key, real=participant.snapshot):
            if key == parent.key:
                await hindrance()
            return await real(key)

        participant.snapshot = snapshot


@pytest.mark.parametrize("seed", range(3))
def test_forks_wait_for_a_slow_parent_and_fetch_only_what_is_their_own(seed: int) -> None:
    async def story(cluster: MemoryCluster) -> None:
        hinder(cluster, await cluster.record(PARENT), lambda: cluster.clock.sleep(30_000))
        assert await refilled(cluster) == {FORKS[0]: {B}, FORKS[10]: {A}}  # its parent has moved on from that

    play(story, seed)


def test_forks_do_without_a_parent_that_cannot_be_repaired() -> None:
    async def refuse() -> None:
        raise ReplicaBehind("not now")

    async def story(cluster: MemoryCluster) -> None:
        hinder(cluster, await cluster.record(PARENT), refuse)
        assert (await refilled(cluster))[FORKS[5]] == {A}

    play(story)


def test_forks_of_a_parent_that_is_gone_for_good_get_all_they_need() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.engine("n1").writes.delete(RepositoryName(PARENT), request_key="", actor="t")
        own = await refilled(cluster)
        assert (own[FORKS[1]], own.get(FORKS[11])) == ({A}, None)

    play(story)


def test_a_fork_leans_on_nothing_but_what_its_parents_references_name() -> None:
    async def story(cluster: MemoryCluster) -> None:
        fork = await cluster.wait_until_consistent(FORKS[2])
        await cluster.set_ref("n1", FORKS[2], B)  # by chance it lies in the parent too
        await cluster.wait_until_consistent(FORKS[2])
        disk = copy.deepcopy(cluster.nodes[N3].disk)
        del disk.replicas[fork.key]
        assert await refilled(cluster, disk) == {FORKS[2]: {B}}

    play(story)


def test_a_source_has_its_parents_files_written_before_it_leaves_out_what_a_peer_has() -> None:
    async def story(cluster: MemoryCluster) -> None:
        parent, fork = await cluster.record(PARENT), await cluster.wait_until_consistent(FORKS[0])
        engine, looked = cluster.engine("n2"), []
        reader = engine.world.disk.reader

        async def snapshot(key, real=reader.snapshot):
            looked.append(key)
            return await real(key)

        reader.snapshot = snapshot
        assert [chunk async for chunk in engine.participant.fetch_objects(fork.key, [B], [A])]
        assert parent.key in looked

    play(story)


def test_a_fork_is_not_blamed_while_its_parent_is_being_filled_anew() -> None:
    async def story(cluster: MemoryCluster) -> None:
        parent, fork = [await cluster.wait_until_consistent(name) for name in (PARENT, FORKS[2])]
        hinder(cluster, parent, lambda: cluster.clock.sleep(30_000))
        cluster.nodes[N3].disk.replicas[parent.key].objects.clear()
        scrubber = cluster.engine(N3).scrubber
        assert (await scrubber.scrub(parent.key)).verdict is Verdict.DAMAGED
        assert (await scrubber.scrub(fork.key)).verdict is Verdict.UNFINISHED
        await cluster.wait_until_consistent(PARENT)
        assert (await scrubber.scrub(fork.key)).verdict is Verdict.SOUND

    play(story)


def test_a_read_that_fails_in_a_fork_has_its_ancestors_looked_at() -> None:
    async def story(cluster: MemoryCluster) -> None:
        parent, grandchild = [await cluster.wait_until_consistent(name) for name in (PARENT, FORKS[11])]
        disk = cluster.nodes[N3].disk
        disk.replicas[parent.key].problems = ["a bit has flipped in a file"]
        cluster.engine(N3).reads.report_damage(grandchild.key, "a file cannot be read")
        await cluster.clock.sleep(5_000)
        assert [key for key, _, _ in disk.damaged] == [parent.key]

    play(story)
