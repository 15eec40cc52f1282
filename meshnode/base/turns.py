"""Lets a few short pieces of work on one thing go at once, and the others in the order of their coming, one of each party by turns.

A turn ends by itself after a while, though its work goes on: what takes long keeps nobody waiting for long.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Hashable
from contextlib import asynccontextmanager

from meshnode.base.fairness import FairLine


class Turns:
    """By key; nothing is kept of one that nobody has a turn at."""

    def __init__(self, *, at_once: int, turn_ms: int | None) -> None:
        """`turn_ms` None: turns last until they are ended."""
        self._at_once = at_once
        self._turn_s = None if turn_ms is None else turn_ms / 1_000
        self._taken: Counter[Hashable] = Counter()
        self._waiting: dict[Hashable, FairLine[asyncio.Future[None]]] = {}

    def is_free(self, key: Hashable) -> bool:
        """Whether a turn can be had without a wait."""
        return self._taken[key] < self._at_once

    def has_room(self, key: Hashable, party: str, waiting_max: int) -> bool:
        """Whether one more of the party may wait, as `fairness.has_room` has it."""
        line = self._waiting.get(key)
        return waiting_max > 0 if line is None else line.has_room(party, waiting_max)

    def count(self, key: Hashable) -> int:
        """How many have a turn or wait for one."""
        return self._taken[key] + len(self._waiting.get(key, ()))

    def count_all(self) -> int:
        """The same over all keys."""
        return sum(map(self.count, self._taken))

    @asynccontextmanager
    async def take(self, key: Hashable, party: str = "", *, is_first: bool = False) -> AsyncIterator[None]:
        """Wait for a turn, and have it."""
        end = await self.begin(key, party, is_first=is_first)
        try:
            yield
        finally:
            end()

    async def begin(self, key: Hashable, party: str = "", *, is_first: bool = False) -> Callable[[], None]:
        """Wait for a turn; what ends it, which is idempotent. One that `is_first` goes before the others of its party."""
        loop = asyncio.get_running_loop()
        if self.is_free(key):
            self._taken[key] += 1
        else:
            await self._wait(key, party, loop.create_future(), is_first=is_first)
        is_over = False
        timer: asyncio.TimerHandle | None

        def end() -> None:
            nonlocal is_over, timer
            if timer is not None:
                timer.cancel()
            if not is_over:
                is_over, timer = True, None
                self._hand_on(key)

        timer = None if self._turn_s is None else loop.call_later(self._turn_s, end)
        return end

    async def _wait(self, key: Hashable, party: str, turn: asyncio.Future[None], *, is_first: bool) -> None:
        line = self._waiting.setdefault(key, FairLine())
        line.append(party, turn, is_first=is_first)
        try:
            await turn
        except asyncio.CancelledError:
            if not turn.cancelled():  # it had come just now
                self._hand_on(key)
            line.discard(party, turn)
            raise

    def _hand_on(self, key: Hashable) -> None:
        line = self._waiting.get(key)
        while line:
            if not (turn := line.pop()).done():
                turn.set_result(None)
                return
        self._waiting.pop(key, None)
        self._taken[key] -= 1
        if not self._taken[key]:
            del self._taken[key]
