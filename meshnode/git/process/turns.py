"""Lets a few short pieces of work on one thing go at once, and the others in the order of their coming.

A turn ends by itself after a while, though its work goes on: what takes long keeps nobody waiting for long.
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import AsyncIterator, Hashable
from contextlib import asynccontextmanager


class Turns:
    """By key; nothing is kept of one that nobody has a turn at."""

    def __init__(self, *, at_once: int, turn_ms: int) -> None:
        self._at_once = at_once
        self._turn_s = turn_ms / 1_000
        self._taken: Counter[Hashable] = Counter()
        self._waiting: dict[Hashable, deque[asyncio.Future[None]]] = {}

    @asynccontextmanager
    async def take(self, key: Hashable) -> AsyncIterator[None]:
        """Wait for a turn, and have it."""
        loop = asyncio.get_running_loop()
        if self._taken[key] < self._at_once:
            self._taken[key] += 1
        else:
            await self._wait(key, loop.create_future())
        is_over = False

        def end() -> None:
            nonlocal is_over
            if not is_over:
                is_over = True
                self._hand_on(key)

        timer = loop.call_later(self._turn_s, end)
        try:
            yield
        finally:
            timer.cancel()
            end()

    async def _wait(self, key: Hashable, turn: asyncio.Future[None]) -> None:
        self._waiting.setdefault(key, deque()).append(turn)
        try:
            await turn
        except asyncio.CancelledError:
            if not turn.cancelled():  # it had come just now
                self._hand_on(key)
            raise

    def _hand_on(self, key: Hashable) -> None:
        waiting = self._waiting.get(key)
        while waiting:
            turn = waiting.popleft()
            if not turn.done():
                turn.set_result(None)
                return
        self._waiting.pop(key, None)
        self._taken[key] -= 1
        if not self._taken[key]:
            del self._taken[key]
