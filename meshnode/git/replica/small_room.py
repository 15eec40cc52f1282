"""Bounds what the small pushes of a node inflate to, all together: a pack of 200 bytes may make megabytes."""

from __future__ import annotations

import asyncio
from collections.abc import Hashable
from contextlib import suppress
from typing import Final

FREE_BYTES_MAX: Final = 128 << 10
"""What each may have uncounted: no more than its pack may be, and their number has a limit."""
FIRST_BYTES_MAX: Final = 2 * FREE_BYTES_MAX
"""What the pack of a new repository may grow to by its deltas: every replica holds it uncounted until the round is over."""
BYTES_MAX: Final = 96 << 20
"""What the others may have together. Their entries take up to as much again, and so do their bases for a moment."""
WAIT_MS: Final = 20_000
"""A thousand pushes of a megabyte are written in about that time."""


class SmallRoom:
    """Who has how much, and who waits. Whoever fits goes ahead of those who do not."""

    def __init__(self) -> None:
        self._taken: dict[Hashable, int] = {}
        self._size_bytes = 0
        self._waiting: dict[Hashable, tuple[int, asyncio.Event]] = {}

    def take(self, push: Hashable, size_bytes: int) -> bool:
        """Whether a push may have so much at once, until `release`."""
        if size_bytes <= FREE_BYTES_MAX:
            return True
        if self._size_bytes + size_bytes > BYTES_MAX:
            return False
        self._taken[push] = self._taken.get(push, 0) + size_bytes
        self._size_bytes += size_bytes
        return True

    async def wait_for(self, push: Hashable, size_bytes: int) -> bool:
        """`take` as soon as there is room; False where none has come in time. To be released however it ends."""
        if self.take(push, size_bytes):
            return True
        _, given = self._waiting[push] = size_bytes, asyncio.Event()
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(WAIT_MS / 1_000):
                    await given.wait()
        finally:
            del self._waiting[push]
        return given.is_set()

    def release(self, push: Hashable) -> None:
        """Give back what a push has. Idempotent."""
        if size_bytes := self._taken.pop(push, 0):
            self._size_bytes -= size_bytes
            for other, (wanted_bytes, given) in self._waiting.items():
                if not given.is_set() and self.take(other, wanted_bytes):
                    given.set()
