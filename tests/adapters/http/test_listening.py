"""Connections that came together are accepted together, and wait while there is no room; on the loop that nodes run."""

from __future__ import annotations

import asyncio
import errno
import socket
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from meshnode.http.listening import ACCEPTS, Listener
from tests.unit.http.fakes import on_uvloop, until

NO_FILES = OSError(errno.EMFILE, "Too many open files")


@asynccontextmanager
async def awaited_by(clients, make_room=lambda: True):
    accepted = []
    with ExitStack() as stack:
        listener = Listener(make_room, lambda one: accepted.append(stack.enter_context(one)))
        address = "127.0.0.1", await listener.listen("127.0.0.1", 0, unread_ms=60_000)
        stack.callback(listener.stop)
        for _ in range(clients):
            stack.enter_context(socket.create_connection(address, 60))
        yield listener, address, accepted


@on_uvloop
async def test_connections_that_wait_are_accepted_in_one_turn():
    async with awaited_by(2 * ACCEPTS) as (_, _, accepted), asyncio.timeout(60):
        counts = {0}
        while len(accepted) < 2 * ACCEPTS:
            await asyncio.sleep(0)
            counts.add(len(accepted))
    assert counts == {0, ACCEPTS, 2 * ACCEPTS}


@on_uvloop
async def test_connections_that_wait_are_accepted_before_the_listening_stops_and_none_after():
    async with awaited_by(3 * ACCEPTS) as (listener, address, accepted):
        listener.stop()
        assert len(accepted) == 3 * ACCEPTS
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(address)


@on_uvloop
async def test_room_is_asked_for_until_there_is_some_and_only_for_one_that_waits():
    make_room = Mock(side_effect=[False, False, True])
    async with awaited_by(1, make_room) as (_, _, accepted):
        await until(lambda: accepted)
    assert make_room.call_count == 3


@on_uvloop
async def test_a_connection_waits_while_there_is_no_descriptor():
    async with awaited_by(1) as (_, _, accepted):
        with patch("socket.socket.accept", side_effect=NO_FILES) as accept:
            await until(lambda: accept.call_count > 1)
        await until(lambda: accepted)


def descriptors():
    return len([*Path("/proc/self/fd").iterdir()])


@pytest.mark.parametrize("step", ["os.dup", "socket.socket.listen"])
async def test_a_start_that_fails_leaves_nothing_open(step):
    before = descriptors()
    with patch(step, side_effect=NO_FILES), pytest.raises(OSError, match="Too many"):
        await Listener(Mock(), Mock()).listen("127.0.0.1", 0, unread_ms=1)
    assert descriptors() <= before
