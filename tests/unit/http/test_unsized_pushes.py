"""Pushes that do not say their length, as those of libgit2: small ones are found out, and the others lose nothing by that."""

from __future__ import annotations

import gzip
import os
from collections.abc import AsyncIterator

import pytest

from meshnode.config import LimitSettings
from meshnode.engine.write.shared_rounds import SMALL_BYTES_MAX
from meshnode.http.bounds import HttpBounds
from tests.unit.http.fakes import (
    DEADLINE_S,
    FETCH,
    LAST_CHUNK,
    PUSH,
    FakeTransport,
    ask,
    chunk,
    config,
    post,
    serving,
    wire,
)

PATIENT = HttpBounds(ahead_ms=2_000 * DEADLINE_S)


@pytest.mark.parametrize("is_compressed", [False, True])
@pytest.mark.parametrize("size", [0, 10, SMALL_BYTES_MAX, SMALL_BYTES_MAX + 1, 2_000_000])
async def test_a_push_is_small_by_what_comes_and_arrives_whole(size: int, *, is_compressed: bool) -> None:
    transport, data = FakeTransport(), os.urandom(size)
    sent, headers = (gzip.compress(data), {"Content_Encoding": "gzip"}) if is_compressed else (data, {})
    chunks = [chunk(sent[start : start + 5_000]) for start in range(0, len(sent), 5_000)]
    async with serving(transport, bounds=PATIENT) as server:
        assert (await ask(server, post(PUSH, **headers), *chunks, LAST_CHUNK)).body == data
    ((_, request),) = transport.requests
    assert (request.is_small, request.is_long) == (size <= SMALL_BYTES_MAX, size > SMALL_BYTES_MAX)


async def test_only_a_long_one_needs_the_place_of_a_pack() -> None:
    settings = config(limits=LimitSettings(packs_per_repository=1, queue_wait_ms=1))
    async with serving(FakeTransport(), settings, bounds=PATIENT) as server, wire(server) as fetch:
        await fetch.send(post(FETCH), chunk(b"0000"))
        await fetch.head()
        small = await ask(server, post(PUSH), chunk(b"0000"), LAST_CHUNK)
        long = await ask(server, post(PUSH), chunk(bytes(SMALL_BYTES_MAX + 1)), LAST_CHUNK)
    assert (small.status, long.status) == (200, 429)


async def test_one_that_takes_its_time_goes_on_as_a_long_one() -> None:
    transport = FakeTransport()
    async with serving(transport, bounds=HttpBounds(ahead_ms=20)) as server, wire(server) as connection:
        await connection.send(post(PUSH), chunk(b"one"))
        await connection.head()
        assert await connection.chunk() == b"one"
        await connection.send(chunk(b"two"), LAST_CHUNK)
        assert await connection.chunk() == b"two"
    assert not transport.requests[0][1].is_small


async def test_the_reader_gets_what_came_before_a_failure_and_then_the_failure() -> None:
    seen: list[bytes] = []

    async def swallow(body: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        async for piece in body:
            seen.append(piece)  # noqa: PERF401 - it ends with an error
        yield b"done"

    transport = FakeTransport(swallow)
    async with serving(transport, bounds=PATIENT) as server:
        reply = await ask(server, post(PUSH, Content_Encoding="gzip"), chunk(gzip.compress(b"half")[:-1]), LAST_CHUNK)
    assert (reply.status, seen) == (400, [b"half"])
    assert not transport.requests[0][1].is_small


async def test_a_client_that_waits_to_be_asked_is_refused_without_its_body() -> None:
    settings = config(limits=LimitSettings(packs_per_repository=1, queue_wait_ms=1))
    async with (
        serving(FakeTransport(), settings, bounds=PATIENT) as server,
        wire(server) as fetch,
        wire(server) as push,
    ):
        await fetch.send(post(FETCH), chunk(b"0000"))
        await fetch.head()
        await push.send(post(PUSH, Expect="100-continue"))
        assert (await push.head())[0] == 429
