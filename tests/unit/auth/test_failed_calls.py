"""A failure that somebody keeps holds no call of gRPC: as long as one is there, a closed channel goes on dialling."""

import asyncio
import socket

import grpc
import pytest

from meshnode.auth.channel import CallFailed
from tests.grpc_calls import counting_calls
from tests.unit.auth.echo import Echo, channel_to, running

LONG_MS = 60_000


@pytest.fixture
def calls():
    with counting_calls() as count:
        yield count


async def one_and_no_end():
    yield b"a"
    await asyncio.Event().wait()


async def one():
    yield b"a"


async def one_and_an_error():
    yield b"a"
    raise OSError("the disk is gone")


async def fail(channel, method, way):
    try:
        if way == "unary":
            await channel.unary(method, b"a", timeout_ms=LONG_MS)
        else:
            sources = {"upload": one, "endless upload": one_and_no_end, "broken upload": one_and_an_error}
            messages = sources[way]() if way in sources else b"a"
            async with channel.stream(method, messages, timeout_ms=LONG_MS) as stream:
                if way != "stream":
                    await stream.started()
                async for _ in stream:
                    pass
    except (CallFailed, OSError, asyncio.CancelledError) as failure:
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
    assert await calls() == 0


@pytest.mark.parametrize(
    ("method", "way"), [*(("RefuseAtOnce", way) for way in WAYS), *(("Unsigned", way) for way in WAYS[:3])]
)
async def test_where_the_peer_refuses_or_is_not_believed(calls, method, way):
    async with running(Echo()) as target, channel_to(target) as channel:
        failure = await fail(channel, f"/echo/{method}", way)
    assert failure.was_answered == (method == "RefuseAtOnce")
    assert await calls() == 0


@pytest.mark.parametrize("way", WAYS)
async def test_where_the_caller_is_cancelled(calls, way):
    echo = Echo()
    async with running(echo) as target, channel_to(target) as channel:
        calling = asyncio.create_task(fail(channel, "/echo/Hang", way))
        await echo.reached.wait()
        calling.cancel()
        failure = await calling
    assert isinstance(failure, asyncio.CancelledError)
    assert await calls() == 0


@pytest.mark.parametrize("way", WAYS)
async def test_where_the_channel_is_closed_meanwhile(calls, way):
    echo = Echo()
    async with running(echo) as target:
        async with channel_to(target) as channel:
            calling = asyncio.create_task(fail(channel, "/echo/Hang", way))
            await echo.reached.wait()
        failure = await calling
    assert failure.code is grpc.StatusCode.CANCELLED
    assert await calls() == 0


async def test_where_the_source_of_an_upload_fails(calls):
    async with running(Echo()) as target, channel_to(target) as channel:
        failure = await fail(channel, "/echo/Echo", "broken upload")
    assert isinstance(failure, OSError)
    assert await calls() == 0
