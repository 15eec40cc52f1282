"""A server that comes back under its name at another address is found, however long gRPC would wait to look it up."""

import asyncio
import socket

import grpc
import pytest

from meshnode.auth import channel as channel_module
from meshnode.auth import host_names
from meshnode.auth.channel import HEALTH, CallFailed
from meshnode.auth.host_names import has_host_name
from tests.unit.rpc.harness import Site
from tests.unit.wire.samples import N2, N3


class Name:
    """Channels to it look it up once, and never again. At first it leads to a port that refuses."""

    def __init__(self, refusing):
        self.port, self.dialled, self._dial = refusing.getsockname()[1], [], channel_module.dial

    def dial(self, _target, credentials, options):
        self.dialled.append(self._dial(f"127.0.0.1:{self.port}", credentials, options))
        return self.dialled[-1]


@pytest.fixture
def name(monkeypatch):
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        made = Name(refusing)
        monkeypatch.setattr(channel_module, "dial", made.dial)
        monkeypatch.setattr(host_names, "PAUSE_S", 0.05)
        yield made


def channel_to(site, **options):
    return site.channel("n1", "node2:7777", connect_ms=60_000, **options)


async def failed_channel(site, **options):
    channel = channel_to(site, **options)
    with pytest.raises(CallFailed):
        await channel.unary(HEALTH, b"", timeout_ms=60_000)
    return channel


async def until(is_so):
    async with asyncio.timeout(60):
        while not is_so():  # noqa: ASYNC110 - a channel's state sets no event
            await asyncio.sleep(0.005)


@pytest.mark.parametrize("has_bulk_apart", [False, True])
async def test_a_node_is_found_again_without_another_call_that_fails(name, has_bulk_apart):
    site = Site(own=N2)
    async with site.serving():
        channel = await failed_channel(site, has_bulk_apart=has_bulk_apart)
        await until(lambda: len(name.dialled) > 3)
        assert channel.is_broken, "calls go on failing at once"
        name.port = site.port
        await until(lambda: not channel.is_broken)
        await channel.unary(HEALTH, b"", timeout_ms=60_000)
        await channel.close()


async def test_an_attempt_that_gets_no_answer_holds_up_no_later_one(name):
    site = Site(own=N2)
    async with site.serving():
        channel = await failed_channel(site)
        with socket.create_server(("127.0.0.1", 0)) as mute:
            name.port, earlier = mute.getsockname()[1], len(name.dialled)

            def are_open():
                return [one.get_state().name != "SHUTDOWN" for one in name.dialled[earlier:]]

            await until(lambda: any(are_open()[:-3]))  # the first may only be slow
            assert sum(are_open()) == 2
            name.port = site.port
            await until(lambda: not channel.is_broken)
        await channel.unary(HEALTH, b"", timeout_ms=60_000)
        await channel.close()
    assert {one.get_state().name for one in name.dialled} == {"SHUTDOWN"}


@pytest.mark.parametrize("is_stream", [False, True])
async def test_a_connection_to_another_node_at_the_old_address_is_left(name, is_stream):
    site, other = Site(own=N2), Site(own=N3)
    async with site.serving(), other.serving():
        name.port = other.port
        channel = channel_to(site)
        name.port = site.port

        async def ask():
            if not is_stream:
                return await channel.unary(HEALTH, b"", timeout_ms=60_000)
            async with channel.stream(HEALTH, b"", timeout_ms=60_000) as answers:
                return [one async for one in answers]

        with pytest.raises(CallFailed):
            await ask()
        await until(lambda: name.dialled[0].get_state().name == "SHUTDOWN")
        await ask()
        await channel.close()


@pytest.mark.parametrize("leads_to_another", [False, True])
async def test_a_doubt_ends_and_costs_no_connection_where_a_new_one_would_do_no_better(name, leads_to_another):
    site = Site(own=N3 if leads_to_another else N2)
    async with site.serving():
        name.port = site.port
        channel = channel_to(Site(own=N2))
        channel._search.note_unanswered(grpc.StatusCode.UNAUTHENTICATED)
        await until(channel._search._task.done)
        assert [one.get_state().name == "SHUTDOWN" for one in name.dialled] == [False, True]
        await channel.close()


async def test_nothing_is_left_of_a_search_when_its_channel_is_closed(name):
    before = asyncio.all_tasks()
    channel = await failed_channel(Site(own=N2))
    await until(lambda: len(name.dialled) > 1)
    await channel.close()
    with pytest.raises(CallFailed):
        await channel.unary(HEALTH, b"", timeout_ms=60_000)
    assert {one.get_state().name for one in name.dialled} == {"SHUTDOWN"}
    assert asyncio.all_tasks() == before


@pytest.mark.parametrize(("target", "is_named"), [("node2:1", True), ("10.0.0.1:1", False), ("[::1]:1", False)])
def test_an_address_is_not_searched_for(target, is_named):
    assert has_host_name(target) is is_named
