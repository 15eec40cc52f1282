"""Looks once into the catalog for a key that is not known: a node that has just joined, or signs with a new key.

Rule: strangers can make keys up, so the catalog is read for them at most once a second, whoever asks; a call that comes
while that is being read waits for it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from meshnode.base.errors import CatalogUnavailable, Overloaded
from meshnode.ports import Clock

PAUSE_MS: Final = 1_000
WAITING_MAX: Final = 128
"""Calls that wait, each for two readings at most. They are strangers' until then, and must leave room to nodes."""


class KeySearch:
    """Reads the list of keys again, seldom."""

    def __init__(self, read: Callable[[], Awaitable[None]], clock: Clock, *, pause_ms: int = PAUSE_MS) -> None:
        self._read = read
        self._clock = clock
        self._pause_ms = pause_ms
        self._turn = asyncio.Lock()
        self._began_ms: int | None = None
        self._waiting = 0
        self._readings = 0
        """Those that came to their end."""

    async def look(self) -> bool:
        """Whether a list has come since this was asked, so that it is worth another try. Raises Overloaded."""
        if self._waiting >= WAITING_MAX:
            raise Overloaded("too many calls with a key that is not known here", retry_after_ms=self._pause_ms)
        readings = self._readings
        self._waiting += 1
        try:
            await self._read_if_due()
        finally:
            self._waiting -= 1
        return self._readings > readings

    async def _read_if_due(self) -> None:
        asked_ms = self._clock.monotonic_ms()
        async with self._turn:
            now_ms, began_ms = self._clock.monotonic_ms(), self._began_ms
            if began_ms is None or (began_ms < asked_ms and began_ms + self._pause_ms <= now_ms):
                self._began_ms = now_ms
                with suppress(CatalogUnavailable):
                    await self._read()
                    self._readings += 1
