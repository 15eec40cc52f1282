"""Who only asks for references waits for no pack."""

from __future__ import annotations

import gzip

import pytest

from meshnode.config import LimitSettings
from meshnode.http.bounds import HttpBounds
from tests.unit.http.fakes import DEADLINE_S, FETCH, FakeTransport, config, hold, post, serving, wire

LISTING = b"0014command=ls-refs\n0000"
FETCHING = b"0012command=fetch\n0000"


async def status_beside(running: bytes, body: bytes, **headers: str) -> int:
    """The status of a request while another one, which never ends, has the only place of its kind."""
    settings = config(limits=LimitSettings(packs_per_repository=1, queue_wait_ms=1))
    async with (
        serving(FakeTransport(hold), settings, bounds=HttpBounds(ahead_ms=2_000 * DEADLINE_S)) as server,
        wire(server) as first,
        wire(server) as second,
    ):
        await first.send(post(FETCH, len(running), Git_Protocol="version=2"), running)
        assert (await first.head())[0] == 200
        await second.send(post(FETCH, len(body), Git_Protocol="version=2", **headers), body)
        return (await second.head())[0]


@pytest.mark.parametrize(
    ("running", "body", "status"),
    [
        (FETCHING, LISTING, 200),
        (FETCHING, b"0013command=ls-refs0000", 200),
        (LISTING, FETCHING, 200),
        (FETCHING, FETCHING, 429),
        (LISTING, LISTING, 429),
    ],
)
async def test_listings_and_packs_have_places_apart(running: bytes, body: bytes, status: int) -> None:
    assert await status_beside(running, body) == status


async def test_a_compressed_listing_is_known_too() -> None:
    assert await status_beside(FETCHING, gzip.compress(LISTING), Content_Encoding="gzip") == 200
