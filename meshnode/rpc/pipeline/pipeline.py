"""Runs every call through the same steps, so that no servicer can forget one.

    token -> role -> the only message -> draining, place -> first message parsed -> on record, where it is an administrative action
          -> servicer -> status -> outcome on record -> signed trailer -> log line

Messages are raw bytes here (`rpc/pipeline/call_messages.py`): what was signed is what is checked. Of `rpc/`, `except Exception`
stands only in this module; an unknown exception becomes INTERNAL and its text stays in the log. Every answer to a known
caller is signed, errors too, so a caller can tell this node's refusal from a broken way. A call whose client went away
is cancelled where it waits, and what it started is closed before its place is free again.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from dataclasses import field
from functools import partial
from typing import Any, Final, Protocol, TypeVar

import grpc
from google.protobuf.message import Message

from meshnode.auth.registry import CallerKind
from meshnode.auth.responses import RESPONSE_METADATA, MessageTrace, ResponseSigner, answer_digest
from meshnode.auth.shared_signatures import SharedSignatures
from meshnode.auth.tokens import AUTHORIZATION, UnknownKey, VerifiedRequest, is_nodes_clock_refused
from meshnode.base.errors import (
    DeadlineExceeded,
    InvalidRequest,
    MeshError,
    OutcomeUnknown,
    Unauthenticated,
)
from meshnode.base.ids import NodeId
from meshnode.base.iterators import once
from meshnode.base.quick_dataclass import dataclass
from meshnode.base.waits import caller_waits
from meshnode.config import LimitSettings
from meshnode.ports import Clock, Entropy
from meshnode.rpc.pipeline.admission import Admission, check_role
from meshnode.rpc.pipeline.call import Call, Handler, actor_and_forwarding, peer_of, request_id_of, subjects_of
from meshnode.rpc.pipeline.call_audit import AuditedCall, CallAudit, note_refused
from meshnode.rpc.pipeline.call_messages import CallMessages, ClientGone, Context
from meshnode.rpc.pipeline.first_messages import FirstMessages
from meshnode.rpc.pipeline.key_search import KeySearch
from meshnode.rpc.pipeline.method import CallerRole, Kind, Method
from meshnode.rpc.pipeline.observer import Observer, Served
from meshnode.rpc.pipeline.slices import Slices
from meshnode.rpc.pipeline.spent_tokens import SpentTokens
from meshnode.telemetry.access import RequestNotes, taking_notes
from meshnode.telemetry.logs import bind
from meshnode.wire.status import Status, status_of

T = TypeVar("T")
Unary = Callable[[Any, Context], Awaitable[bytes]]
Streaming = Callable[[Any, Context], Awaitable[None]]

ANSWER_HEADSTART: Final = 0.95
"""Share of the caller's deadline after which this node stops, so that its signed answer still arrives."""

OK: Final = Status(grpc.StatusCode.OK, "")


class Verifier(Protocol):
    """What checks tokens: `auth.tokens.RequestVerifier`."""

    def verify(self, authorization: str, *, method: str, is_replay_refused: bool) -> VerifiedRequest:
        """Check the `authorization` value of a call. Raises Unauthenticated, Overloaded."""
        ...


