"""Calls a cluster: any node, again where that is safe, never an older answer than one seen before.

    read    every node in turn, twice, with a pause between; long answers only until their first message
    write   the same, under one request key: a repetition of a write that took effect is answered as done
    upload  the same where the messages are a list; of an iterator, until a node has asked for more than the first one

What the last node said is raised in the end; where a write was sent and nobody said what became of it, that is
OutcomeUnknown, never a plain failure. So a write that surely took no effect is not sent again when little of its time is left.
"""

from __future__ import annotations

import asyncio
import random
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import aclosing, suppress
from functools import partial
from typing import Any, Final, TypeVar

from google.protobuf.message import DecodeError, Message

from meshnode.auth.channel import CallFailed, SignedChannel
from meshnode.auth.stream import CONTINUE_KEY
from meshnode.base.errors import (
    DeadlineExceeded,
    MeshError,
    OutcomeUnknown,
    Overloaded,
    PeerUnavailable,
    ReplicaBehind,
)
from meshnode.base.iterators import close, closing
from meshnode.base.quick_dataclass import dataclass
from meshnode.base.waits import kept_for_work_s
from meshnode.client.acting import user_metadata
from meshnode.client.nodes import Nodes
from meshnode.client.positions import Positions
from meshnode.wire.status import error_from_call, is_turned_away, promises_nothing_written, retry_after_ms

CALL_MS: Final = 30_000
"""Longest time for one answer, all attempts together."""
STREAM_MS: Final = 3_600_000
"""Longest time for a long answer or an upload."""
PASSES_MAX: Final = 3
"""How often all nodes are asked."""
PAUSE_MS: Final = 200
"""Pause before the second pass over the nodes; four times as long before the third. A node that was killed is replaced
within 2 s."""

M = TypeVar("M", bound=Message)
T = TypeVar("T")


@dataclass(frozen=True, kw_only=True, slots=True)
class Method:
    """What a caller must know of a method."""

    path: str
    is_write: bool
    holder: tuple[str, ...]
    """Where in the request the fields below are: nowhere special, or in its header."""
    name_field: str
    """The field with the repository's name; "" for none."""
    has_request_key: bool
    has_consistency: bool


