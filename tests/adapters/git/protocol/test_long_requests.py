"""A request of very many packets that is there all at once is read in turns of the event loop."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest

from meshnode.git.process.pktline import FLUSH, PACKETS_PER_TURN, Marker, PacketParser, PacketReader, format_packet
from meshnode.git.protocol.fetch_request import CLONE_BYTES_MAX, REQUEST_BYTES_MAX, read_request


@pytest.fixture
async def by_turn(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[list[int]]:
    """How many packets were parsed in each turn of the loop."""
    counts, parse = [0], PacketParser.next

    def counted(parser):
        counts[-1] += 1
        return parse(parser)

    async def mark() -> None:
        while True:
            counts.append(0)
            await asyncio.sleep(0)

    monkeypatch.setattr(PacketParser, "next", counted)
    marking = asyncio.create_task(mark())
    yield counts
    marking.cancel()


def reader_of(*chunks: bytes) -> PacketReader:
    async def at_once() -> AsyncIterator[bytes]:
        for chunk in chunks:
            yield chunk

    return PacketReader(at_once(), bytes_max=REQUEST_BYTES_MAX)


async def test_packets_that_have_all_come_are_read_in_turns(by_turn: list[int]) -> None:
    reader = reader_of(format_packet(b"") * 10_000)
    while await reader.read() is not None:
        continue
    assert sum(by_turn) > 10_000
    assert max(by_turn) <= PACKETS_PER_TURN


@pytest.mark.parametrize(("count", "is_clone"), [(5_000, True), (20_000, False)])
async def test_wants_of_a_fetch_are_read_in_turns_and_all_are_checked(
    by_turn: list[int], count: int, is_clone: bool
) -> None:
    oids = [f"{number:040x}" for number in range(count)]
    body = b"".join(format_packet(f"want {oid}\n".encode()) for oid in oids) + FLUSH
    chunks = [body[at : at + CLONE_BYTES_MAX] for at in range(0, len(body), CLONE_BYTES_MAX)]
    checked: list[str] = []

    async def check(wants: tuple[str, ...]) -> None:
        checked.extend(wants)

    request = await read_request([b"command=fetch", Marker.DELIMITER], reader_of(*chunks), 2)
    assert b"".join([piece async for piece in request.pieces(check)]) == b"0011command=fetch0001" + body
    assert (checked, bool(request.fingerprint)) == (oids, is_clone)
    assert max(by_turn) <= PACKETS_PER_TURN
