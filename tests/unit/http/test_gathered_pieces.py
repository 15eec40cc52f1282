"""A long body that trickles in is passed on in whole pieces, and nothing of it is lost or kept back."""

import asyncio
from random import Random
from unittest.mock import Mock

import pytest
from aiohttp import StreamReader
from aiohttp.test_utils import make_mocked_request

from meshnode.base.errors import InvalidRequest
from meshnode.http.bounds import HttpBounds
from meshnode.http.request_body import EAGER_BYTES, RequestBody
from meshnode.http.status import Refused
from tests.unit.http.fakes import until, within

NEVER_MS = 3_600_000


class Upload:
    def __init__(self, **bounds):
        self.connection = StreamReader(Mock(), 1 << 20, loop=asyncio.get_running_loop())
        request = make_mocked_request("POST", "/", payload=self.connection, transport=Mock())
        self.body = RequestBody(request, bytes_max=1 << 30, bounds=HttpBounds(**bounds))

    async def send(self, data):
        """Return when a reader has taken it off the connection."""
        self.connection.feed_data(data)
        await until(lambda: self.body.bytes_received == self.connection.total_bytes)

    async def begin(self):
        """The beginning waits for nothing."""
        for data in (b"a", bytes(EAGER_BYTES)):
            self.connection.feed_data(data)
            assert await within(anext(self.body)) == data
        return self

    async def rest(self):
        return [piece async for piece in self.body]


async def test_a_trickle_is_passed_on_in_whole_pieces_and_its_end_at_once():
    upload, data = await Upload(piece_bytes=100_000, gather_ms=NEVER_MS).begin(), Random(1).randbytes(250_000)
    reading = asyncio.ensure_future(upload.rest())
    for start in range(0, len(data), 10_000):
        await upload.send(data[start : start + 10_000])
    upload.connection.feed_eof()
    assert await within(reading) == [data[:100_000], data[100_000:200_000], data[200_000:]]


async def test_what_came_before_a_pause_is_passed_on_and_a_stall_is_still_noticed():
    upload = await Upload(gather_ms=1, idle_ms=1).begin()
    upload.connection.feed_data(b"last")
    assert await within(anext(upload.body)) == b"last"
    with pytest.raises(Refused, match="stalled"):
        await within(anext(upload.body))


@pytest.mark.parametrize("later", [b"", b" later"])
async def test_the_next_leader_gets_what_a_cancelled_read_had_gathered(later):
    upload = await Upload(gather_ms=NEVER_MS).begin()
    reading = asyncio.ensure_future(upload.rest())
    await upload.send(b"gath")
    await upload.send(b"ered")
    reading.cancel()
    await asyncio.wait([reading])
    upload.connection.feed_data(later)
    upload.connection.feed_eof()
    assert await within(upload.rest()) == [b"gathered" + later]


async def test_a_body_that_breaks_off_amid_a_piece_has_no_end():
    upload = await Upload(gather_ms=NEVER_MS).begin()
    reading = asyncio.ensure_future(upload.rest())
    await upload.send(b"half")
    upload.connection.set_exception(ConnectionResetError())
    for attempt in (reading, upload.rest()):
        with pytest.raises(Refused, match="broke off"):
            await within(attempt)


async def test_a_body_that_is_closed_amid_a_piece_has_no_end():
    upload = await Upload(gather_ms=NEVER_MS).begin()
    reading = asyncio.ensure_future(upload.rest())
    await upload.send(b"half")
    upload.body.close()
    upload.connection.feed_eof()
    with pytest.raises(InvalidRequest, match="is over"):
        await within(reading)
