"""Serves TransportService: git's own protocol as streams; which replica answers is the Transport port's business.

    header [data ...]  ->  position, data ...

The caller is asked for its body only when the engine first reads it: a request that is refused before that can go
to another node unchanged. A push that says it is small is asked at once.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import replace
from typing import Final

from meshnode.base.errors import InvalidRequest, PeerUnavailable, ReplicaBehind
from meshnode.base.iterators import closing
from meshnode.engine.write.pack_admission import PackAdmission
from meshnode.engine.write.shared_rounds import SMALL_BYTES_MAX
from meshnode.git.protocol.fetch_request import is_listing
from meshnode.ports import Transport, TransportReply, TransportRequest
from meshnode.rpc.cluster.small_packs import SmallPackLeads
from meshnode.rpc.pipeline.call import Answer, Call, first_message
from meshnode.telemetry.access import notes_here
from meshnode.v1 import transport_pb2
from meshnode.wire.reads import position_message
from meshnode.wire.status import promises_nothing_written
from meshnode.wire.transport import CHUNK_BYTES_MAX, request_of, service_of

REPOSITORY_CHARS_MAX: Final = 300
"""How much of a repository's name goes into the log before it is checked."""

Chunks = AsyncIterator[transport_pb2.TransportChunk]


class TransportServicer:
    """mesh.v1.TransportService."""

    def __init__(self, transport: Transport, admission: PackAdmission) -> None:
        """`admission` is the node's one set of places for packs; a forwarded pack has its place where it came in."""
        self._transport = transport
        self._admission = admission
        self._small = SmallPackLeads(transport)

    async def info_refs(
        self, requests: AsyncIterator[transport_pb2.InfoRefsRequest], call: Call
    ) -> AsyncIterator[Answer]:
        """The advertisement that starts a fetch or a push."""
        message = await first_message(requests)
        request = _request(message.header, call)
        reply = await self._transport.info_refs(request, service_of(message.service))
        async with closing(_answers(reply, call)) as answers:
            async for answer in answers:
                yield answer

    async def upload_pack(self, chunks: Chunks, call: Call) -> AsyncIterator[Answer]:
        """One stateless upload-pack request."""
        first = await first_message(chunks)
        request = _request(first.header, call)
        async with self._place(request, is_listing=is_listing(first.data)), closing(_body(first, chunks)) as body:
            reply = await self._transport.upload_pack(request, body)
            async with closing(_answers(reply, call)) as answers:
                async for answer in answers:
                    yield answer

    async def receive_pack(self, chunks: Chunks, call: Call) -> AsyncIterator[Answer]:
        """One push."""
        first = await first_message(chunks)
        request = replace(_request(first.header, call), is_small=first.small)
        async with self._place(request), closing(_body(first, chunks)) as body:
            try:
                reply = await self._transport.receive_pack(request, body)
            except PeerUnavailable as error:
                if request.is_small and promises_nothing_written(error):  # its caller has sent it, and cannot tell
                    raise ReplicaBehind("this node reaches none that can lead the push; ask another node") from error
                raise
            async with closing(_answers(reply, call)) as answers:
                async for answer in answers:
                    yield answer

    async def receive_small_packs(
        self, requests: AsyncIterator[transport_pb2.SmallPacks], call: Call
    ) -> AsyncIterator[Answer]:
        """Pushes that another node hands over together. Each is taken, led and reported on by itself."""
        message = await first_message(requests)
        names = {pack.header.repository for pack in message.packs}
        if len(names) == 1:
            call.facts["repository"] = min(names)[:REPOSITORY_CHARS_MAX]
        call.facts["packs"] = len(message.packs)
        reports = await self._small.reports(message, call)
        if len(names) == 1:
            call.facts["generation"] = max(max(one.made.generation, one.position.generation) for one in reports)
        if message.together and sum(report.ByteSize() for report in reports) <= CHUNK_BYTES_MAX:
            reports[0].following.extend(reports[1:])
            del reports[1:]
        for report in reports:
            yield report

    def _place(self, request: TransportRequest, *, is_listing: bool = False) -> AbstractAsyncContextManager[None]:
        if request.is_forwarded:
            return nullcontext()
        places = self._admission
        if is_listing:
            return places.listing_place(request.name, request.actor)
        return places.small_place(request.actor) if request.is_small else places.place(request.name, request.actor)


def _request(header: transport_pb2.TransportHeader, call: Call) -> TransportRequest:
    request = request_of(header, caller=call.actor, is_from_node=call.is_from_node)
    request = replace(request, subjects=call.subjects)
    call.facts["repository"] = request.name
    call.actor = notes_here().actor = request.actor
    call.is_forwarded = request.is_forwarded
    return request


async def _body(first: transport_pb2.TransportChunk, chunks: Chunks) -> AsyncIterator[bytes]:
    size_bytes = 0

    def counted(data: bytes) -> bytes:
        nonlocal size_bytes
        size_bytes += len(data)
        if first.small and size_bytes > SMALL_BYTES_MAX:
            raise InvalidRequest("the request is longer than a small one may be", bytes_max=SMALL_BYTES_MAX)
        return data

    if first.data:
        yield counted(first.data)
    async for chunk in chunks:
        if chunk.HasField("header"):
            raise InvalidRequest("only the first message has a header")
        yield counted(chunk.data)


async def _answers(reply: TransportReply, call: Call) -> AsyncIterator[Answer]:
    if reply.node != call.node:
        call.facts["forwarded_to"] = reply.node
    async with closing(reply.body) as body:
        yield transport_pb2.TransportResponse(position=position_message(reply.generation, reply.node, reply.repository))
        async for data in body:
            for start in range(0, len(data), CHUNK_BYTES_MAX):
                yield transport_pb2.TransportResponse(data=data[start : start + CHUNK_BYTES_MAX])
        made = reply.outcome.generation
        if made is not None:
            call.facts["generation"] = made
            yield transport_pb2.TransportResponse(position=position_message(made, reply.node, reply.repository))
