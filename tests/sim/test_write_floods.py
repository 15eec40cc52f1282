"""Writes to more repositories at once than a node has turns: all get through, some at a time."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from meshnode.base.errors import Overloaded
from meshnode.catalog.memory import CatalogCall, Moment
from meshnode.core.keys import RECORDS
from meshnode.engine.write import write_turns
from meshnode.engine.write.write_turns import TURNS_MAX
from tests.sim.memory_cluster import MemoryCluster
from tests.sim.pushes import in_pieces, push_bytes, request
from tests.sim.test_cluster import A, play

SIDE = "refs/heads/side"
NAMES = [f"demo/{number}" for number in range(TURNS_MAX + 10)]


async def push_small(cluster: MemoryCluster, name: str) -> bytes:
    body = in_pieces(push_bytes([(SIDE, "", A)]))
    reply = await cluster.engine("n1").transport.receive_pack(replace(request(name), is_small=True), body)
    return b"".join([chunk async for chunk in reply.body])


WRITES = {
    "push": push_small,
    "references": lambda cluster, name: cluster.set_ref("n1", name, A, ref=SIDE),
    "create": lambda cluster, name: cluster.create("n1", f"{name}-new"),
}


def slow_publishes(cluster: MemoryCluster) -> list[int]:
    """Have each publish of n1 take a while; how many rounds were at it, for each that began."""
    under_way, seen = set(), []

    async def hook(call: CatalogCall) -> None:
        records = {key for key in call.keys if key.startswith(RECORDS)}
        if call.operation == "transact" and call.moment is Moment.BEFORE and records:
            under_way.update(records)
            seen.extend([len(under_way)] * len(records))
            await cluster.clock.sleep(300)
            under_way.difference_update(records)

    cluster.engine("n1").world.catalog.hook = hook
    return seen


@pytest.mark.parametrize("kind", WRITES)
def test_no_more_rounds_are_under_way_than_there_are_turns(kind: str) -> None:
    async def story(cluster: MemoryCluster) -> None:
        for name in NAMES:
            await cluster.create("n1", name)
            await cluster.set_ref("n1", name, A)
        seen = slow_publishes(cluster)
        await asyncio.gather(*(WRITES[kind](cluster, name) for name in NAMES))
        assert (len(seen), max(seen)) == (len(NAMES), TURNS_MAX)
        for name in NAMES:
            written, value = (f"{name}-new", None) if kind == "create" else (name, A)
            assert await cluster.read("n2", written, SIDE) == value

    play(story)


def test_who_finds_the_line_full_is_told_so_and_nothing_is_written(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(write_turns, "TURNS_MAX", 1)
    monkeypatch.setattr(write_turns, "WAITING_MAX", 0)

    async def story(cluster: MemoryCluster) -> None:
        first, second = NAMES[:2]
        for name in (first, second):
            await cluster.create("n1", name)
        before = await cluster.read_all("n2", second)
        slow_publishes(cluster)
        writing = asyncio.create_task(cluster.set_ref("n1", first, A))
        await cluster.clock.sleep(100)
        assert f"ng {SIDE} too many repositories are written to at once".encode() in await push_small(cluster, second)
        with pytest.raises(Overloaded, match="too many repositories"):
            await cluster.set_ref("n1", second, A)
        await writing
        assert await cluster.read_all("n2", second) == before
        assert f"ok {SIDE}".encode() in await push_small(cluster, second)

    play(story)
