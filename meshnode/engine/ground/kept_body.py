"""Keeps a request's body while it is small, so that it can be sent again where the first who gets it fails."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Final

from meshnode.base.errors import MeshError

KEPT_BYTES_MAX: Final = 1 << 20
"""Most bytes of a body that are kept, for as long as its request runs; pushes of a few commits are far below."""


class KeptBody:
    """A request's body on its way to who answers it; one reader, once, and once more by `again`."""

    def __init__(self, body: AsyncIterator[bytes]) -> None:
        self._body = body
        self._pieces: list[bytes] = []
        self._size_bytes = 0
        self._is_read = False
        self._is_reading = False
        """Whether a read is under way. Stays so where a read is broken off: an iterator may end there, as if that had
        been all."""
        self._is_enough = False
        self._waiting: asyncio.Timeout | None = None
        """Deadline of the read that waits for the client; None: nobody reads."""
        self.failure: MeshError | None = None
        """Why the client's end gave no more."""

    def __aiter__(self) -> KeptBody:
        return self

    async def __anext__(self) -> bytes:
        try:
            async with asyncio.timeout(None) as self._waiting:
                return await self._read()
        except TimeoutError:
            if not self._is_enough:
                raise
            raise StopAsyncIteration from None
        finally:
            self._waiting = None

    async def _read(self) -> bytes:
        if self._is_enough:
            raise StopAsyncIteration
        self._is_reading = True
        try:
            piece = await anext(self._body)
        except StopAsyncIteration:
            self._is_read = True
            raise
        except MeshError as error:
            self.failure = error
            raise
        self._is_reading = False
        if self._size_bytes <= KEPT_BYTES_MAX:
            self._pieces.append(piece)
        self._size_bytes += len(piece)
        return piece

    def end(self) -> None:
        """Let what has come be all: a leader has reported on it. Ends a read that waits for more."""
        if not self._is_enough and self._waiting is not None:
            self._waiting.reschedule(0)
        self._is_enough = True

    async def complete(self) -> bool:
        """Read what no leader has asked for yet; whether all of it came and was kept."""
        with suppress(StopAsyncIteration, MeshError):
            while not self._is_read and not self._is_reading and self._size_bytes <= KEPT_BYTES_MAX:
                await self._read()
        return (self._is_read or self._is_enough) and self._size_bytes <= KEPT_BYTES_MAX

    def can_go_on(self) -> bool:
        """Whether `going_on` gives all of it."""
        return self._size_bytes <= KEPT_BYTES_MAX and (self._is_read or not self._is_reading)

    async def going_on(self) -> AsyncIterator[bytes]:
        """What was read already, and then the rest."""
        async for piece in self.again():
            yield piece
        if self.failure is not None:
            raise self.failure
        async for piece in self:
            yield piece

    async def again(self) -> AsyncIterator[bytes]:
        """What was kept, from the beginning."""
        for piece in self._pieces:
            yield piece
