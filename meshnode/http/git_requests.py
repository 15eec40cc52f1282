"""Serves git's smart HTTP over the Transport port: the three requests of gitprotocol-http(5).

    target and headers -> caller -> place in the queue -> Transport -> first chunk -> 200, and the rest as it comes

The order is the rule: what can be refused is refused before the body is asked for, and the status is sent only
when the first chunk of the answer is there, so an error at the start of the work is still a status with a line of
text. After that an error can only break the connection off. However a request ends, the answer's body is closed,
and with it everything that works behind it.

The beginning of a push that does not say its length is read first: libgit2 never says it, and small pushes have places of their own.
So have listings of references, which only their body tells from fetches.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping
from types import TracebackType
from typing import Final

from aiohttp import web

from meshnode.base.errors import DeadlineExceeded, MeshError, OutcomeUnknown, Overloaded
from meshnode.base.fairness import Headcount
from meshnode.base.ids import NodeId
from meshnode.base.iterators import close
from meshnode.base.quick_dataclass import replace
from meshnode.config import Config
from meshnode.engine.ground.queued_semaphore import RETRY_AFTER_MS
from meshnode.engine.write.pack_admission import NODE_LIMIT, REPOSITORY_LIMIT, PackAdmission
from meshnode.engine.write.shared_rounds import SMALL_BYTES_MAX
from meshnode.git.protocol.fetch_request import is_listing
from meshnode.http.access_log import CLIENT_GONE, SERVER_LABEL, AccessLine
from meshnode.http.bounds import HttpBounds
from meshnode.http.connections import connection_of
from meshnode.http.identity import REALM, Gate, is_from_elsewhere
from meshnode.http.reply import ReplyWriter
from meshnode.http.request_body import RequestBody
from meshnode.http.status import Refused, answer_of
from meshnode.http.target import Step, Target, parse_consistency, parse_protocol_version, parse_target
from meshnode.ports import GitService, Transport, TransportReply, TransportRequest
from meshnode.telemetry.access import AccessLog, notes_here, taking_notes
from meshnode.telemetry.logs import bound, logger
from meshnode.telemetry.metrics import Metrics

_LOG: Final = logger("meshnode.http")

GENERATION_HEADER: Final = "Mesh-Generation"
NODE_HEADER: Final = "Mesh-Node"
CONSISTENCY_HEADER: Final = "Mesh-Consistency"


class GitRequests:
    """Answers requests of git's protocol."""

    def __init__(
        self,
        transport: Transport,
        gate: Gate,
        admission: PackAdmission,
        metrics: Metrics,
        *,
        access: AccessLog,
        config: Config,
        own: NodeId,
        bounds: HttpBounds,
    ) -> None:
        self._transport = transport
        self._gate = gate
        self._admission = admission
        self._metrics = metrics
        self._access = access
        self._config = config
        self._own = own
        self._bounds = bounds
        self._served = Headcount()

    async def handle(self, request: web.BaseRequest, writer: ReplyWriter) -> web.StreamResponse:
        """Answer one request and write its line to the log; whatever happens, nothing is left running."""
        request_id = os.urandom(16).hex()
        line = AccessLine(peer=request.remote or "", own=self._own, served_by=self._own, request_id=request_id)
        exchange = _Exchange(request, writer, line)
        with (
            bound(request_id=request_id),
            taking_notes() as notes,
            self._metrics.request_in_flight(SERVER_LABEL),
        ):
            try:
                await self._serve(exchange)
                line.status = 200
            except Exception as error:  # noqa: BLE001 - this is the interceptor: every error becomes an answer
                await self._fail(exchange, error)
            except asyncio.CancelledError as error:
                line.cause = line.cause or error
                writer.abort()
                raise
            finally:
                exchange.close()
                line.write(self._access, notes)
        return writer.response

    async def _serve(self, exchange: _Exchange) -> None:
        request, line = exchange.request, exchange.line
        target = line.target = parse_target(request.method, request.raw_path)
        line.version = parse_protocol_version(request.headers.getall("Git-Protocol", ()), target.service)
        consistency = line.consistency = parse_consistency(request.headers.get(CONSISTENCY_HEADER))
        authorization = request.headers.get("Authorization")
        line.has_token = authorization is not None
        visitor = await self._gate.admit(
            authorization, target.name, target.service, is_from_elsewhere=is_from_elsewhere(request)
        )
        connection_of(request).begin_work()
        line.actor = notes_here().actor = visitor.name
        wanted = TransportRequest(
            name=target.name,
            actor=line.actor,
            version=line.version,
            consistency=consistency,
            may_create=target.service is GitService.RECEIVE_PACK and self._config.push.is_create_on_push,
            subjects=visitor.subjects,
        )
        if not self._served.enter(wanted.actor, self._bounds.requests_max):
            await asyncio.sleep(self._bounds.refusal_ms / 1_000)
            raise Overloaded("too many requests at once", limit=NODE_LIMIT, retry_after_ms=RETRY_AFTER_MS)
        try:
            if target.step is Step.ADVERTISE:
                async with _Within(self._config.limits.fetch_ms_max):
                    reply = await self._transport.info_refs(wanted, target.service)
                    await _stream(exchange, reply, target, prefix=_service_header(target.service, line.version))
            else:
                await self._exchange(exchange, target, wanted)
            await exchange.writer.finish()
        finally:
            self._served.leave(wanted.actor)

    async def _exchange(self, exchange: _Exchange, target: Target, wanted: TransportRequest) -> None:
        _check_content_type(exchange.request, target.service)
        is_push = target.service is GitService.RECEIVE_PACK
        limits, push = self._config.limits, self._config.push
        body = exchange.body = RequestBody(
            exchange.request,
            bytes_max=push.pack_bytes_max + push.commands_max * self._bounds.command_bytes_max
            if is_push
            else self._bounds.fetch_request_bytes_max,
            bounds=self._bounds,
        )
        limit = _Within(limits.push_ms_max, is_write=True) if is_push else _Within(limits.fetch_ms_max)
        size = exchange.request.content_length
        is_small = is_push and (
            await body.turns_out_short(SMALL_BYTES_MAX) if size is None else size <= SMALL_BYTES_MAX
        )
        is_long = is_push and size is None and not is_small
        places, actor = self._admission, wanted.actor
        if is_small:
            place = places.small_place(actor)
        elif not is_push and wanted.version == 2 and await _turns_out_listing(body, size):
            place = places.listing_place(target.name, actor)
        else:
            place = places.place(target.name, actor)
        async with place, limit:
            serve = self._transport.receive_pack if is_push else self._transport.upload_pack
            with self._metrics.pack_in_flight(target.service.value.removeprefix("git-")):
                reply = await serve(replace(wanted, is_small=is_small, is_long=is_long), body)
                await _stream(exchange, reply, target)

    async def _fail(self, exchange: _Exchange, error: Exception) -> None:
        """Answer an error, or break off an answer that has begun."""
        writer, line = exchange.writer, exchange.line
        if exchange.body is not None and exchange.body.failure is not None:
            error = exchange.body.failure
        answer = answer_of(error, realm=REALM)
        line.cause = error
        if isinstance(error, Overloaded):
            self._metrics.count_refused(_limit_of(error))
        if answer.is_defect and not (writer.is_client_gone and isinstance(error, ConnectionError)):
            _LOG.exception("git_request_failed", error, facts=error.fields if isinstance(error, MeshError) else {})
        if writer.is_client_gone:
            return
        if writer.is_started:
            line.status = 200
            writer.abort()
            return
        try:
            await writer.send_whole(answer)
            line.status = answer.status
        except (ConnectionError, DeadlineExceeded):
            writer.abort()
            line.status = CLIENT_GONE