class Caller:
    """Signed calls with the retries that are safe."""

    def __init__(self, nodes: Nodes, positions: Positions, *, is_routing: bool = False) -> None:
        """`is_routing`: as of `MeshClient`."""
        self._is_routing = is_routing
        self._nodes = nodes
        self._positions = positions

    async def unary(self, method: Method, request: Message, answer: type[M], *, timeout_ms: int = CALL_MS) -> M:
        """One question, one answer. Raises MeshError."""
        prepared = self._prepared(method, request)

        async def ask(channel: SignedChannel, left_ms: int) -> M:
            sent = prepared.SerializeToString()
            body = await channel.unary(
                method.path, sent, timeout_ms=left_ms, metadata=user_metadata(), is_read=not method.is_write
            )
            return _decoded(answer, body)

        response = await self._passes(
            method, prepared, ask, timeout_ms, soften=partial(self._soften, method, request, prepared)
        )
        self._note(method, prepared, response)
        return response

    async def upload(
        self,
        method: Method,
        requests: Iterable[Message] | AsyncIterator[Message],
        answer: type[M],
        *,
        timeout_ms: int = STREAM_MS,
    ) -> M:
        """Many messages, one answer. Sent again where that is safe and the messages are still there. Raises MeshError.

        An asynchronous generator of messages is closed at the end, so that what works behind it stops with a refusal.
        """
        async with aclosing(_Upload(requests)) as upload:
            return await self._upload(method, upload, answer, timeout_ms)

    async def _upload(self, method: Method, upload: _Upload, answer: type[M], timeout_ms: int) -> M:
        first = await upload.take_first()
        if first is not None:
            first = upload.kept[0] = self._prepared(method, first)

        async def ask(channel: SignedChannel, left_ms: int) -> M:
            is_wanted, answers = asyncio.Event(), []
            sent = upload.send(is_wanted)
            async with channel.stream(method.path, sent, timeout_ms=left_ms, metadata=user_metadata()) as stream:
                if upload.has_rest and CONTINUE_KEY in await stream.started():
                    is_wanted.set()
                async for message in stream:
                    answers.append(message)
                    is_wanted.set()  # an answer is signed only when all was read
            if len(answers) != 1:
                raise PeerUnavailable("node gave a senseless answer", messages=len(answers))
            return _decoded(answer, answers[0])

        response = await self._passes(method, first, ask, timeout_ms, may_repeat=lambda: not upload.is_spent)
        if first is not None:
            self._note(method, first, response)
        return response

    async def stream(
        self,
        method: Method,
        request: Message,
        answer: type[M],
        *,
        timeout_ms: int = STREAM_MS,
    ) -> AsyncIterator[M]:
        """A long answer, message by message; another node is asked only before the first. Raises MeshError."""
        prepared = self._prepared(method, request)
        has_begun = False
        attempts = self._attempts(method, prepared, timeout_ms)
        async for channel, left_ms in attempts:
            sent = prepared.SerializeToString()
            try:
                async with channel.stream(
                    method.path, sent, timeout_ms=left_ms, metadata=user_metadata(), is_read=not method.is_write
                ) as messages:
                    async for body in messages:
                        message = _decoded(answer, body)
                        self._note(method, prepared, message)
                        has_begun = True
                        yield message
                return
            except CallFailed as failed:
                error = error_from_call(failed, self._nodes.node_of(channel))
                attempts.note(error)
                if has_begun or not _is_worth_another_node(method, error):
                    break
                self._soften(method, request, prepared, error)
        raise attempts.outcome()

    async def _passes(
        self,
        method: Method,
        prepared: Message | None,
        ask: Callable[[SignedChannel, int], Awaitable[T]],
        timeout_ms: int,
        *,
        may_repeat: Callable[[], bool] = lambda: True,
        soften: Callable[[MeshError], None] = lambda _: None,
    ) -> T:
        attempts = self._attempts(method, prepared, timeout_ms)
        async for channel, left_ms in attempts:
            try:
                return await ask(channel, left_ms)
            except CallFailed as failed:
                error = error_from_call(failed, self._nodes.node_of(channel))
            except MeshError as raised:
                error = raised
            attempts.note(error)
            if not (may_repeat() and _is_worth_another_node(method, error)):
                break
            soften(error)
        raise attempts.outcome()

    def _attempts(self, method: Method, prepared: Message | None, timeout_ms: int) -> _Attempts:
        order: Callable[[], Iterable[SignedChannel]] = self._nodes.in_order
        if self._is_routing and prepared is not None and method.name_field:
            name = getattr(_holder(method, prepared), method.name_field)
            order = partial(self._nodes.by_rank, name, is_write=method.is_write)
        return _Attempts(self._nodes, order, timeout_ms, is_write=method.is_write)

    def _prepared(self, method: Method, request: Message) -> Message:
        """A copy of the request with what makes it safe to repeat and never answered from the past."""
        copy = type(request)()
        copy.CopyFrom(request)
        if any(not copy.HasField(field) for field in method.holder):
            return copy  # what should be the header is something else: the node says so
        holder = _holder(method, copy)
        if method.has_request_key and not holder.request_key:
            holder.request_key = uuid.uuid4().hex
        if method.has_consistency and method.name_field:
            self._positions.demand(getattr(holder, method.name_field), holder.consistency)
        return copy

    def _soften(self, method: Method, request: Any, prepared: Message, error: MeshError) -> None:
        """After no replica had got as far as was seen before, ask what the catalog says: the name may be another's."""
        if isinstance(error, ReplicaBehind) and method.has_consistency and method.name_field:
            holder = _holder(method, prepared)
            is_demanded = not _holder(method, request).consistency.level
            self._positions.forget(getattr(holder, method.name_field), holder.consistency, is_demanded=is_demanded)

    def _note(self, method: Method, prepared: Message, response: Message) -> None:
        self._positions.note(method.name_field and getattr(_holder(method, prepared), method.name_field), response)


