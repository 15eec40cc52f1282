"""What needs no place of a pack: a push that says it is small, and a listing of references."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from meshnode.auth.channel import CallFailed
from meshnode.engine.write.shared_rounds import SMALL_BYTES_MAX
from meshnode.v1 import transport_pb2 as pb
from tests.unit.rpc.harness import Site

HEADER = pb.TransportHeader(repository="project/repo")


async def push(site: Site, *chunks: pb.TransportChunk) -> None:
    async def messages() -> AsyncIterator[bytes]:
        for chunk in chunks:
            yield chunk.SerializeToString()

    async with site.calling("writer") as caller:
        await caller.stream("/mesh.v1.TransportService/ReceivePack", messages())


@pytest.mark.parametrize("is_small", [True, False])
async def test_a_push_that_says_it_is_small_takes_no_place_of_a_pack(*, is_small: bool) -> None:
    site, repositories = Site(), []
    receive = site.transport.receive_pack

    async def looking(request, body):
        repositories.append(site.packs.repositories)
        return await receive(request, body)

    site.transport.receive_pack = looking
    await push(site, pb.TransportChunk(header=HEADER, small=is_small), pb.TransportChunk(data=bytes(SMALL_BYTES_MAX)))
    assert site.transport.received == [bytes(SMALL_BYTES_MAX)]
    assert (site.transport.requests[0].is_small, repositories) == (is_small, [0 if is_small else 1])


@pytest.mark.parametrize("sizes", [(SMALL_BYTES_MAX + 1, 0), (SMALL_BYTES_MAX, 1)])
async def test_one_that_turns_out_longer_is_refused(sizes: tuple[int, int]) -> None:
    first, second = map(bytes, sizes)
    with pytest.raises(CallFailed, match="longer than a small one"):
        await push(Site(), pb.TransportChunk(header=HEADER, data=first, small=True), pb.TransportChunk(data=second))


@pytest.mark.parametrize(("data", "packs"), [(b"0014command=ls-refs\n0000", 0), (b"0012command=fetch\n0000", 1)])
async def test_a_listing_of_references_takes_no_place_of_a_pack(data: bytes, packs: int) -> None:
    site, places = Site(), []
    upload = site.transport.upload_pack

    async def looking(request, body):
        places.append((site.packs.running, site.packs.repositories))
        return await upload(request, body)

    async def messages() -> AsyncIterator[bytes]:
        yield pb.TransportChunk(header=HEADER, data=data).SerializeToString()

    site.transport.upload_pack = looking
    async with site.calling("writer") as caller:
        await caller.stream("/mesh.v1.TransportService/UploadPack", messages())
    assert places == [(1, packs)]
