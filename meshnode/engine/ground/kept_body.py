"""Keeps a request's body up to a size, so that it can be sent again where the first who gets it fails."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Final
from weakref import WeakSet

from meshnode.base.errors import MeshError
from meshnode.ports import ResumableBody

KEPT_BYTES_MAX: Final = 1 << 20
"""Bytes of a body that are always kept, for as long as its request runs; pushes of a few commits are far below."""
LONG_BYTES_MAX: Final = 16 << 20
"""Longest body that is kept where there is room."""
ROOM_BYTES: Final = 64 << 20


class BodyRoom:
    """The memory of one node for bodies above `KEPT_BYTES_MAX`. Nobody waits for it: what finds none is not kept."""

    def __init__(self) -> None:
        self._bodies: WeakSet[KeptBody] = WeakSet()

    def admits(self, body: KeptBody) -> bool:
        """Whether it may stay, as long as it is now."""
        self._bodies.add(body)
        return body.size_bytes <= LONG_BYTES_MAX and sum(one.size_bytes for one in self._bodies) <= ROOM_BYTES

    def leave(self, body: KeptBody) -> None:
        """Count it no more."""
        self._bodies.discard(body)


class KeptBody:
    """A request's body on its way to who answers it; one reader at a time, each further one by `going_on` or `again`."""

    def __init__(self, body: AsyncIterator[bytes], room: BodyRoom | None = None) -> None:
        self._body = body
        self._room = room
        self._pieces: list[bytes] = []
        self._head_pieces = 0
        """How many of them stay in any case: the commands of a push are read from them."""
        self.size_bytes = 0
        """What has come so far."""
        self.is_kept = True
        """Whether all of that is here."""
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
        self._head_pieces += self.size_bytes <= KEPT_BYTES_MAX
        self.size_bytes += len(piece)
        if self.is_kept:
            self._pieces.append(piece)
            if self.size_bytes > KEPT_BYTES_MAX and not (self._room and self._room.admits(self)):
                self.let_go()
        return piece

    def let_go(self) -> None:
        """Keep nothing but its beginning from now on."""
        self.is_kept = False
        del self._pieces[self._head_pieces :]
        if self._room is not None:
            self._room.leave(self)

    def end(self) -> None:
        """Let what has come be all: a leader has reported on it. Ends a read that waits for more."""
        if not self._is_enough and self._waiting is not None:
            self._waiting.reschedule(0)
        self._is_enough = True

    async def complete(self) -> bool:
        """Read what no leader has asked for yet; whether all of it came, and is no more than is always kept."""
        with suppress(StopAsyncIteration, MeshError):
            while not self._is_read and not self._is_reading and self.size_bytes <= KEPT_BYTES_MAX:
                await self._read()
        return (self._is_read or self._is_enough) and self.size_bytes <= KEPT_BYTES_MAX

    async def take_back(self) -> bool:
        """Have it for another reader when the last one has ended, even in the middle; whether `going_on` gives all of it."""
        if self.is_kept and self.failure is None and (self._is_read or isinstance(self._body, ResumableBody)):
            self._is_enough = self._is_reading = False
            return True
        return await self.complete()

    def can_go_on(self) -> bool:
        """Whether `going_on` gives all of it."""
        return self.is_kept and (self._is_read or not self._is_reading)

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
