"""Keeps what a migration sends within a rate, over all its copies."""

from __future__ import annotations

from collections.abc import Callable

from meshnode.ports import Clock


class RateLimit:
    """Bytes a second; whoever is ahead of it waits."""

    def __init__(self, clock: Clock, bytes_per_s: Callable[[], int]) -> None:
        """`bytes_per_s` is asked each time; 0: no bound."""
        self._clock = clock
        self._bytes_per_s = bytes_per_s
        self._free_at_ms = 0.0
        self.sent_bytes = 0

    async def wait(self, size_bytes: int) -> None:
        """Return when so many more bytes may go."""
        if (ahead_ms := self.count(size_bytes)) > 1:
            await self._clock.sleep(int(ahead_ms))

    def count(self, size_bytes: int) -> float:
        """Count bytes, which those that come later wait for; the milliseconds by which all are ahead of the rate."""
        self.sent_bytes += size_bytes
        rate = self._bytes_per_s()
        if not rate:
            return 0
        now_ms = self._clock.monotonic_ms()
        self._free_at_ms = max(self._free_at_ms, now_ms) + size_bytes * 1_000 / rate
        return self._free_at_ms - now_ms