@dataclass(frozen=True, kw_only=True)
class Pipeline:
    """The steps around every call of one server."""

    own: NodeId
    verifier: Verifier
    keys: KeySearch
    spent: SpentTokens
    signer: ResponseSigner
    admission: Admission
    clock: Clock
    entropy: Entropy
    observer: Observer
    audit: CallAudit
    limits: LimitSettings
    is_open_introspection: bool
    on_node: Callable[[NodeId], None]
    """Hears which node called, whatever it wants."""
    signatures: SharedSignatures = field(default_factory=SharedSignatures)
    slices: Slices = field(default_factory=Slices)
    first_messages: FirstMessages = field(default_factory=FirstMessages)

    def unary(self, method: Method, run: Handler) -> Unary:
        """The handler of a unary method. It reads the request itself, when it knows who calls."""

        async def answer(exchange: _Exchange, request: Message, call: Call) -> bytes:
            return exchange.messages.note_answer(await run(request, call))

        return self._of_one_message(method, answer)

    def answering(self, method: Method, run: Handler) -> Unary:
        """The handler of a method that answers one message with a stream of at least one.

        To gRPC it is a unary one that writes all messages but the last by the way: the last goes out together with the
        status, which a stream's handler cannot do. On the wire there is no difference.
        """

        async def answer(exchange: _Exchange, request: Message, call: Call) -> bytes:
            return await exchange.messages.answer_but_last(run(once(request), call))

        return self._of_one_message(method, answer)

    def _of_one_message(self, method: Method, answer: Callable[[_Exchange, Message, Call], Awaitable[bytes]]) -> Unary:
        """The handler of a method whose request is one message; `answer` gives the last of the answer's."""

        async def serve(_: object, context: Context) -> bytes:
            exchange = _Exchange(self, method, context)
            return await exchange.to_its_end(steps(exchange)) or b""

        async def steps(exchange: _Exchange) -> bytes:
            await exchange.authenticate()
            body = await exchange.only_message()
            await exchange.wait_for_place()
            with self.admission.enter(exchange.caller, method):
                call = exchange.call(body)
                request = await exchange.messages.parse(body)
                await exchange.begin(request)
                return await exchange.in_time(call, answer(exchange, request, call))

        return serve

    def streaming(self, method: Method, run: Handler) -> Streaming:
        """The handler of a method that streams in at least one direction."""

        async def serve(_: object, context: Context) -> None:
            exchange = _Exchange(self, method, context)
            await exchange.to_its_end(steps(exchange))

        async def steps(exchange: _Exchange) -> None:
            await exchange.authenticate()
            await exchange.wait_for_place()
            with self.admission.enter(exchange.caller, method):
                call = exchange.call(b"")
                await exchange.in_time(call, answer(exchange, call))

        async def answer(exchange: _Exchange, call: Call) -> None:
            async with aclosing(exchange.requests()) as requests:
                await exchange.messages.answer(run(requests, call))
                await exchange.messages.drain(requests)

        return serve


