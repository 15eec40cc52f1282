"""Tells code deep below the servers that it works for a read of the API, which may have to stand back.

A read that holds a lock, or waits for one, does not: a write may be waiting behind it.
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import Final


class Reading:
    """One read."""

    __slots__ = ("has_asked_git", "is_over", "kind", "locks", "messages")

    def __init__(self, caller: str, method: str) -> None:
        self.kind: Final = f"{method} {caller}"
        """Reads of one kind wait in one line, and the lines alternate."""
        self.locks = 0
        """How many it holds or waits for."""
        self.has_asked_git = False
        self.messages = 0
        """How many of its answer went out since it went to the end of its line."""
        self.is_over = False
        """Tasks that it has left behind work for others."""


READING: Final[ContextVar[Reading | None]] = ContextVar("meshnode_reading", default=None)
"""The read that is served now, in tasks that it began too."""


def read_that_may_wait() -> Reading | None:
    """The read that is served now, unless it keeps others waiting."""
    reading = READING.get()
    return None if reading is None or reading.locks or reading.is_over else reading
