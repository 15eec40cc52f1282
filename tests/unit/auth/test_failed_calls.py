"""A failure that somebody keeps holds no call of gRPC: as long as one is there, a closed channel goes on dialling."""

import asyncio
import gc
import socket

import grpc
import pytest

from meshnode.auth.channel import CallFailed
from tests.unit.auth.echo import Echo, channel_to, running

LONG_MS = 60_000


@pytest.fixture
def calls():
    """Counts the calls that were made since, and are still in memory; nothing looks for cycles meanwhile."""

    def find():
        return {one for one in gc.get_objects() if grpc.aio.Call in type(one).__mro__}

    gc.disable()
    before = find()  # those of other tests may go at any time
    yield lambda: len(find() - before)
    gc.enable()


async def one_and_no_end():
    yield b"a"
    await asyncio.Event().wait()


async def one():
    yield b"a"


async def fail(channel, method, way):
    try:
        if way == "unary":
            await channel.unary(method, b"a", timeout_ms=LONG_MS)
        else:
            messages = {"stream": lambda: b"a", "upload": one, "endless upload": one_and_no_end}[way]()
            async with channel.stream(method, messages, timeout_ms=LONG_MS) as stream:
                if way != "stream":
                    await stream.started()
                async for _ in stream:
                    pass
    except CallFailed as failure:
        return failure
    raise AssertionError("it was answered")


WAYS = ["unary", "stream", "upload", "endless upload"]


@pytest.mark.parametrize("way", WAYS)
async def test_where_nobody_listens(calls, way):
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        async with channel_to(f"127.0.0.1:{taken.getsockname()[1]}") as channel:
            failure = await fail(channel, "/echo/Echo", way)
    assert failure.code is grpc.StatusCode.UNAVAILABLE
    assert calls() == 0


@pytest.mark.parametrize(
    ("method", "way"), [*(("RefuseAtOnce", way) for way in WAYS), *(("Unsigned", way) for way in WAYS[:3])]
)
async def test_where_the_peer_refuses_or_is_not_believed(calls, method, way):
    async with running(Echo()) as target, channel_to(target) as channel:
        failure = await fail(channel, f"/echo/{method}", way)
    assert failure.was_answered == (method == "RefuseAtOnce")
    assert calls() == 0
