"""One signed gRPC stream, seen from the caller: bytes out, bytes in, a verdict at the end.

    stream = channel.stream(method, messages, timeout_ms=...)
    async with stream:                     # or aclose() at the end
        async for message in stream: ...   # raises after the last message if the answer is not the peer's

Rule: what was iterated is believed only when the iteration has ended without an error; until then it is the peer's
word without its signature, and nothing irreversible may be done with it. Nothing is sent before the first
`started()` or the first step of the iteration, because the request is signed with its first message.

A request of several messages is fed by one task while the answer is read. It belongs to the stream: whichever way the
stream ends, the task is cancelled and awaited, and `messages` is closed. The stream and its failure let go of
gRPC's call then (`ended_calls.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from types import TracebackType
from typing import Any, Final, Self, TypeAlias, cast

import grpc

from meshnode.auth.answers import (
    CallFailed,
    SessionLost,
    Trust,
    closed_meanwhile,
    fail_call,
    trailing_of,
)
from meshnode.auth.ended_calls import cancel_call, let_go_of_call
from meshnode.auth.responses import MessageTrace
from meshnode.auth.tokens import SignedRequest
from meshnode.base.errors import InvalidRequest
from meshnode.base.iterators import close
from meshnode.base.waits import is_cancelled_from_outside
from meshnode.ports import Clock

CONTINUE_KEY: Final = "mesh-continue"
"""Initial metadata: the node wants the rest of the request. Until then a caller keeps the body to itself, so that
the same request can go to another node."""

LARGE_BYTES: Final = 16 << 10
"""After such a message the next is worth three more turns of the loop (`_read_to_its_end`)."""

_Call: TypeAlias = "grpc.aio.StreamStreamCall[Any, Any] | grpc.aio.UnaryStreamCall[Any, Any]"


class SignedStream:
    """An async iterator over the answer's messages. For one reader."""

    def __init__(
        self,
        channel: grpc.aio.Channel,
        trust: Trust,
        method: str,
        messages: AsyncIterator[bytes] | bytes,
        *,
        timeout_ms: int,
        metadata: tuple[tuple[str, str], ...],
        clock: Clock,
        is_read: bool,
    ) -> None:
        """Made by `SignedChannel.stream`."""
        self._channel = channel
        self._trust = trust
        self._method = method
        self._messages = messages
        self._clock = clock
        self._deadline_ms = clock.monotonic_ms() + timeout_ms
        self._metadata = metadata
        self._call: _Call | None = None
        self._feeder: asyncio.Task[None] | None = None
        self._may_be_sealed = is_read and isinstance(messages, bytes)
        self._signed = SignedRequest("", "")
        self._ahead: bytes | None = None
        self._request = MessageTrace()
        self._response = MessageTrace()
        self._source_error: Exception | None = None
        self._is_request_complete = False
        self._is_over = False
        self.on_answered: Callable[[], None] = lambda: None
        """Called when the whole answer has proved to be the peer's."""

    @property
    def is_over(self) -> bool:
        """Whether the call has ended, or will never begin."""
        return self._is_over

    async def started(self) -> dict[str, str | bytes]:
        """Begin, and wait for the server's initial metadata: it has taken the request, or refused it.

        Raises:
            CallFailed: the call has failed already. Otherwise a failure comes with the iteration.
        """
        self._may_be_sealed = False  # a session that was lost would mean another call, and other metadata
        call = await self._begin()
        try:
            initial = trailing_of(await call.initial_metadata())
            has_failed = call.done() and await call.code() is not grpc.StatusCode.OK
        except asyncio.CancelledError as error:
            let_go_of_call(error)
            await self._break_off()
            raise
        finally:
            del call
        if has_failed:
            self._ahead = await anext(self)
        return initial

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        """The next message of the answer.

        Raises:
            StopAsyncIteration: the answer is complete and the peer's signature under it verified.
            CallFailed: an error status, a broken connection, the deadline, or an answer that is not the peer's.
            Exception: what iterating over the request's messages raised; the call is cancelled then.
        """
        if self._ahead is not None:
            message, self._ahead = self._ahead, None
            return message
        if self._is_over:
            raise StopAsyncIteration
        call = await self._begin()
        try:
            answer = await self._read(call)
        except grpc.aio.AioRpcError as error:
            failed = fail_call(self._trust, self._signed, error, request=self._request, response=self._response)
            if isinstance(failed, SessionLost) and not self._is_over:
                self._call, self._request, self._may_be_sealed = None, MessageTrace(), False
                return await anext(self)
            await self._break_off()
            if self._source_error is not None:
                raise self._source_error from error
            raise failed from error
        except asyncio.CancelledError as error:
            let_go_of_call(error)
            await self._break_off()
            if is_cancelled_from_outside():
                raise
            if self._source_error is not None:
                raise self._source_error from None
            raise closed_meanwhile() from None
        finally:
            del call
        if not isinstance(answer, bytes):
            await self._finish()
            raise StopAsyncIteration
        self._response.note(answer)
        return answer

    async def _read(self, call: _Call) -> object:
        """The next message, or EOF; of short answers, which have one, without waiting for what is not needed yet."""
        if self._response.count == 0 and isinstance(self._messages, bytes):
            # `read` asks for a message only when the request was sent and the initial metadata came: 50 us more. The call's
            # own task sends the request, in the loop's next turn.
            await asyncio.sleep(0)
            answer = await cast("Any", call)._cython_call.receive_serialized_message()  # noqa: SLF001
            if answer is not grpc.aio.EOF:
                return answer
        elif self._response.count == 1:
            # The status of a short answer comes with its message, and gRPC tells it once all messages were taken.
            # Where it is known, `read` asks for no further message: the answer to that takes 50 us more.
            await asyncio.sleep(0)
        elif len(self._response.last or b"") >= LARGE_BYTES:
            return await _read_to_its_end(call)
        return await call.read()

    async def aclose(self) -> None:
        """Cancel what is still running, and wait until nothing of it is left. Idempotent."""
        await self._break_off()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.aclose()

    async def _begin(self) -> _Call:
        if self._call is not None:
            return self._call
        if self._is_over:
            raise InvalidRequest("stream is closed", method=self._method)
        try:
            first = await self._first_message()
            self._signed, metadata = await self._trust.sign(
                self._method, first, self._metadata, is_read=self._may_be_sealed
            )
        except BaseException:
            await self._break_off()
            raise
        if self._is_over:
            raise closed_meanwhile()
        left_ms = self._deadline_ms - self._clock.monotonic_ms()
        if left_ms <= 0:
            await self._break_off()
            raise CallFailed(
                grpc.StatusCode.DEADLINE_EXCEEDED, "deadline passed before the first message", {}, was_answered=False
            )
        try:
            self._call = self._open(first, left_ms / 1000, metadata)
        except grpc.aio.UsageError:  # the channel is closed
            await self._break_off()
            raise closed_meanwhile() from None
        return self._call

    def _open(self, first: bytes, timeout_s: float, metadata: grpc.aio.Metadata) -> _Call:
        if isinstance(self._messages, bytes):  # all of it goes out at once; on the wire it looks the same
            self._request.note(first)
            self._is_request_complete = True
            ask: grpc.aio.UnaryStreamMultiCallable[bytes, bytes] = self._channel.unary_stream(self._method)
            return ask(first, timeout=timeout_s, metadata=metadata)
        open_call: grpc.aio.StreamStreamMultiCallable[bytes, bytes] = self._channel.stream_stream(self._method)
        call = open_call(timeout=timeout_s, metadata=metadata)
        self._feeder = asyncio.create_task(self._feed(call, first), name=f"feed {self._method}")
        return call

    async def _first_message(self) -> bytes:
        if isinstance(self._messages, bytes):
            return self._messages
        try:
            return await anext(self._messages)
        except StopAsyncIteration:
            raise InvalidRequest("request stream has no message", method=self._method) from None

    async def _feed(self, call: grpc.aio.StreamStreamCall[Any, Any], first: bytes) -> None:
        assert not isinstance(self._messages, bytes)
        is_open = await self._send(call, first)
        try:
            while is_open:
                is_open = await self._send(call, await anext(self._messages))
        except StopAsyncIteration:
            pass
        except Exception as error:  # noqa: BLE001 - the source's, handed to the reader, who raises it
            self._source_error = error
            call.cancel()
            del call  # the error has this frame
            return
        if is_open:
            self._is_request_complete = True
            with contextlib.suppress(grpc.aio.InternalError):  # the call has ended
                await call.done_writing()

    async def _send(self, call: grpc.aio.StreamStreamCall[Any, Any], message: bytes) -> bool:
        """Send a message; False where the call has ended, however that is: the reader learns how.

        Not by `call.write`: where the peer refuses while a message is on its way, that puts INTERNAL in the place
        of the status that is about to arrive, and the peer's own signed reason is lost.
        Source: https://github.com/grpc/grpc/issues/36066 (open with grpcio 1.85).
        """
        self._request.note(message)  # before it is sent: the peer never sees more than is noted
        try:
            await call.wait_for_connection()
            await cast("Any", call)._cython_call.send_serialized_message(message)  # noqa: SLF001
        except (grpc.aio.AioRpcError, grpc.aio.InternalError):
            return False
        return True

    async def _finish(self) -> None:
        if self._call is None:
            raise closed_meanwhile()
        trailing, detail = await _status_of(self._call)
        is_request_complete = self._is_request_complete
        await self._break_off()
        if self._source_error is not None:
            raise self._source_error
        if not is_request_complete:
            raise CallFailed(
                grpc.StatusCode.UNAUTHENTICATED,
                "peer answered before it had the whole request",
                trailing,
                was_answered=False,
            )
        self._trust.check_ok(self._signed, detail, trailing, request=self._request, response=self._response)
        self.on_answered()

    async def _break_off(self) -> None:
        self._is_over = True
        if self._call is not None:
            cancel_call(self._call)
        if self._feeder is not None and not self._feeder.done():
            self._feeder.cancel()
            await asyncio.wait([self._feeder])
        self._call = self._feeder = None
        await close(self._messages)


async def _status_of(call: _Call) -> tuple[dict[str, str | bytes], str]:
    """The trailing metadata and the detail."""
    return trailing_of(await call.trailing_metadata()), await call.details() or ""


async def _read_to_its_end(call: _Call) -> object:
    """As `call.read`, but a cancelled reader ends the call and not the read: `grpc.aio` would never free a message that has come.

    Source: `execute_batch` in grpc/_cython/_cygrpc/aio/callback_common.pyx.pxi.
    """
    reading = asyncio.ensure_future(call.read())
    try:
        await asyncio.wait([reading])
    except asyncio.CancelledError:
        call.cancel()
        await asyncio.gather(reading, return_exceptions=True)
        raise
    return reading.result()
