"""An application's calls leave a node that hangs while they have time for another one, and stay with one that is only slow."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import dataclass

import pytest

from meshnode.auth import pinned
from meshnode.auth.channel import HEALTH, CallFailed, SignedChannel
from meshnode.auth.silence import SilenceWatch
from meshnode.v1 import ref_pb2, transport_pb2
from tests.adapters.peer.frozen_link import FrozenLink, frozen_link
from tests.sim.virtual_time import run_virtual
from tests.unit.rpc.harness import Site, key_of
from tests.unit.wire.samples import NAME

TIME_MS = 600_000
LIST = ("/mesh.v1.RefService/ListRefs", ref_pb2.ListRefsRequest(repository=NAME).SerializeToString())
HEADER = transport_pb2.TransportHeader(repository=NAME)
ADVERTISE = (
    "/mesh.v1.TransportService/InfoRefs",
    transport_pb2.InfoRefsRequest(header=HEADER, service="git-upload-pack").SerializeToString(),
)


@dataclass
class Way:
    site: Site
    link: FrozenLink
    channel: SignedChannel


@pytest.fixture
async def way(monkeypatch) -> AsyncIterator[Way]:
    monkeypatch.setattr(pinned, "LOOK_MS", 50)
    monkeypatch.setattr(pinned, "CONNECT_MS", TIME_MS)
    site = Site()
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(site.serving())
        link = await stack.enter_async_context(frozen_link(site.port))
        channel = pinned.open_pinned_channel(
            f"127.0.0.1:{link.port}",
            site.own,
            (key_of(site.own).public_pem,),
            signer=site.signer("operator"),
            credentials=None,
            clock=site.clock,
        )
        stack.push_async_callback(channel.close)
        stack.callback(link.thaw)
        yield Way(site, link, channel)


def be_patient(monkeypatch) -> None:
    """So that a slow machine is not taken for a silent node."""
    monkeypatch.setattr(pinned, "LOOKS", TIME_MS)


async def test_calls_end_at_a_node_that_hangs_and_it_is_called_again_when_it_goes_on(way: Way, monkeypatch) -> None:
    async def read() -> list[bytes]:
        async with way.channel.stream(*ADVERTISE, timeout_ms=TIME_MS) as stream:
            return [message async for message in stream]

    with monkeypatch.context() as patch:
        be_patient(patch)
        answers = [await way.channel.unary(*LIST, timeout_ms=TIME_MS), await read()]
    way.link.freeze()
    async with asyncio.timeout(40):  # gRPC gives up by itself after a minute
        ends = await asyncio.gather(way.channel.unary(*LIST, timeout_ms=TIME_MS), read(), return_exceptions=True)
    assert [(type(end), end.was_answered) for end in ends] == [(CallFailed, False)] * 2
    be_patient(monkeypatch)
    way.link.thaw()
    assert [await way.channel.unary(*LIST, timeout_ms=TIME_MS), await read()] == answers


async def test_a_node_whose_connection_is_full_is_heard_on_another(way: Way, monkeypatch) -> None:
    be_patient(monkeypatch)
    way.link.bytes_max = 1 << 16
    long = asyncio.create_task(way.channel.unary(HEALTH, bytes(1 << 20), timeout_ms=TIME_MS))
    await way.link.is_full.wait()
    async with asyncio.timeout(40):
        assert not await way.channel._watch._is_silent()
    assert not long.done()
    long.cancel()


async def test_a_closed_channel_leaves_nothing_running(way: Way) -> None:
    way.link.freeze()
    call = asyncio.create_task(way.channel.unary(*LIST, timeout_ms=TIME_MS))
    while not way.link.carried:  # noqa: ASYNC110
        await asyncio.sleep(0)
    await way.channel.close()
    with pytest.raises(CallFailed):
        await call
    with pytest.raises(CallFailed):
        await way.channel.unary(*LIST, timeout_ms=TIME_MS)
    assert not [task for task in asyncio.all_tasks() if task.get_name().startswith("liveness")]


@pytest.mark.parametrize(("is_stream", "asked_at_s"), [(True, [1, 11, 21]), (False, list(range(1, 26)))])
def test_a_stream_that_lasts_costs_few_health_calls(is_stream: bool, asked_at_s: list[int]) -> None:
    class Stream:
        is_over = False

    async def story() -> list[int]:
        loop, asked = asyncio.get_running_loop(), []
        began_s = loop.time()

        async def ask() -> None:
            asked.append(round(loop.time() - began_s))

        watch = SilenceWatch("n1", ask=ask, look_s=lambda: 1, looks=lambda: 5, on_silent=None, looks_at_rest=10)
        stream = watch.stream(Stream())
        await (asyncio.sleep(25.5) if is_stream else watch.unary(asyncio.sleep(25.5)))
        stream.is_over = True
        await watch.close()
        return asked

    assert run_virtual(story()) == asked_at_s
