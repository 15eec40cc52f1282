"""Connections that came together are accepted together, on the loop that nodes run."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import patch

import pytest
import uvloop

from meshnode.http.listening import ACCEPTS, listen, stop_listening


def test_connections_that_wait_are_accepted_in_one_turn_and_none_after_the_end():
    accepted = []

    class Noted(asyncio.Protocol):
        def connection_made(self, transport):
            accepted.append(transport)

    async def story():
        servers = await listen(Noted, "127.0.0.1", 0, None)
        address = servers[0].sockets[0].getsockname()
        with ExitStack() as clients:
            for _ in range(2 * ACCEPTS):
                clients.enter_context(socket.create_connection(address))
            counts = [0]
            async with asyncio.timeout(60):
                while len(accepted) < 2 * ACCEPTS:
                    await asyncio.sleep(0)
                    counts.append(len(accepted))
        assert set(counts) == {0, ACCEPTS, 2 * ACCEPTS}
        for one in (*accepted, *servers):
            one.close()
        await asyncio.sleep(0)
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(address)

    uvloop.run(story())


def test_connections_that_wait_are_accepted_before_the_listening_stops():
    class Greeting(asyncio.Protocol):
        def connection_made(self, transport):
            transport.write(b"hello")
            transport.close()

    async def story():
        servers = await listen(Greeting, "127.0.0.1", 0, None)
        address = servers[0].sockets[0].getsockname()
        with ExitStack() as stack:
            clients = [stack.enter_context(socket.create_connection(address, 60)) for _ in range(3 * ACCEPTS)]
            await stop_listening(servers)
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(address)
            assert {await asyncio.to_thread(client.recv, 5) for client in clients} == {b"hello"}

    uvloop.run(story())


def descriptors():
    return len([*Path("/proc/self/fd").iterdir()])


async def test_a_start_that_runs_out_of_descriptors_leaves_none_open():
    before, duplicate, left = descriptors(), os.dup, [3]

    def scarce(descriptor):
        left[0] -= 1
        if left[0] < 0:
            raise OSError(errno.EMFILE, "Too many open files")
        return duplicate(descriptor)

    with patch("os.dup", scarce), pytest.raises(OSError, match="Too many"):
        await listen(asyncio.Protocol, "127.0.0.1", 0, None)
    assert descriptors() <= before
