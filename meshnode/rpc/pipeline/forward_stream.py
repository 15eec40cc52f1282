"""Takes a streaming call to the node that can answer it: the same candidates in the same order as `rpc/pipeline/forward.py`.

    long answers   another candidate is asked only while no message of the answer has been passed on
    led writes     as long answers, by the node that leads the write, with a request key for repetitions
    uploads        another candidate is asked while nothing but the first message has been sent: the node that takes
                   the request says "go on" first (`auth.stream.CONTINUE_KEY`). Or when all has come and is no more than 1 MiB

After that nobody else can be given the same stream, and what went wrong is the caller's to know.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Sequence
from typing import Any, Final, Protocol

from google.protobuf.message import Message

from meshnode.auth.answers import CallFailed
from meshnode.auth.stream import CONTINUE_KEY, SignedStream
from meshnode.base.errors import (
    DeadlineExceeded,
    InvalidRequest,
    MeshError,
    OutcomeUnknown,
    PeerUnavailable,
    ReadOnly,
    ReplicaBehind,
)
from meshnode.base.ids import NodeId, RepositoryName, parse_repository_name
from meshnode.base.iterators import closing
from meshnode.base.quick_dataclass import dataclass
from meshnode.engine.ground.kept_body import KEPT_BYTES_MAX
from meshnode.engine.ground.router import is_read_here_first
from meshnode.engine.positions.positions import UserPositions
from meshnode.ports import Clock, Consistency, Entropy, Membership, Router
from meshnode.rpc.pipeline.call import Answer, Call, first_message, forwarding_metadata
from meshnode.rpc.pipeline.following import Following
from meshnode.rpc.pipeline.forward import (
    Route,
    asked_of,
)
from meshnode.rpc.pipeline.passes import ELSEWHERE_READ, ELSEWHERE_WRITE, Passes, is_worth_elsewhere
from meshnode.telemetry.logs import bind
from meshnode.wire.reads import request_key_of
from meshnode.wire.status import error_from_call, promises_nothing_written

_MESSAGE_BYTES: Final = 512
"""What a message takes in memory beside its content."""

LocalStream = Callable[[Any, Call], AsyncIterator[Answer]]
LocalUpload = Callable[[Any, AsyncIterator[Any], Call], Coroutine[Any, Any, Answer]]


class StreamForwarding(Protocol):
    """What opens a stream to another node: `peer.grpc.GrpcPeers`."""

    async def open_stream(
        self,
        node: NodeId,
        method: str,
        messages: AsyncIterator[bytes] | bytes,
        timeout_ms: int,
        metadata: Sequence[tuple[str, str]] = (),
    ) -> SignedStream:
        """A signed stream; the caller closes it. Raises PeerUnavailable."""
        ...


@dataclass(frozen=True, slots=True)
class Upload:
    """A streamed request."""

    first: Message
    """The first message."""
    header: Any
    """The part of `first` with the repository's name and a `request_key`, which is filled in where it is empty."""
    rest: AsyncIterator[Any]
    """The messages after it."""


