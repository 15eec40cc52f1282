"""Bounds how many repositories a node leads writes of at once; the others wait before anything is done for them.

    write -> has an earlier write of its repository opened a turn, and is still at work?  yes: it shares that one
                                                                                          no:  a turn of its own, in line

Thousands of rounds at once would all be slow, miss the deadline of their votes and be tried again, until none gets through. Callers
get turns alternately, so one's flood over many repositories keeps no other waiting.

The writes at work share the processor and end together, so each takes as long as all of them. In a flood, a turn that many share therefore
counts for more.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from typing import Final

from meshnode.base.errors import Overloaded
from meshnode.base.fairness import FairLine, Headcount
from meshnode.base.keyed_locks import KeyedLocks
from meshnode.base.quick_dataclass import dataclass
from meshnode.base.waits import patience_s
from meshnode.config import LimitSettings
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.queued_semaphore import RETRY_AFTER_MS

TURNS_MAX: Final = 48
"""Three full calls for votes; they keep the processor busy where a write takes up to a seventh of a second."""
TURN_MS: Final = 5_000
"""Writes that take longer wait for something of their own, a large pack or replicas that hang, and let the next ones begin."""
FLOOD: Final = 256
"""With up to so many writes at work and in line, each turn counts once: fewer turns would make nobody faster."""
WEIGHT_MAX: Final = 8
"""In a flood a turn counts as often as it has writes, up to this: a few crowded repositories leave room for others."""
WEIGHED_MS: Final = 2_000
"""After this it counts once: its writes may be waiting for something else than the processor."""
LEARNING: Final = 0.1
"""How much a turn that ends changes what is expected of the next ones."""
WAITING_MAX: Final = 4_096
"""Writes in line."""


@dataclass(eq=False, slots=True)
class _Turn:
    timer: asyncio.TimerHandle | None = None
    """None when it counts no more."""
    writes: int = 0
    """Those at work."""
    writes_most: int = 0
    weight: int = 0
    is_young: bool = True


class _Places:
    """The turns that count, and the line for the next ones."""

    def __init__(self, is_flood: Callable[[], bool]) -> None:
        self._is_flood = is_flood
        self._count = 0
        self._weight = 0
        self._usual = 1.0
        """The writes of a turn of late. A new one counts so from the start: most of its writes join when others have been let in."""
        self._line: FairLine[asyncio.Future[_Turn]] = FairLine()

    @property
    def is_free(self) -> bool:
        """Whether a turn can be had without a wait."""
        return (self._weight if self._is_flood() else self._count) < TURNS_MAX

    async def begin(self, actor: str) -> _Turn:
        """Wait for a turn."""
        if self.is_free:
            return self._open()
        coming: asyncio.Future[_Turn] = asyncio.get_running_loop().create_future()
        self._line.append(actor, coming)
        try:
            return await coming
        except asyncio.CancelledError:
            self._line.discard(actor, coming)
            if not coming.cancelled():  # it had come just now
                self.end(coming.result())
            raise

    def join(self, turn: _Turn) -> None:
        """Count one more write of it."""
        turn.writes += 1
        turn.writes_most = min(max(turn.writes_most, turn.writes), WEIGHT_MAX)
        if turn.is_young and turn.writes_most > turn.weight:
            self._weigh(turn, turn.writes_most)

    def end(self, turn: _Turn) -> None:
        """Count it no more. Idempotent."""
        if turn.timer is not None:
            turn.timer.cancel()
            turn.timer, turn.is_young = None, False
            self._usual += LEARNING * (max(1, turn.writes_most) - self._usual)
            self._count -= 1
            self._weigh(turn, 0)

    def _open(self) -> _Turn:
        turn = _Turn(weight=round(self._usual))
        turn.timer = asyncio.get_running_loop().call_later(WEIGHED_MS / 1_000, self._count_once, turn)
        self._count += 1
        self._weight += turn.weight
        return turn

    def _count_once(self, turn: _Turn) -> None:
        turn.is_young = False
        turn.timer = asyncio.get_running_loop().call_later((TURN_MS - WEIGHED_MS) / 1_000, self.end, turn)
        self._weigh(turn, 1)

    def _weigh(self, turn: _Turn, weight: int) -> None:
        self._weight += weight - turn.weight
        turn.weight = weight
        while self._line and self.is_free:
            if not (coming := self._line.pop()).done():
                coming.set_result(self._open())


class WriteTurns:
    """Those of one node."""

    def __init__(self, limits: LimitSettings) -> None:
        self._limits = limits
        self._places = _Places(lambda: self._at_work.total() + self._waiting.total > FLOOD)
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
        is_free = key in self._open or self._places.is_free
        turn = await (self._find(key, actor) if is_free else self._wait(key, actor))
        is_first = not turn.writes
        self._places.join(turn)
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
                self._places.end(turn)

    def ensure(self, key: ReplicaKey, actor: str) -> AbstractAsyncContextManager[None]:
        """`take` for a write that may have its turn already."""
        return nullcontext() if key in self._at_work else self.take(key, actor)

    async def _find(self, key: ReplicaKey, actor: str) -> _Turn:
        if key not in self._open:
            turn = await self._places.begin(actor)
            if self._open.setdefault(key, turn) is not turn:  # one that came later found a free turn meanwhile
                self._places.end(turn)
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
