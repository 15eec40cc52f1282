"""One full disk keeps no repository from being written, though it is that of the usual leader."""

from __future__ import annotations

from dataclasses import replace

import pytest

from meshnode.base.errors import FILE_FAILED, NO_GIT_NOW, Hindered, MeshError, Overloaded
from meshnode.config import ReplicationSettings
from meshnode.engine.ground.activity import FULL_MS
from meshnode.engine.write.lone_writers import IN_A_ROW
from tests.sim.memory_cluster import MemoryCluster
from tests.sim.pushes import in_pieces, push, push_bytes, request
from tests.sim.test_cluster import NAME, play
from tests.sim.test_lone_writers import led_by, nodes
from tests.sim.test_shared_rounds import branch, oid

LEASE_MS = ReplicationSettings().lease_ms


def test_a_push_that_finds_no_room_at_its_leader_is_led_by_the_next() -> None:
    async def story(cluster: MemoryCluster) -> None:
        usual, second, _ = await nodes(cluster)
        cluster.nodes[usual].disk.is_full = True
        assert await led_by(cluster, usual, 1) == second
        assert (await cluster.record(NAME)).inconsistent == {usual}
        cluster.nodes[usual].disk.is_full = False
        await cluster.wait_until_consistent(NAME)

    play(story)


@pytest.mark.parametrize(
    "error",
    [MeshError(FILE_FAILED, cause="Too many open files"), Overloaded(NO_GIT_NOW), Hindered("git was killed")],
    ids=["descriptor", "process", "memory"],
)
def test_so_is_one_for_which_its_leader_lacks_something_else(error: MeshError) -> None:
    async def fail(*_: object) -> None:
        raise error

    async def story(cluster: MemoryCluster) -> None:
        usual, second, _ = await nodes(cluster)
        cluster.engine(usual).replicas.disk.packs.take_whole = fail
        assert await led_by(cluster, usual, 1) == second

    play(story)


def test_where_no_leader_can_use_its_files_the_push_is_told_why_and_no_path() -> None:
    async def fail(*_: object) -> None:
        raise MeshError(FILE_FAILED, cause="Read-only file system", path="/secret")

    async def story(cluster: MemoryCluster) -> None:
        usual, *_ = await nodes(cluster)
        for node in cluster.running():
            cluster.engine(node).replicas.disk.packs.take_whole = fail
        told = await push(cluster, usual, NAME, [(branch(1), "", oid(1))])
        assert "file operation failed: Read-only file system" in told
        assert "secret" not in told

    play(story)


def test_a_node_that_found_no_room_is_asked_last_by_all_for_a_while() -> None:
    async def story(cluster: MemoryCluster) -> None:
        usual, second, third = await nodes(cluster)
        cluster.nodes[usual].disk.is_full = True
        assert "no space left" in await push(cluster, usual, NAME, [(branch(1), "", oid(1))])
        cluster.nodes[usual].disk.is_full = False
        await cluster.clock.sleep(LEASE_MS)
        for node in cluster.running():
            assert await cluster.engine(node).router.write_candidates(NAME) == [second, third, usual]
            assert (await cluster.engine(node).router.write_candidates("a/new"))[-1] == usual
        for number in range(2, IN_A_ROW + 4):
            assert await led_by(cluster, usual, number) == second
        await cluster.clock.sleep(FULL_MS)
        for node in cluster.running():
            assert await cluster.engine(node).router.write_candidates(NAME) == [usual, second, third]

    play(story)


def test_where_all_disks_are_full_the_push_is_told_so_and_works_as_soon_as_there_is_room() -> None:
    async def story(cluster: MemoryCluster) -> None:
        usual, *_ = await nodes(cluster)
        for node in cluster.nodes.values():
            node.disk.is_full = True
        wanted = replace(request(NAME), is_small=True, is_forwarded=False)
        body = in_pieces(push_bytes([(branch(1), "", oid(1))]))
        reply = await cluster.engine(usual).transport.receive_pack(wanted, body)
        assert f"ng {branch(1)} no space left on device".encode() in b"".join([data async for data in reply.body])
        for node in cluster.nodes.values():
            node.disk.is_full = False
        await led_by(cluster, usual, 1)

    play(story)
