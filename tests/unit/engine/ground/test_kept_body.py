"""What is kept of a request's body, and when another reader may have it."""

from __future__ import annotations

import asyncio

import pytest

from meshnode.base.errors import InvalidRequest
from meshnode.engine.ground.kept_body import KEPT_BYTES_MAX, LONG_BYTES_MAX, ROOM_BYTES, BodyRoom, KeptBody
from meshnode.ports import ResumableBody

PIECE = bytes(512 << 10)


class Client(ResumableBody):
    """Sends what is put into its queue: None ends the body, an error breaks it off."""

    def __init__(self, size_bytes=0):
        self.queue = asyncio.Queue()
        self.is_asked = asyncio.Event()
        for _ in range(size_bytes // len(PIECE)):
            self.queue.put_nowait(PIECE)

    def __aiter__(self):
        return self

    async def __anext__(self):
        if self.queue.empty():
            self.is_asked.set()
        piece = await self.queue.get()
        if piece is None:
            raise StopAsyncIteration
        if isinstance(piece, Exception):
            raise piece
        return piece


async def joined(pieces):
    return b"".join([piece async for piece in pieces])


async def read_and_leave(kept, client):
    reader = asyncio.create_task(joined(kept.going_on()))
    await client.is_asked.wait()
    reader.cancel()
    await asyncio.wait({reader})


async def kept_of(size_bytes, room):
    client = Client(size_bytes)
    kept = KeptBody(client, room)
    await read_and_leave(kept, client)
    return kept


@pytest.mark.parametrize("has_reported", [False, True])
async def test_the_next_reader_gets_what_came_and_what_comes(has_reported):
    client = Client(2 * KEPT_BYTES_MAX)
    kept = KeptBody(client, BodyRoom())
    await read_and_leave(kept, client)
    if has_reported:
        kept.end()
    assert await kept.take_back()
    client.queue.put_nowait(b"the rest")
    client.queue.put_nowait(None)
    assert await joined(kept.going_on()) == bytes(2 * KEPT_BYTES_MAX) + b"the rest"


async def test_a_generator_that_was_broken_off_is_not_taken_for_a_whole_body():
    client = Client(2 * KEPT_BYTES_MAX)
    kept = KeptBody((piece async for piece in client), BodyRoom())
    await read_and_leave(kept, client)
    assert not await kept.take_back()
    kept.end()
    assert not await kept.take_back()


async def test_nor_is_a_body_whose_client_has_left():
    client = Client(2 * KEPT_BYTES_MAX)
    client.queue.put_nowait(InvalidRequest("gone"))
    kept = KeptBody(client, BodyRoom())
    with pytest.raises(InvalidRequest):
        await joined(kept)
    assert not await kept.take_back()


async def test_of_a_body_that_is_too_long_only_the_beginning_stays():
    assert await (await kept_of(LONG_BYTES_MAX, BodyRoom())).take_back()
    kept = await kept_of(LONG_BYTES_MAX + len(PIECE), BodyRoom())
    assert not await kept.take_back()
    assert len(await joined(kept.again())) == KEPT_BYTES_MAX + len(PIECE)


async def test_long_bodies_share_their_room_and_short_ones_need_none():
    room = BodyRoom()
    there = [await kept_of(LONG_BYTES_MAX, room) for _ in range(ROOM_BYTES // LONG_BYTES_MAX)]
    assert not (await kept_of(2 * KEPT_BYTES_MAX, room)).is_kept
    assert (await kept_of(KEPT_BYTES_MAX, room)).is_kept
    assert all(one.is_kept for one in there)
    there[0].let_go()
    assert (await kept_of(LONG_BYTES_MAX, room)).is_kept
