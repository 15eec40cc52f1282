"""Those who were not let in take neither a node's descriptors nor its memory, and keep nobody out."""

from __future__ import annotations

import asyncio
import socket
import ssl
from contextlib import closing

import pytest

from meshnode.http.bounds import HttpBounds
from tests.adapters.http.test_endings import FETCH, REFS
from tests.unit.auth.authority import Authority
from tests.unit.http.fakes import (
    FakeTransport,
    Wire,
    ask,
    config,
    get,
    hold,
    on_uvloop,
    post,
    serving,
    until,
    wire,
    within,
)

LONG_MS = 600_000
TOKEN = {"Authorization": "Bearer writer-token"}
FAT = get("/healthz", Filler="x" * 2_000)


def bounds(**others):
    return HttpBounds(**{"grace_ms": 0, "header_ms": LONG_MS, "discard_ms": LONG_MS, **others})


def spare_bytes(server):
    return sum(one.spare_bytes for one in server._connections._spare)


async def narrow_wire(server):
    """One that takes next to nothing until it is read."""
    narrow = socket.socket()
    narrow.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
    narrow.connect(("127.0.0.1", server.port))
    return Wire(*await asyncio.open_connection(sock=narrow, limit=1_024))


@pytest.mark.parametrize("sent", ["", "GET / HT", post(FETCH, 4)], ids=["nothing", "half a header", "no body"])
@on_uvloop
async def test_the_oldest_stranger_makes_way_and_one_at_work_stays(sent):
    full = serving(FakeTransport(hold), config(anonymous="none"), bounds=bounds(connections_max=3))
    async with full as server, wire(server) as working, wire(server) as oldest, wire(server) as younger:
        await working.send(post(FETCH, 4, **TOKEN), b"0000")
        assert (await working.head())[0] == 200
        await oldest.send(sent)
        await until(lambda: spare_bytes(server) == len(sent))
        reply = await ask(server, get(REFS, **TOKEN))
        assert (reply.status, reply.headers["connection"]) == (200, "close")
        assert await oldest.is_closed()
        await younger.send(get("/metrics"))
        assert 'refused_total{limit="http_connections"} 1.0' in (await younger.reply()).text
        assert server.git_requests_in_flight == 1


@on_uvloop
async def test_a_newcomer_waits_while_the_others_have_their_time():
    async with serving(FakeTransport(), bounds=bounds(connections_max=1, grace_ms=LONG_MS)) as server:
        async with wire(server) as first, wire(server) as second:
            await second.send(get(REFS))
            await first.send(get(REFS))
            assert (await first.reply()).status == (await second.reply()).status == 200
            assert await first.is_closed()


@on_uvloop
async def test_the_end_of_an_answer_is_not_cut_off_for_a_newcomer():
    async def answer(*_):
        yield bytes(50_000)

    async with serving(FakeTransport(answer), bounds=bounds(connections_max=2)) as server:
        slow = await narrow_wire(server)
        with closing(slow.writer):
            slow.writer.transport.pause_reading()
            await slow.send(post(FETCH, 4), b"0000")
            await until(lambda: any(one.has_worked for one in server._connections._spare))
            async with wire(server) as younger:
                assert (await ask(server, get(REFS))).status == 200
                assert await younger.is_closed()
            slow.writer.transport.resume_reading()
            assert (await slow.reply()).body == bytes(50_000)


@on_uvloop
async def test_a_client_that_reads_no_page_loses_its_connection():
    async with serving(FakeTransport(), bounds=bounds(unread_ms=100)) as server:
        deaf = await narrow_wire(server)
        with closing(deaf.writer):
            await until(lambda: server._connections._open)
            deaf.writer.transport.pause_reading()
            await deaf.send(get("/metrics") * 20)
            await until(lambda: not server._connections._open)


@on_uvloop
async def test_long_headers_share_a_bound_that_short_ones_do_not_feel():
    async with serving(FakeTransport(), bounds=bounds(light_bytes=1_000, spare_bytes_max=3_000)) as server:
        async with wire(server) as light, wire(server) as first, wire(server) as second:
            await first.send(FAT[:-2])
            await until(lambda: spare_bytes(server) == len(FAT) - 2)
            await second.send(FAT)
            assert await first.is_closed()
            assert (await second.reply()).headers["connection"] == "close"
            await light.send(get(REFS))
            assert "connection" not in (await light.reply()).headers
        await until(lambda: not server._connections._open)
        assert server._connections._heavy_bytes == 0


@on_uvloop
async def test_bytes_of_a_request_that_was_let_in_do_not_count():
    async with serving(FakeTransport(hold), bounds=bounds(spare_bytes_max=0)) as server, wire(server) as one:
        await one.send(post(FETCH, 1 << 20, Expect="100-continue"))
        assert (await one.head())[0] == 100
        await one.send(bytes(1 << 20))
        assert (await one.head())[0] == 200


@on_uvloop
async def test_handshakes_count_make_way_and_end_with_the_server(tmp_path):
    authority = Authority(tmp_path)
    pair, tls = authority.issue("node"), ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(pair.cert_file, pair.key_file)
    trust = ssl.create_default_context(cafile=authority.ca_file)
    async with serving(FakeTransport(), bounds=bounds(connections_max=2), tls=tls) as server:
        async with wire(server) as plain:
            await plain.send(get(REFS))
            assert await plain.is_closed()
        await until(lambda: not server._connections._open)
        async with wire(server) as oldest, wire(server) as younger:
            client = Wire(*await within(asyncio.open_connection("127.0.0.1", server.port, ssl=trust)))
            await client.send(get(REFS))
            assert (await client.reply()).status == 200
            client.reset()
            assert await oldest.is_closed()
            await server.stop(0)
            assert await younger.is_closed()


@on_uvloop
async def test_a_request_that_waited_in_the_kernel_is_answered_by_a_server_that_stops():
    async with serving(FakeTransport(), bounds=bounds(quiet_ms=LONG_MS)) as server:
        stopping = asyncio.create_task(server.stop(LONG_MS))
        with socket.create_connection(("127.0.0.1", server.port), 60) as client:
            client.sendall(get(REFS).encode())
            assert (await asyncio.to_thread(client.recv, 12)) == b"HTTP/1.1 503"
        stopping.cancel()
        await asyncio.wait([stopping])
