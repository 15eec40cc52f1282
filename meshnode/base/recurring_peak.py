"""Knows how long something takes at its worst, where that keeps coming back. A median hides it: few cases end while all are slow."""

from __future__ import annotations

from typing import Final

KEPT_S: Final = 30
TIMES: Final = 3
"""What one pause has held up ends in the same second, or in two."""


class RecurringPeak:
    """The longest duration that was reached in `TIMES` of the last `KEPT_S` seconds."""

    def __init__(self) -> None:
        self._longest_ms: dict[int, int] = {}
        """For each second, oldest first."""

    def note(self, duration_ms: int, now_ms: int) -> None:
        """Take in one that has ended now."""
        self._forget(now_ms)
        second = now_ms // 1_000
        self._longest_ms[second] = max(duration_ms, self._longest_ms.get(second, 0))

    def ms(self, now_ms: int) -> int:
        """0 where there were too few."""
        self._forget(now_ms)
        return sorted(self._longest_ms.values())[-TIMES] if len(self._longest_ms) >= TIMES else 0

    def _forget(self, now_ms: int) -> None:
        while self._longest_ms and (oldest := next(iter(self._longest_ms))) <= now_ms // 1_000 - KEPT_S:
            del self._longest_ms[oldest]