class StreamForwarder:
    """Routes streaming calls of one node."""

    def __init__(
        self,
        *,
        own: NodeId,
        router: Router,
        membership: Membership,
        remote: StreamForwarding,
        clock: Clock,
        entropy: Entropy,
        positions: UserPositions | None = None,
    ) -> None:
        self._own = own
        self._router = router
        self._passes = Passes(own, router, membership)
        self._remote = remote
        self._clock = clock
        self._entropy = entropy
        self._following: Final = Following(positions=positions)

    async def answers(self, route: Route, request: Any, call: Call, local: LocalStream) -> AsyncGenerator[Answer, None]:
        """A long answer to one request: from here by `local`, or from another node.

        Raises:
            MeshError: what the last candidate said.
        """
        name = _noted(route, request, call)
        if call.is_forwarded:
            async with closing(local(request, call)) as here:
                async for answer in here:
                    yield answer
            return
        source = self._following.answers(
            name, request, call, lambda consistency: self._answers(name, consistency, request, call, local)
        )
        async with closing(source) as answers:
            async for answer in answers:
                yield answer

    async def _answers(
        self, name: RepositoryName, consistency: Consistency, request: Any, call: Call, local: LocalStream
    ) -> AsyncGenerator[Answer, None]:
        body = request.SerializeToString()
        candidates = [self._own] if is_read_here_first(self._router, name, consistency) else []
        is_hint = bool(candidates)
        while True:
            if not candidates:
                is_hint = False
                candidates = await self._router.read_candidates(name, consistency)
                if not candidates:
                    raise ReplicaBehind("no replica can answer at this consistency level just now", repository=name)
            node, *candidates = candidates
            if node == self._own:
                call.facts.pop("forwarded_to", None)
            source = local(request, call) if node == self._own else self._pass_on(node, body, call, len(candidates) + 1)
            has_begun = False
            try:
                async with closing(source) as parts:
                    async for part in parts:
                        has_begun = True
                        yield part
                return
            except MeshError as error:
                self._passes.note_failure(name, node, error)
                is_last = not candidates and not is_hint
                if has_begun or is_last or not is_worth_elsewhere(error, ELSEWHERE_READ):
                    raise

    async def led(self, route: Route, request: Any, call: Call, local: LocalStream) -> AsyncGenerator[Answer, None]:
        """The long answer to a write that one message asks for, from the node that leads it.

        Raises:
            MeshError: what the last candidate said, or OutcomeUnknown where one may have written.
        """
        name = _noted(route, request, call)
        candidates = [self._own]
        if not call.is_forwarded:
            request.request_key = call.facts["request_key"] = (
                request_key_of(request.request_key) or self._entropy.new_id()
            )
            candidates = await self._router.write_candidates(name)
        if not candidates:
            raise ReadOnly("no node can coordinate a write just now", repository=name)
        body = request.SerializeToString()
        while candidates:
            node, *candidates = candidates
            if node == self._own:
                call.facts.pop("forwarded_to", None)
            source = local(request, call) if node == self._own else self._pass_on(node, body, call, len(candidates) + 1)
            has_begun = False
            try:
                async with closing(source) as parts:
                    async for part in parts:
                        has_begun = True
                        await self._following.note_created(name, call)
                        yield part
                return
            except MeshError as error:
                self._passes.note_failure(name, node, error)
                if node != self._own and not promises_nothing_written(error) and not isinstance(error, OutcomeUnknown):
                    raise OutcomeUnknown(
                        "the node that leads the write went away; repeat it with the same request key",
                        request_key=request.request_key,
                        node=node,
                    ) from error
                if has_begun or not candidates or not is_worth_elsewhere(error, ELSEWHERE_WRITE):
                    raise

    async def upload(self, route: Route, upload: Upload, call: Call, local: LocalUpload) -> Answer:
        """The one answer to a stream of messages.

        Raises:
            MeshError: what the last candidate said, or OutcomeUnknown where one may have written.
        """
        header = upload.header
        name = _noted(route, header, call)
        if call.is_forwarded:
            return await local(upload.first, upload.rest, call)
        if not request_key_of(header.request_key):
            header.request_key = self._entropy.new_id()
        call.facts["request_key"] = header.request_key
        candidates = await self._router.write_candidates(name)
        if not candidates:
            raise ReadOnly("no node can coordinate a write just now", repository=name)
        return await self._following.write(
            name, header, call, lambda: self._send(name, candidates, upload, call, local)
        )

    async def _send(
        self, name: RepositoryName, candidates: Sequence[NodeId], upload: Upload, call: Call, local: LocalUpload
    ) -> Answer:
        request_key, source = upload.header.request_key, _Source(upload)

        async def ask(node: NodeId, _left: int) -> Answer:
            if node == self._own:
                call.facts.pop("forwarded_to", None)
                return await local(upload.first, source.local(), call)
            source.is_sent = False
            try:
                return await self._hand_over(node, source, call)
            except MeshError as error:
                if promises_nothing_written(error) or isinstance(error, OutcomeUnknown):
                    raise
                if not source.is_sent:
                    error.fields["is_untouched"] = True
                    raise
                self._passes.note_failure(name, node, error)
                raise OutcomeUnknown(
                    "the request was sent and its answer was lost; repeat it with the same request key",
                    request_key=request_key,
                    node=node,
                ) from error

        return await self._passes.run(name, candidates, ask, request_key=request_key, may_repeat=source.may_repeat)

    async def _pass_on(self, node: NodeId, body: bytes, call: Call, left: int) -> AsyncGenerator[Answer, None]:
        """The answer of `node`; its first message must come in time for the candidates after it to have their share.

        Raises:
            PeerUnavailable: it did not.
        """
        with asked_of(self._router, node, call) as note_begun:
            stream = await self._open(node, body, call)
            first_ms = (call.deadline_ms - self._clock.monotonic_ms()) // left
            async with stream:
                try:
                    first = await self._first(stream, node, None if left == 1 else first_ms)
                    note_begun()
                    if first is None:
                        return
                    yield first
                    async for message in stream:
                        yield message
                except CallFailed as failed:
                    raise error_from_call(failed, node) from failed

    async def _first(self, stream: SignedStream, node: NodeId, time_ms: int | None) -> bytes | None:
        """The first message of an answer, None where it has none. Raises PeerUnavailable, CallFailed."""
        try:
            async with asyncio.timeout(None if time_ms is None else time_ms / 1_000) as waiting:
                return await anext(stream, None)
        except TimeoutError as error:
            if not waiting.expired():
                raise
            raise PeerUnavailable("node did not begin to answer in time", node=node, time_ms=time_ms) from error

    async def _hand_over(self, node: NodeId, source: _Source, call: Call) -> bytes:
        held = source.remote()
        stream = await self._open(node, held, call)
        async with stream:
            try:
                if CONTINUE_KEY in await stream.started():
                    source.release()
                answers = [message async for message in stream]
            except CallFailed as failed:
                raise error_from_call(failed, node) from failed
        if len(answers) != 1:
            raise PeerUnavailable("node gave a senseless answer", node=node, messages=len(answers))
        return answers[0]

    async def _open(self, node: NodeId, messages: AsyncIterator[bytes] | bytes, call: Call) -> SignedStream:
        left_ms = call.deadline_ms - self._clock.monotonic_ms()
        if left_ms <= 0:
            raise DeadlineExceeded("no time left to ask another node", node=node)
        call.facts["forwarded_to"] = node
        return await self._remote.open_stream(node, call.method.path, messages, left_ms, forwarding_metadata(call))


