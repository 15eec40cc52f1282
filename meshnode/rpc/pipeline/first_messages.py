"""Bounds what calls cost until their first message has come.

gRPC tells the size of a message when it has all of it, inflated: 8 MiB for 8 KB on the wire. So few messages of strangers, who have
no good token, are read at once. Few wait, and not for long: gRPC takes in some 4 MB of each unasked.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import grpc

from meshnode.auth.registry import Caller
from meshnode.base.errors import DeadlineExceeded, Overloaded, TooLarge
from meshnode.base.fairness import Headcount

Read = Callable[[], Awaitable[bytes | None]]
"""Gives a call's next message; None: there is none."""

AWAITED_MAX: Final = 2_048
"""Calls with a good token whose only message is still on its way."""
AWAITED_MS: Final = 60_000
STRANGER_READS_MAX: Final = 8
STRANGERS_MAX: Final = 128
"""With those that wait for their turn."""
REFUSED_STRANGERS_MAX: Final = 32
STRANGER_MS: Final = 10_000
STRANGER_BYTES_MAX: Final = 64 << 10
"""Checked when the message has come."""
MOMENT_MS: Final = 300
"""How long a stranger waits for a turn, and a refusal for the message: that is sent together with the headers."""


class FirstMessages:
    """Of one server."""

    def __init__(self) -> None:
        self._awaited = Headcount()
        self._served = _Strangers(STRANGERS_MAX)
        self._refused = _Strangers(REFUSED_STRANGERS_MAX)

    async def take(self, caller: Caller | None, read: Read) -> bytes | None:
        """That of a call which is to be served. Raises Overloaded, DeadlineExceeded, TooLarge."""
        if caller is None:
            body = await self._served.read(read, STRANGER_MS)
            if body is not None and len(body) > STRANGER_BYTES_MAX:
                raise TooLarge("request is too large for a call without a token", bytes_max=STRANGER_BYTES_MAX)
            return body
        if not self._awaited.enter(caller.issuer, AWAITED_MAX):
            raise Overloaded("too many calls whose message has not come", calls_max=AWAITED_MAX, retry_after_ms=200)
        try:
            return await _within(read(), AWAITED_MS)
        finally:
            self._awaited.leave(caller.issuer)

    async def drop(self, caller: Caller | None, read: Read) -> None:
        """That of a call which is refused: a client of grpc.aio whose write is cut off reports the cut, not the refusal."""
        with suppress(Overloaded, DeadlineExceeded):
            await (self._refused.read(read, MOMENT_MS) if caller is None else _within(_whole(read), MOMENT_MS))


class _Strangers:
    """Read by turns."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._turns = asyncio.Semaphore(STRANGER_READS_MAX)
        self._count = 0

    async def read(self, read: Read, time_ms: int) -> bytes | None:
        """Raises Overloaded, DeadlineExceeded."""
        self._count += 1
        try:
            if self._count <= self._most and await self._gets_turn():
                try:
                    return await _within(_whole(read), time_ms)
                finally:
                    self._turns.release()
            raise Overloaded("too many calls without a token", retry_after_ms=MOMENT_MS)
        finally:
            self._count -= 1

    async def _gets_turn(self) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout(MOMENT_MS / 1_000):
                return await self._turns.acquire()
        return False


def _whole(read: Read) -> Awaitable[bytes | None]:
    """A read that ends with its call at the latest: `grpc.aio` never frees the message of one that was cancelled."""

    async def to_its_end() -> bytes | None:
        with suppress(grpc.aio.BaseError):  # the call has ended meanwhile
            return await read()
        return None

    return asyncio.shield(to_its_end())


async def _within(reading: Awaitable[bytes | None], time_ms: int) -> bytes | None:
    try:
        async with asyncio.timeout(time_ms / 1_000):
            return await reading
    except TimeoutError as error:
        raise DeadlineExceeded("the request's message did not come", time_ms=time_ms) from error
