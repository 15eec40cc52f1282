"""Bounds what the small pushes of a node inflate to, all together: a pack of 200 bytes may make megabytes."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final

FREE_BYTES_MAX: Final = 128 << 10
"""What each may have uncounted: no more than its pack may be, and their number has a limit."""
BYTES_MAX: Final = 96 << 20
"""What the others may have together. Their entries take up to as much again, and so do their bases for a moment."""


class SmallRoom:
    """Who has how much."""

    def __init__(self) -> None:
        self._taken: dict[Hashable, int] = {}
        self._size_bytes = 0

    def take(self, push: Hashable, size_bytes: int) -> bool:
        """Whether a push may have so much, until `release`; git takes it in otherwise."""
        if size_bytes <= FREE_BYTES_MAX:
            return True
        self.release(push)
        if self._size_bytes + size_bytes > BYTES_MAX:
            return False
        self._taken[push] = size_bytes
        self._size_bytes += size_bytes
        return True

    def release(self, push: Hashable) -> None:
        """Give back what a push has. Idempotent."""
        self._size_bytes -= self._taken.pop(push, 0)
