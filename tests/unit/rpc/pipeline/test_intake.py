"""Calls that come together begin together, whatever else the loop does; and the server is gRPC's in all else."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import asynccontextmanager

import grpc
import pytest

from meshnode.rpc.pipeline import intake
from meshnode.rpc.pipeline.intake import LANES_MAX, Intake

BUSY, HEALTH = "/test.Service/Busy", "/test.Service/Health"


class Served:
    """Notes in which turn of the loop each call begins."""

    def __init__(self):
        self.address = ""
        self.turn = 0
        self.begun: list[tuple[bytes, int]] = []
        self.one_has_begun = asyncio.Event()
        self.may_end = asyncio.Event()
        self.may_end.set()

    async def answer(self, request, _context):
        self.begun.append((request, self.turn))
        self.one_has_begun.set()
        await self.may_end.wait()
        return request

    async def count_turns(self):
        while True:
            self.turn += 1
            await asyncio.sleep(0)


@asynccontextmanager
async def serving():
    served = Served()
    server = Intake(dict.fromkeys([BUSY, HEALTH], grpc.unary_unary_rpc_method_handler(served.answer)), [])
    port = server.listen("127.0.0.1:0", None)
    served.address = f"127.0.0.1:{port}"
    await server.start()
    try:
        async with asyncio.timeout(60), grpc.aio.insecure_channel(served.address) as channel:
            yield served, server, channel
    finally:
        await server.stop(0)


async def test_calls_that_came_in_a_long_turn_begin_together_and_keep_no_other_method_waiting():
    async with serving() as (served, _, channel):
        for _ in range(LANES_MAX):
            await channel.unary_unary(BUSY)(b"")
        served.begun.clear()
        with grpc.insecure_channel(served.address) as other:
            grpc.channel_ready_future(other).result(60)
            calls = [other.unary_unary(BUSY).future(b"busy") for _ in range(8 * LANES_MAX)]
            calls.append(other.unary_unary(HEALTH).future(b"health"))
            with pytest.raises(grpc.RpcError):  # refused without the loop, when the others have arrived
                other.unary_unary(BUSY)(b"", metadata=[("long", "x" * 100_000)], timeout=60)
            counting = asyncio.ensure_future(served.count_turns())
            await asyncio.to_thread(lambda: [call.result(60) for call in calls])
            counting.cancel()
    assert max(Counter(turn for _, turn in served.begun).values()) > 2
    assert [request for request, _ in served.begun].index(b"health") < 4 * LANES_MAX


async def test_calls_beyond_the_limit_are_refused_until_one_has_ended(monkeypatch):
    monkeypatch.setattr(intake, "CALLS_MAX", 1)
    async with serving() as (served, server, channel):
        served.may_end.clear()
        first = channel.unary_unary(BUSY)(b"first")
        await served.one_has_begun.wait()
        assert await channel.unary_unary(HEALTH)(b"").code() is grpc.StatusCode.RESOURCE_EXHAUSTED
        served.may_end.set()
        await asyncio.gather(first, *server._calls)
        assert await channel.unary_unary(BUSY)(b"next") == b"next"


async def test_an_unknown_method_is_unimplemented():
    async with serving() as (_, _, channel):
        assert await channel.unary_unary("/test.Service/Other")(b"").code() is grpc.StatusCode.UNIMPLEMENTED


@pytest.mark.parametrize("is_in_time", [True, False])
async def test_a_stop_gives_calls_their_time_and_leaves_no_lane(is_in_time):
    async with serving() as (served, server, channel):
        served.may_end.clear()
        call = channel.unary_unary(BUSY)(b"")
        await served.one_has_begun.wait()
        stopping = asyncio.ensure_future(server.stop(60_000 if is_in_time else 1))
        await asyncio.wait(server._lanes)
        if is_in_time:
            served.may_end.set()
        await stopping
        assert (await call.code() is grpc.StatusCode.OK) == is_in_time
        assert not [task for task in asyncio.all_tasks() if task.get_name().startswith("lane ")]
