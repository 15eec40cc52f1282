"""One job's flood does not starve a person's push, whichever way the two go."""

from __future__ import annotations

import asyncio

import pytest

from meshnode.config import LimitSettings
from meshnode.engine.write import shared_rounds, small_writes
from tests.sim.memory_cluster import MemoryCluster
from tests.sim.pushes import in_pieces, push_bytes, request
from tests.sim.test_cluster import NAME, play
from tests.sim.test_shared_rounds import begin, branch, oid
from tests.sim.test_thin_links import thin


async def after_a_flood(
    cluster: MemoryCluster, pushes: int, *, padding: int = 0, own_padding: int = 0
) -> tuple[int, int]:
    """How many of a job's pushes are done before the person's, which comes last; and how many are refused."""
    done: list[str] = []

    async def push_as(actor: str, number: int, size: int) -> None:
        body = in_pieces(push_bytes([(branch(number), "", oid(number))], padding=size))
        reply = await cluster.engine("n1").transport.receive_pack(request(NAME, actor=actor), body)
        if b"ok refs/" in b"".join([chunk async for chunk in reply.body]):
            done.append(actor)

    async with cluster.engine("n1").writer.slots.hold((await cluster.record(NAME)).key):
        flood = asyncio.gather(*(push_as("job", number + 1, padding) for number in range(pushes)))
        await cluster.clock.sleep(500)
        own = asyncio.ensure_future(push_as("person", pushes + 1, own_padding))
        await cluster.clock.sleep(500)
    await asyncio.gather(flood, own)
    return done.index("person"), pushes + 1 - len(done)


def test_a_line_of_small_pushes_that_is_full_has_room_for_somebody_else(monkeypatch) -> None:
    monkeypatch.setattr(shared_rounds, "WAITING_MAX", 20)
    monkeypatch.setattr(small_writes, "WRITES_MAX", 2)

    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        assert await after_a_flood(cluster, 25) == (1, 5)

    play(story)


def test_rounds_with_room_for_one_write_are_had_by_turns(monkeypatch) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        thin(monkeypatch, 400_000)
        assert await after_a_flood(cluster, 20, padding=200_000, own_padding=200_000) == (1, 0)

    play(story)


@pytest.mark.parametrize("own_padding", [0, 1_100_000], ids=["small", "large"])
def test_large_pushes_that_fill_the_line_for_the_write_slot_let_somebody_else_by(own_padding: int) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        cluster.engine("n1").writer.slots._limits = LimitSettings(queue_per_repository=8)
        assert await after_a_flood(cluster, 10, padding=1_100_000, own_padding=own_padding) == (1, 2)

    play(story)


def test_small_pushes_that_only_git_can_check_let_somebody_else_by(monkeypatch) -> None:
    async def not_in_memory(*_: object, **__: object) -> None:
        return None

    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        monkeypatch.setattr(cluster.engine("n1").writer.replicas.disk.packs, "read_small", not_in_memory)
        before, refused = await after_a_flood(cluster, 90)
        assert (before <= 4, refused) == (True, 0)

    play(story)
