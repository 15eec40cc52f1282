"""The messages of one call, both ways: counted, traced for the signatures, sent as fast as the client takes them.

    bytes -> checked, where it is the first -> traced -> parsed -> servicer -> serialised -> traced -> bytes

Rule: what is traced is what is on the wire, byte for byte; the trailer's signature covers it.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from typing import Any

import grpc
from google.protobuf.message import Message

from meshnode.auth.responses import MessageTrace
from meshnode.auth.stream import CONTINUE_KEY
from meshnode.auth.tokens import VerifiedRequest
from meshnode.base.errors import InvalidRequest, InvariantViolated
from meshnode.base.iterators import closing
from meshnode.base.reading import READING
from meshnode.rpc.pipeline.call import Answer
from meshnode.rpc.pipeline.method import CallerRole, Method
from meshnode.wire.fields import check_count, may_have_too_many
from meshnode.wire.message import parse

Context = grpc.aio.ServicerContext[Any, Any]


class ClientGone(InvalidRequest):
    """gRPC takes nothing more for the caller. It cancels the call too, but a write that is under way hears of it first.

    Whoever reads the request meets it too, and takes it for a request that broke off.
    """


async def _sent(sending: Awaitable[None]) -> None:
    """Raises ClientGone."""
    try:
        await sending
    except grpc.aio.InternalError as error:
        raise ClientGone("the client went away") from error


class CallMessages:
    """What was read and written of one call."""

    def __init__(self, method: Method, context: Context) -> None:
        self._method = method
        self._context = context
        self._is_rest_wanted = False
        self._sending = asyncio.Lock()
        self.was_read = False
        """Whether a message was asked for."""
        self.request = MessageTrace()
        self.response = MessageTrace()
        self.first_answer: Answer | None = None
        self.bytes_in = 0
        self.bytes_out = 0

    async def read(self) -> bytes | None:
        """The next message's bytes, unchecked; None at the end."""
        self.was_read = True
        body = await self._context.read()
        if not isinstance(body, bytes):
            return None
        self.bytes_in += len(body)
        return body

    def note_request(self, body: bytes, verified: VerifiedRequest | None) -> None:
        """Count a message of the request. Raises Unauthenticated: it is the first, and not the one that was signed."""
        if self.request.count == 0 and verified is not None:
            verified.check_body(body)
            self.request.first_digest = verified.body_digest
        self.request.note(body)

    async def requests(
        self, verified: VerifiedRequest | None, begin: Callable[[Message], Awaitable[None]]
    ) -> AsyncGenerator[Message, None]:
        """The messages of the request; `begin` hears what the first one says."""
        while (body := await self.read()) is not None:
            self.note_request(body, verified)
            message = await self.parse(body)
            if self.request.count == 1:
                await begin(message)
            yield message
            if self.request.count == 1:
                await self.want_rest()

    async def parse(self, body: bytes) -> Message:
        """One message of the request. Raises InvalidRequest, TooLarge."""
        kind = self._method.input
        described: Any = kind.DESCRIPTOR
        if self._method.role is not CallerRole.NODE and may_have_too_many(described, body):
            await asyncio.to_thread(check_count, described, body)
        return parse(kind, body)

    async def want_rest(self) -> None:
        """Tell the caller to send what follows the first message; once, and not where it is answered already."""
        # A servicer may read the request in another task than the one that answers.
        async with self._sending:
            if not self._is_rest_wanted and self.response.count == 0:
                self._is_rest_wanted = True
                await _sent(self._context.send_initial_metadata(((CONTINUE_KEY, "1"),)))

    async def answer(self, answers: AsyncIterator[Answer] | Awaitable[Answer]) -> None:
        """Send what the servicer gives, one message after the other, as fast as the client takes them."""
        if not self._method.is_answer_streaming:
            assert isinstance(answers, Awaitable)
            await self._write(await answers)
            return
        assert isinstance(answers, AsyncIterator)
        async with closing(answers):
            async for answer in answers:
                await self._write(answer)

    async def answer_but_last(self, answers: AsyncIterator[Answer]) -> bytes:
        """Send what the servicer gives, all but the last message, which is to be sent with the status."""
        held: Answer | None = None
        async with closing(answers):
            async for answer in answers:
                if held is not None:
                    await self._write(held)
                held = answer
        if held is None:
            raise InvariantViolated("an answer has no message", method=self._method.path)
        return self.note_answer(held)

    def note_answer(self, answer: Answer) -> bytes:
        """Count a message of the answer; its bytes."""
        if self.first_answer is None:
            self.first_answer = answer
        body = serialise(answer)
        self.response.note(body)
        self.bytes_out += len(body)
        return body

    async def drain(self, requests: AsyncIterator[Message]) -> None:
        """Read what is left of the request: an OK answer says that all of it was seen.

        Raises:
            InvalidRequest: there was no message at all.
        """
        async for _ in requests:
            pass
        if self.request.count == 0:
            raise InvalidRequest("request has no message", method=self._method.path)

    async def _write(self, answer: Answer) -> None:
        if (reading := READING.get()) is not None:
            reading.messages += 1
        async with self._sending:
            await _sent(self._context.write(self.note_answer(answer)))


def serialise(answer: Answer) -> bytes:
    """An answer's bytes."""
    return answer if isinstance(answer, bytes) else answer.SerializeToString()
