"""Bounds how many repositories a node leads writes of at once; the others wait before anything is done for them.

    write -> has an earlier write of its repository opened a turn, and is still at work?  yes: it shares that one
                                                                                          no:  a turn of its own, in line

Thousands of rounds at once would all be slow, miss the deadline of their votes and be tried again, until none gets through. Callers
get turns alternately, so one's flood over many repositories keeps no other waiting.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from typing import Final

from meshnode.base.errors import Overloaded
from meshnode.base.fairness import Headcount
from meshnode.base.keyed_locks import KeyedLocks
from meshnode.base.quick_dataclass import dataclass
from meshnode.base.turns import Turns
from meshnode.base.waits import patience_s
from meshnode.config import LimitSettings
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.queued_semaphore import RETRY_AFTER_MS

TURNS_MAX: Final = 48
"""Three full calls for votes; they keep the processor busy where a write takes up to a seventh of a second."""
TURN_MS: Final = 5_000
"""Writes that take longer wait for something of their own, a large pack or replicas that hang, and let the next ones begin."""
WAITING_MAX: Final = 4_096
"""Writes in line."""


@dataclass(eq=False, slots=True)
class _Turn:
    end: Callable[[], None]
    writes: int = 0


class WriteTurns:
    """Those of one node."""

    def __init__(self, limits: LimitSettings) -> None:
        self._limits = limits
        self._turns = Turns(at_once=TURNS_MAX, turn_ms=TURN_MS)
        self._open: dict[ReplicaKey, _Turn] = {}
        self._at_work: Counter[ReplicaKey] = Counter()
        self._lines = KeyedLocks()
        """One of a caller's writes to a repository stands in line, the others behind it."""
        self._waiting = Headcount()

    @property
    def is_unused(self) -> bool:
        """Whether no write has a turn or waits for one."""
        return not (self._open or self._at_work or self._waiting.total)

    @asynccontextmanager
    async def take(self, key: ReplicaKey, actor: str) -> AsyncIterator[None]:
        """Have a turn for a write, once.

        Raises:
            Overloaded: too many wait already, or the wait took too long, for the node or for its caller; nothing was done.
        """
        is_free = key in self._open or self._turns.is_free(None)
        turn = await (self._find(key, actor) if is_free else self._wait(key, actor))
        is_first = not turn.writes
        turn.writes += 1
        self._at_work[key] += 1
        try:
            yield
        finally:
            if is_first:
                del self._open[key]
            self._at_work[key] -= 1
            if not self._at_work[key]:
                del self._at_work[key]
            turn.writes -= 1
            if not turn.writes:
                turn.end()

    def ensure(self, key: ReplicaKey, actor: str) -> AbstractAsyncContextManager[None]:
        """`take` for a write that may have its turn already."""
        return nullcontext() if key in self._at_work else self.take(key, actor)

    async def _find(self, key: ReplicaKey, actor: str) -> _Turn:
        if key not in self._open:
            turn = _Turn(await self._turns.begin(None, actor))
            if self._open.setdefault(key, turn) is not turn:  # one that came later found a free turn meanwhile
                turn.end()
        return self._open[key]

    async def _wait(self, key: ReplicaKey, actor: str) -> _Turn:
        if not self._waiting.enter(actor, WAITING_MAX):
            raise _overloaded()
        try:
            async with asyncio.timeout(patience_s(self._limits.queue_wait_ms / 1_000)), self._lines.hold((key, actor)):
                return await self._find(key, actor)
        except TimeoutError as error:
            raise _overloaded() from error
        finally:
            self._waiting.leave(actor)


def _overloaded() -> Overloaded:
    return Overloaded("too many repositories are written to at once; try again later", retry_after_ms=RETRY_AFTER_MS)
