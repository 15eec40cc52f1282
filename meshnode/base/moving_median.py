"""Knows how long something has usually taken of late, so that a wait can follow the load and not one slow case."""

from __future__ import annotations

from collections import deque
from typing import Final

SAMPLES: Final = 15


class MovingMedian:
    """The median of the last `SAMPLES` durations; those that have not come yet count as 0."""

    def __init__(self) -> None:
        self._samples_ms = deque([0.0] * SAMPLES, SAMPLES)
        self.ms = 0.0

    def note(self, duration_ms: float) -> None:
        """Take in one more."""
        self._samples_ms.append(duration_ms)
        self.ms = sorted(self._samples_ms)[SAMPLES // 2]
