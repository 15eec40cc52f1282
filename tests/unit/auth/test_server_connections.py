"""A gRPC server has a bound on connections, and gives up those of callers who say nothing."""

from contextlib import asynccontextmanager

import grpc

from meshnode.auth import channel
from tests.unit.http.fakes import wire, within

GREETING = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes.fromhex("000000 04 00 00000000")
PING = bytes.fromhex("000008 06 00 00000000")
"""Source: RFC 9113, sections 3.4 and 6.7."""


@asynccontextmanager
async def serving():
    server = grpc.aio.server(options=[*channel.server_options(), ("grpc.http2.bdp_probe", 0)])  # that pings too
    server.port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        yield server
    finally:
        await server.stop(0)


async def test_a_connection_beyond_the_bound_is_closed(monkeypatch):
    monkeypatch.setattr(channel, "connections_max", lambda: 1)
    async with serving() as server, wire(server) as first:
        assert not await first.is_closed()
        async with wire(server) as second:
            assert await second.is_closed()


async def test_a_connection_without_a_greeting_is_closed(monkeypatch):
    monkeypatch.setattr(channel, "HANDSHAKE_MS", 1)
    async with serving() as server, wire(server) as silent:
        await within(silent.reader.read())
        assert silent.reader.at_eof()


async def test_a_connection_without_calls_is_probed(monkeypatch):
    monkeypatch.setattr(channel, "KEEPALIVE_MS", 10)
    async with serving() as server, wire(server) as idle:
        await idle.send(GREETING)
        assert await within(idle.reader.readuntil(PING))