class _Upload:
    """The messages of an upload, for one attempt after the other: a list whole, of an iterator the first one.

    No second one is taken before a node asks for it: after one that is away or refuses, the next call can begin the same.
    """

    def __init__(self, messages: Iterable[Message] | AsyncIterator[Message]) -> None:
        is_list = isinstance(messages, list | tuple)
        self.kept: list[Message] = [*messages] if is_list else []  # type: ignore[misc]  # no iterator then
        self._rest = _iterated(() if is_list else messages)
        self.has_rest: Final = not is_list
        self.is_spent = False
        """Whether messages were taken that are not there any more."""

    async def take_first(self) -> Message | None:
        """The first message; None where there is none."""
        if not self.kept:
            with suppress(StopAsyncIteration):
                self.kept = [await anext(self._rest)]
        return self.kept[0] if self.kept else None

    async def aclose(self) -> None:
        """Close what the messages come from, unless a sender that was cancelled is still at that."""
        if not getattr(self._rest, "ag_running", False):
            await close(self._rest)

    async def send(self, is_wanted: asyncio.Event) -> AsyncIterator[bytes]:
        """All messages, for one attempt; those that are not kept when they are wanted."""
        for message in self.kept:
            yield message.SerializeToString()
        if self.kept and self.has_rest:
            await is_wanted.wait()
            self.is_spent = True
            async for message in self._rest:
                yield message.SerializeToString()


class _Attempts:
    """Channels to ask, one after the other, each with the milliseconds it may take."""

    def __init__(
        self, nodes: Nodes, order: Callable[[], Iterable[SignedChannel]], timeout_ms: int, *, is_write: bool
    ) -> None:
        self._order = order
        self._nodes = nodes
        self._timeout_ms = timeout_ms
        self._is_write = is_write
        self._last: MeshError | None = None
        self._may_have_written = False

    def note(self, error: MeshError) -> None:
        """Take note of what an attempt came to."""
        self._last = error
        self._may_have_written |= self._is_write and not promises_nothing_written(error)

    async def __aiter__(self) -> AsyncIterator[tuple[SignedChannel, int]]:
        loop = asyncio.get_running_loop()
        expires_at = loop.time() + self._timeout_ms / 1000
        for number in range(PASSES_MAX):
            if number:
                pause_s = _pause_ms(number, self._last) / 1000
                if expires_at - loop.time() - pause_s <= self._least_s():
                    return
                await asyncio.sleep(pause_s)
            for channel in self._order():
                left_ms = int((expires_at - loop.time()) * 1000)
                if left_ms <= self._least_s() * 1000:
                    return
                yield channel, left_ms
                if isinstance(self._last, Overloaded) and "ref" in self._last.fields:
                    break  # its line is at the repository's leader, whom every node would ask
                self._nodes.put_last(channel)

    def _least_s(self) -> float:
        """The time that another attempt needs: one that is cut short would make an unknown outcome of a sure refusal."""
        is_refused = self._is_write and self._last is not None and not self._may_have_written
        return kept_for_work_s(self._timeout_ms / 1000) if is_refused else 0

    def outcome(self) -> MeshError:
        """What all attempts together came to: what the last one did, unless one of them may have taken effect."""
        last = self._last or DeadlineExceeded("no time for a single attempt", timeout_ms=self._timeout_ms)
        if not self._may_have_written or isinstance(last, OutcomeUnknown):
            return last
        unknown = OutcomeUnknown("the write was sent and no node said what became of it", last=str(last))
        unknown.__cause__ = last
        return unknown


def _holder(method: Method, request: Message) -> Any:
    holder: Any = request
    for field in method.holder:
        holder = getattr(holder, field)
    return holder


def _is_worth_another_node(method: Method, error: MeshError) -> bool:
    if isinstance(error, OutcomeUnknown):
        return method.has_request_key
    if isinstance(error, PeerUnavailable):
        return not method.is_write or method.has_request_key or promises_nothing_written(error)
    return is_turned_away(error)


def _pause_ms(number: int, last: MeshError | None) -> float:
    if isinstance(last, Overloaded):
        return float(retry_after_ms(last))
    return PAUSE_MS * 4.0 ** (number - 1) * random.uniform(0.5, 1.5)  # noqa: S311 - spreads callers, guards nothing


def _decoded(kind: type[M], body: bytes) -> M:
    try:
        return kind.FromString(body)
    except DecodeError as error:
        raise PeerUnavailable("answer cannot be decoded", expected=kind.DESCRIPTOR.full_name) from error


async def _iterated(messages: Iterable[Message] | AsyncIterator[Message]) -> AsyncIterator[Message]:
    if isinstance(messages, AsyncIterator):
        async with closing(messages):
            async for message in messages:
                yield message
        return
    for message in messages:
        yield message
