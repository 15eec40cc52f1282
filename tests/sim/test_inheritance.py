"""Forks whose rounds do not list their references: what voters make of them, and what people are told."""

from __future__ import annotations

import asyncio

import pytest

from meshnode.base.ids import HEAD, Generation, NodeId, RepositoryName, symbolic
from meshnode.core.formats import INHERITED_REFS, LEVEL_FIRST
from meshnode.core.refs import edits_between
from meshnode.engine.replica.write_log import Selection
from tests.sim.memory_cluster import MAIN, MemoryCluster, play_on_five
from tests.sim.test_cluster import NAME, A, B, play
from tests.sim.virtual_time import run_virtual

FORK = RepositoryName("a/fork")
SIDE = "refs/heads/side"
INHERITED = {HEAD: symbolic(MAIN), MAIN: A, SIDE: B}


async def forked(cluster):
    await cluster.create("n1", NAME)
    await cluster.set_ref("n1", NAME, A)
    await cluster.set_ref("n1", NAME, B, ref=SIDE)
    await cluster.engine("n1").writes.fork(RepositoryName(NAME), FORK, request_key="", actor="t")
    return await cluster.wait_until_consistent(FORK)


def test_the_log_of_a_fork_begins_with_its_references_whatever_was_written_since():
    async def story(cluster):
        await forked(cluster)
        for name in (NAME, FORK):
            await cluster.set_ref("n1", name, B)
            await cluster.set_ref("n1", name, "", ref=SIDE)
            await cluster.set_ref("n1", name, A, ref="refs/heads/new")
        record = await cluster.wait_until_consistent(FORK)
        for node in ("n2", "n5"):  # with a replica, and without
            page = await cluster.engine(node).write_log.read(record, Selection(), before=Generation(0), size=10)
            assert [write.generation for write, _ in page.writes] == [4, 3, 2, 1]
            assert page.writes[-1][1] == edits_between({}, INHERITED)

    play_on_five(story)


def test_a_replica_that_missed_a_fork_is_filled_and_tells_its_first_round_too():
    async def story(cluster):
        await cluster.crash("n3")
        await cluster.create("n1", NAME)
        await cluster.set_ref("n1", NAME, A)
        await cluster.engine("n1").writes.fork(RepositoryName(NAME), FORK, request_key="", actor="t")
        await cluster.set_ref("n1", FORK, B)
        await cluster.restart("n3")
        record = await cluster.wait_until_consistent(FORK)
        first, _ = await cluster.engine("n3").participant.history(record.key, Generation(0))
        assert first.edits == edits_between({}, {HEAD: symbolic(MAIN), MAIN: A})

    play(story)


def test_forks_of_a_busy_parent_have_what_it_had_at_one_generation_on_every_replica():
    async def story(cluster):
        await cluster.create("n1", NAME)
        at_generation = {1: {HEAD: symbolic(MAIN)}}

        async def write():
            for number in range(1, 30):
                ref, oid = f"refs/heads/{number % 3}", f"{number:040x}"
                done = await cluster.set_ref("n2", NAME, oid, ref=ref)
                at_generation[done.generation] = dict(await cluster.read_all("n2", NAME))

        writing, names = asyncio.ensure_future(write()), []
        while not writing.done():
            names.append(RepositoryName(f"a/fork-{len(names)}"))
            done = await cluster.engine("n1").writes.fork(RepositoryName(NAME), names[-1], request_key="", actor="t")
            assert not done.record.inconsistent
        await writing
        generations = set()
        for name in names:
            record = await cluster.wait_until_consistent(name)
            for node in cluster.nodes.values():
                replica = node.disk.replicas[record.key]
                generations.add(replica.history[0].fork_generation)
                assert replica.refs == at_generation[replica.history[0].fork_generation]
        assert len(generations) > 5

    play(story)


@pytest.mark.parametrize(("level", "edits"), [(LEVEL_FIRST, 3), (INHERITED_REFS - 1, 3), (INHERITED_REFS, 0)])
def test_a_forks_round_lists_its_references_until_every_node_can_do_without(level, edits):
    async def run():
        cluster = MemoryCluster(["n1", "n2", "n3"], format_level=level)
        cluster.first_release |= {NodeId("n3")}  # which keeps the level where it is
        await cluster.start()
        try:
            record = await forked(cluster)
            assert await cluster.read_all("n3", FORK) == INHERITED
            (first,) = cluster.nodes["n3"].disk.replicas[record.key].history
            assert (len(first.edits), first.inherited) == (edits, 3 - edits)
        finally:
            await cluster.stop()

    run_virtual(run())