class _Source:
    """The messages of an upload: the first as often as wanted; the rest when somebody takes the request, and again where it is short."""

    def __init__(self, upload: Upload) -> None:
        self._first = upload.first
        self._rest = upload.rest
        self._released = asyncio.Event()
        self._kept: list[Message] = []
        self._is_spent = False
        self.is_sent = False
        """Whether another node was given more than the first."""

    def may_repeat(self) -> bool:
        """Whether the next one would get all: nothing was taken yet, or all has come and is kept."""
        return not self._is_spent

    def release(self) -> None:
        """Let the rest go."""
        self._released.set()

    async def local(self) -> AsyncIterator[Message]:
        """The rest, for a servicer of this node."""
        if self._kept:
            for message in self._kept:
                yield message
            return
        self._is_spent, size_bytes = True, 0
        async for message in self._rest:
            if size_bytes <= KEPT_BYTES_MAX:
                size_bytes += message.ByteSize() + _MESSAGE_BYTES
                self._kept.append(message)
            if size_bytes > KEPT_BYTES_MAX:
                self._kept.clear()
            yield message
        self._is_spent = size_bytes > KEPT_BYTES_MAX

    async def remote(self) -> AsyncIterator[bytes]:
        """All messages as bytes, for another node; what one node was promised is not sent to the next."""
        released = self._released = asyncio.Event()
        yield self._first.SerializeToString()
        await released.wait()
        self.is_sent = True
        async for message in self.local():
            yield message.SerializeToString()


async def upload_of(requests: AsyncIterator[Any]) -> Upload:
    """A streamed request whose first message is its header. Raises InvalidRequest."""
    first = await first_message(requests)
    if first.WhichOneof("part") != "header":
        raise InvalidRequest("the first message must be the header")
    return Upload(first=first, header=first.header, rest=requests)


def _noted(route: Route, request: Any, call: Call) -> Any:
    name = parse_repository_name(getattr(request, route.name_field))
    call.facts["repository"] = name
    bind(repository=name)
    return name
