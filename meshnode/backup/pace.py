"""Keeps a backup from being in the way: how many bytes a second are taken in, and who gets the processor first."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import Final

from meshnode.ports import Clock

NICENESS: Final = 10


def stand_back() -> None:
    """Have this process leave the processor to nodes and clients on the same machine. For good."""
    with suppress(PermissionError):  # a sandbox may forbid it
        os.nice(NICENESS)


class Pace:
    """An average rate, kept over all that share it; what was not used in the last second is lost."""

    def __init__(self, clock: Clock, bytes_per_s_max: int) -> None:
        """0: no bound."""
        self._clock = clock
        self._rate = bytes_per_s_max
        self._free_at_ms = 0.0

    async def take(self, size: int) -> None:
        """Wait until `size` more bytes may come."""
        if not self._rate:
            return
        now_ms = self._clock.monotonic_ms()
        self._free_at_ms = max(self._free_at_ms, now_ms - 1_000) + size * 1_000 / self._rate
        if self._free_at_ms > now_ms:
            await self._clock.sleep(int(self._free_at_ms - now_ms))