async def _turns_out_listing(body: RequestBody, size: int | None) -> bool:
    return (size or 0) <= SMALL_BYTES_MAX and await body.turns_out_short(SMALL_BYTES_MAX) and is_listing(body.ahead)


class _Exchange:
    """What belongs to one request while it is served."""

    def __init__(self, request: web.BaseRequest, writer: ReplyWriter, line: AccessLine) -> None:
        self.request = request
        self.writer = writer
        self.line = line
        self.body: RequestBody | None = None

    def close(self) -> None:
        """Note the totals; a body that somebody still holds gives nothing more."""
        if self.body is not None:
            self.line.bytes_in = self.body.bytes_received
            self.body.close()
        self.line.bytes_out = self.writer.bytes_out
        self.line.is_aborted = self.writer.is_aborted


async def _stream(exchange: _Exchange, reply: TransportReply, target: Target, *, prefix: bytes = b"") -> None:
    """Send an answer chunk by chunk; its body is closed in any case."""
    writer, line = exchange.writer, exchange.line
    chunks = reply.body
    try:
        first = await anext(chunks, b"")
        is_report = reply.outcome.is_over
        if is_report:
            first += b"".join([chunk async for chunk in chunks])
        if exchange.body is not None:
            exchange.body.forgo_continue()
        await writer.start(_headers(reply, target), prefix + first, is_all=is_report)
        async for chunk in chunks:
            await writer.write(chunk)
    finally:
        line.generation, line.served_by = reply.generation_seen, reply.served_by
        line.consistency = reply.asked or line.consistency
        await close(chunks)


def _limit_of(error: Overloaded) -> str:
    """Which limit was reached; a label, so only values known here."""
    limit = error.fields.get("limit")
    return limit if limit in {NODE_LIMIT, REPOSITORY_LIMIT} else "transport"


def _headers(reply: TransportReply, target: Target) -> Mapping[str, str]:
    kind = "advertisement" if target.step is Step.ADVERTISE else "result"
    return {
        "Content-Type": f"application/x-{target.service.value}-{kind}",
        GENERATION_HEADER: str(reply.generation_seen),
        NODE_HEADER: reply.served_by,
        "X-Accel-Buffering": "no",  # a proxy that buffers stops reading for minutes, as a client does that is gone
    }


def _service_header(service: GitService, version: int) -> bytes:
    """The pkt-lines in front of an advertisement of version 0 or 1; version 2 has none (http-backend.c)."""
    if version == 2:
        return b""
    text = f"# service={service.value}\n".encode()
    return f"{len(text) + 4:04x}".encode() + text + b"0000"


def _check_content_type(request: web.BaseRequest, service: GitService) -> None:
    expected = f"application/x-{service.value}-request"
    if request.headers.get("Content-Type", "").strip().lower() != expected:
        raise Refused(415, f"content-type must be {expected}")


class _Within:
    """Stop work that takes longer than `limit_ms`.

    Raises:
        DeadlineExceeded: a read took too long.
        OutcomeUnknown: a write did; it may have passed its commit point just before.
    """

    def __init__(self, limit_ms: int, *, is_write: bool = False) -> None:
        self._limit_ms = limit_ms
        self._is_write = is_write

    async def __aenter__(self) -> None:
        self._deadline = await asyncio.timeout(self._limit_ms / 1_000).__aenter__()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            await self._deadline.__aexit__(kind, error, trace)
        except TimeoutError as late:
            if self._is_write:
                raise OutcomeUnknown(
                    "the push took too long; fetch to see whether it took effect", limit_ms=self._limit_ms
                ) from late
            raise DeadlineExceeded("the request took too long", limit_ms=self._limit_ms) from late
