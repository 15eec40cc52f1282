"""One lock a key, in order of arrival, and nothing at all for a key that nobody holds.

A write takes a dozen, nearly all of them free: such a turn costs one entry of a dictionary.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Hashable
from typing import TypeAlias

from meshnode.base.reading import READING

Held: TypeAlias = "dict[Hashable, deque[asyncio.Future[None]] | None]"
"""The keys that are held, each with those who wait for it."""


class KeyedLocks:
    """Nothing bounds how many wait for one, or how long."""

    def __init__(self) -> None:
        self._held: Held = {}

    def hold(self, key: Hashable) -> Turn:
        """Hold the key's lock."""
        return Turn(self._held, key)


class Turn:
    """Holds a key inside."""

    __slots__ = ("_held", "_key")

    def __init__(self, held: Held, key: Hashable) -> None:
        self._held = held
        self._key = key

    def locked(self) -> bool:
        """Whether anybody holds the key."""
        return self._key in self._held

    async def __aenter__(self) -> None:
        if (reading := READING.get()) is not None:
            reading.locks += 1
        if self._key in self._held:
            await self._wait()
        else:
            self._held[self._key] = None

    async def __aexit__(self, *_: object) -> None:
        self._leave()

    def _leave(self) -> None:
        _count_off()
        self._pass_on()

    async def _wait(self) -> None:
        waiting = self._held[self._key]
        if waiting is None:
            waiting = self._held[self._key] = deque()
        mine = asyncio.get_running_loop().create_future()
        waiting.append(mine)
        try:
            await mine
        except BaseException:
            _count_off()
            if mine.done() and not mine.cancelled():
                self._pass_on()
            elif mine in waiting:
                waiting.remove(mine)
            raise

    def _pass_on(self) -> None:
        waiting = self._held[self._key]
        while waiting:
            if not (following := waiting.popleft()).done():
                following.set_result(None)
                return
        del self._held[self._key]


def _count_off() -> None:
    if (reading := READING.get()) is not None:
        reading.locks -= 1