class _Exchange:
    """One call on its way through the steps."""

    def __init__(self, pipeline: Pipeline, method: Method, context: Context) -> None:
        self._pipeline = pipeline
        self._method = method
        self._context = context
        self.messages = CallMessages(method, context)
        self._metadata: dict[str, str | bytes] = {}
        for key, value in context.invocation_metadata() or ():
            self._metadata.setdefault(key, value)
        self._verified: VerifiedRequest | None = None
        self._call: Call | None = None
        self._action: AuditedCall | None = None
        self._asked: Message | None = None
        self._notes = RequestNotes()
        self._peer = peer_of(context.peer())
        self._request_id = request_id_of(self._metadata, "") or pipeline.entropy.new_id()
        self._started_ms = pipeline.clock.monotonic_ms()
        self._deadline_ms = self._started_ms + self._time_ms()
        self._is_on_record = False

    @property
    def caller(self) -> Any:
        """Who calls; None for introspection and joins without a token."""
        return None if self._verified is None else self._verified.caller

    @property
    def _may_wait(self) -> bool:
        """Whether it may wait for a slice of the loop: not so what holds the cluster together."""
        return self._method.role is not CallerRole.NODE and not self._method.is_introspection

    @property
    def _caller_name(self) -> str:
        return "" if self._verified is None else self._verified.caller.issuer

    @property
    def _is_open(self) -> bool:
        """Whether a token that does not fit is as good as none.

        So it is where introspection is open: a client that sends one token with everything, such as grpcurl, asks reflection with the
        token of the method it is about to call. A method that is open to whoever can prove an invitation is no different.
        """
        return self._method.is_open or (self._method.is_introspection and self._pipeline.is_open_introspection)

    async def authenticate(self) -> None:
        """Check token and role. Raises Unauthenticated, Forbidden, Overloaded, CatalogUnavailable.

        A key that is not known may be one that was listed a moment ago: then the list is read once more.
        """
        try:
            self._verify()
        except UnknownKey:
            if not await self._pipeline.keys.look():
                raise
            self._verify()
        if self.caller is not None and self.caller.kind is CallerKind.NODE:
            self._pipeline.on_node(NodeId(self.caller.name))
        check_role(self.caller, self._method)
        verified = self._verified
        if self._method.is_replay_refused and verified is not None and verified.is_good_elsewhere(self._pipeline.own):
            await self._pipeline.spent.spend(verified.caller.issuer, verified.jti)

    def _verify(self) -> None:
        authorization = self._metadata.get(AUTHORIZATION, "")
        try:
            if authorization or not self._is_open:
                self._verified = self._pipeline.verifier.verify(
                    authorization if isinstance(authorization, str) else "",
                    method=self._method.path,
                    is_replay_refused=self._method.is_replay_refused,
                )
        except Unauthenticated as error:
            # A node has no use for an answer that is not signed, and learns by the refusal that its clock is off.
            if not self._is_open or is_nodes_clock_refused(str(authorization), error):
                raise

    async def only_message(self) -> bytes:
        """The request, checked against the token. Raises Unauthenticated, InvalidRequest, and as `FirstMessages.take`."""
        body = await self._pipeline.first_messages.take(self.caller, self.messages.read)
        if body is None:
            raise InvalidRequest("request has no message", method=self._method.path)
        try:
            self.messages.note_request(body, self._verified)
        except Unauthenticated:
            self._verified = None
            if not self._is_open:
                raise
        return body

    async def wait_for_place(self) -> None:
        """Wait, where the call has no place yet and may."""
        if self._pipeline.admission.should_wait(self.caller, self._method, self.messages.bytes_in):
            await self._pipeline.admission.wait(self.caller, self._time_ms())

    def call(self, body: bytes) -> Call:
        """What the servicer is told."""
        actor, is_forwarded = actor_and_forwarding(self.caller, self._metadata)
        self._notes.actor = actor
        self._call = Call(
            node=self._pipeline.own,
            method=self._method,
            caller=self.caller,
            actor=actor,
            request_id=self._request_id,
            is_forwarded=is_forwarded,
            deadline_ms=self._deadline_ms,
            want_rest=self.messages.want_rest,
            body=body,
            subjects=subjects_of(self.caller, self._metadata),
        )
        return self._call

    async def begin(self, request: Message) -> None:
        """Take note of what is asked for, on record where it is an administrative action.

        Raises:
            CatalogUnavailable: it cannot be put on record, so it must not begin.
        """
        self._asked = request
        if self._verified is not None and self._call is not None:
            self._action = await self._pipeline.audit.begin(
                request, self._call, key_id=self._verified.key_id, peer=self._peer
            )

    def requests(self) -> AsyncGenerator[Message, None]:
        """The messages of the request; the first is checked against the token."""
        return self.messages.requests(self._verified, self.begin)

    async def in_time(self, call: Call, work: Awaitable[T]) -> T:
        """Do `work`, which is stopped when the call's time is over."""
        left_ms = max(0, call.deadline_ms - self._pipeline.clock.monotonic_ms())
        try:
            async with asyncio.timeout(left_ms / 1000) as timeout:
                if self._method.kind is Kind.ACCESSOR:
                    slices = self._pipeline.slices
                    return await (slices.run(call.actor, self._method.path, work) if self._may_wait else work)
                with caller_waits(left_ms / 1000):
                    return await work
        except TimeoutError as error:
            if not timeout.expired():
                raise
            if self._method.kind is Kind.ACCESSOR:
                raise DeadlineExceeded("request took too long", time_ms=left_ms) from error
            # The servicer was stopped somewhere: whether before or after its commit point is not known here.
            raise OutcomeUnknown("request took too long; its outcome is not known", time_ms=left_ms) from error

    async def to_its_end(self, work: Awaitable[T]) -> T | None:
        """Do `work`; turn however it ends into a status, sign that, and take note."""
        result = None
        bind(request_id=self._request_id)
        status = Status(grpc.StatusCode.CANCELLED, "client went away")
        try:
            try:
                with taking_notes() as self._notes:
                    result = await work
                status = OK
            except ClientGone:
                pass  # as `status` says
            except MeshError as error:
                status = status_of(error)
                if status.code is grpc.StatusCode.INTERNAL:
                    self._pipeline.observer.note_defect(self._method, self._request_id, error)
            except Exception as error:  # noqa: BLE001 - the one place; see the module's rule
                status = status_of(error)
                self._pipeline.observer.note_defect(self._method, self._request_id, error)
            await self._end_act(status)
            await self._close(status)
        finally:
            try:
                await self._end_act(status)
            finally:
                self._note(status)
        return result

    async def _end_act(self, status: Status) -> None:
        """Say how an administrative action ended; once, whichever way the call ends."""
        action, self._action = self._action, None
        if action is not None:
            self._is_on_record = True
            await action.end(status)

    async def _close(self, status: Status) -> None:
        if status is not OK and not self._method.is_streaming:
            self.messages.response = MessageTrace()
        trailing = list(status.trailing)
        if self._verified is not None:
            shared = await self._share(self._verified) if status is OK else None
            trailing.append((RESPONSE_METADATA, shared or await self._vouch(self._verified, status)))
        if status is OK:
            self._context.set_trailing_metadata(tuple(trailing))
        else:
            if not self.messages.was_read:
                await self._pipeline.first_messages.drop(self.caller, self.messages.read)
            try:
                await self._context.abort(status.code, status.detail, tuple(trailing))
            except grpc.aio.AbortError as error:
                # gRPC keeps it in a cycle, with the frames that it passes, and those have the request.
                asyncio.get_running_loop().call_soon(error.with_traceback, None)
                raise

    async def _share(self, verified: VerifiedRequest) -> str | None:
        """One token for this OK and others; None where it is to have its own. What nodes alone ask comes in batches already."""
        pipeline, method = self._pipeline, self._method
        if not verified.may_share or method.kind is not Kind.MUTATOR or method.role is CallerRole.NODE:
            return None
        answer = answer_digest(verified.jti, self.messages.request, self.messages.response)
        shared = await pipeline.signatures.token(verified.caller.issuer, answer, pipeline.signer.shared_token)
        return None if shared is None else shared[0]

    async def _vouch(self, verified: VerifiedRequest, status: Status) -> str:
        """One round may end hundreds of calls, and an RSA signature takes a millisecond or two."""
        if verified.session is not None and status is OK:
            return verified.session.seal_answer(verified.jti, self.messages.response)
        if not self._may_wait:
            return self._sign(verified, status)
        return await self._pipeline.slices.do(verified.caller.issuer, partial(self._sign, verified, status))

    def _sign(self, verified: VerifiedRequest, status: Status) -> str:
        request, response = self.messages.request, self.messages.response
        return self._pipeline.signer.response_token(
            audience=verified.caller.issuer,
            in_reply_to=verified.jti,
            status=status.code.name,
            first=response.first,
            last=response.last,
            count=response.count,
            request_last=request.last,
            request_last_digest=request.known_last_digest,
            request_count=request.count,
            detail=status.detail,
            trailing=status.trailing,
            half=verified.half,
        )

    def _time_ms(self) -> int:
        remaining = self._context.time_remaining()
        limits = self._pipeline.limits
        limit = 0 if self._method.is_streaming else limits.unary_ms_max
        if self._method.may_be_long:
            limit = max(limit, limits.fetch_ms_max, limits.push_ms_max)
        return limit if remaining is None else min(limit, int(remaining * 1000 * ANSWER_HEADSTART))

    def _note(self, status: Status) -> None:
        call = self._call
        is_forwarded = call is not None and call.is_forwarded
        if self._method.is_audited and not self._is_on_record and not is_forwarded:
            note_refused(self._method, status, who=self._caller_name, peer=self._peer)
        # From the loop's next turn: the answer goes out when the handler returns, and need not wait for its line.
        asyncio.get_running_loop().call_soon(
            self._pipeline.observer.note,
            Served(
                method=self._method,
                code=status.code.name,
                detail=status.detail,
                duration_ms=self._pipeline.clock.monotonic_ms() - self._started_ms,
                notes=self._notes,
                caller=self._caller_name,
                actor=self._caller_name if call is None else call.actor,
                peer=self._peer,
                request_id=self._request_id,
                is_forwarded=is_forwarded,
                bytes_in=self.messages.bytes_in,
                bytes_out=self.messages.bytes_out,
                is_aborted=status is not OK and self.messages.response.count > 0,
                request=self._asked,
                answer=self.messages.first_answer,
                facts={} if call is None else call.facts,
            ),
        )
