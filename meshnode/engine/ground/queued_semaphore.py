"""A semaphore with a queue of bounded length in front, whose parties are served by turns (`base/fairness.py`).

How many places there are is asked each time, so the number may change while places are taken: fewer, and nobody gets
one until enough have been given back; more, and those who wait have them within seconds.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from types import TracebackType
from typing import Final

from meshnode.base.errors import Overloaded
from meshnode.base.fairness import FairLine

RETRY_AFTER_MS: Final = 5_000
"""What a refused client is told to wait: a line that is full now moves within seconds."""
LOOK_S: Final = 2.0
"""How often those who wait look whether there are more places than there were."""


class QueuedSemaphore:
    """Places, and the queue of those who wait for one."""

    def __init__(self, *, places: Callable[[], int], queue_max: Callable[[], int], limit: str) -> None:
        """`limit` names the setting that the places come from, for errors."""
        self._places = places
        self._queue_max = queue_max
        self._limit = limit
        self._taken = 0
        self._line: FairLine[asyncio.Future[None]] = FairLine()

    async def __aenter__(self) -> None:
        await self.acquire()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.release()

    @property
    def is_unused(self) -> bool:
        """Whether nobody has a place or waits for one."""
        return not self._taken and not self._line

    @property
    def running(self) -> int:
        """Places taken."""
        return self._taken

    @property
    def waiting(self) -> int:
        """Requests in the line."""
        return len(self._line)

    @property
    def is_free(self) -> bool:
        """Whether a place can be taken without a wait."""
        return not self._line and self._taken < self._places()

    async def acquire(self, party: str = "") -> None:
        """Take a place, or wait in the line for one. Raises Overloaded where the line is full."""
        if self.is_free:
            self._taken += 1
            return
        if not self._line.has_room(party, self._queue_max()):
            raise self.overloaded("too many requests wait; try again later")
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._line.append(party, turn)
        try:
            while not turn.done():
                self._let_in()
                await asyncio.wait({turn}, timeout=LOOK_S)
        except asyncio.CancelledError:
            if turn.done():
                self.release()
            else:
                self._line.discard(party, turn)
            raise

    def release(self) -> None:
        """Give a place back; the next in the line has it at once."""
        self._taken -= 1
        self._let_in()

    def overloaded(self, message: str) -> Overloaded:
        """The error that tells a client of this semaphore's limit."""
        return Overloaded(message, limit=self._limit, places=self._places(), retry_after_ms=RETRY_AFTER_MS)

    def _let_in(self) -> None:
        while self._line and self._taken < self._places():
            self._line.pop().set_result(None)
            self._taken += 1
