"""Says how long work may wait for more of its kind at no cost: for as long as the processor is busy with other things anyway.

The wait is counted in turns of the event loop. One that has time to spare takes microseconds for each; one that has none a millisecond or
two, and so every request that it serves is slow. How long other nodes or disks take does not come into it.
"""

from __future__ import annotations

import asyncio
from typing import Final

MET_MS: Final = 500
"""How long after writes have met the next one expects company: those that went together are answered together, and their writers come
back together."""
_FADING: Final = 0.8
"""What the turns before count for after the next one."""
BUSY_TURN_S: Final = 0.000_9
"""Just short of the millisecond by which uvloop's clock goes."""
_KNOWN_S: Final = 2.0
"""Turns of longer ago say nothing of how busy the loop is."""


class CompanyWait:
    """So many turns, as long as they took of late, up to a limit."""

    def __init__(self, *, turns: int, time_ms_max: int) -> None:
        self._turns = turns
        self._time_ms_max = time_ms_max
        self._usual_ms: float | None = None
        self._is_timing = False
        self._timed_s = 0.0

    def begin_ms(self) -> int:
        """The length of a wait that begins now; this turn is timed for later ones."""
        self.time_turn()
        return min(int(self._usual_ms or 0), self._time_ms_max)

    async def begin_known_ms(self) -> int:
        """`begin_ms`, behind this turn where none of late is known: the first writes of a burst find the loop as busy as later ones."""
        self.time_turn()
        if self._usual_ms is None:
            await asyncio.sleep(0)
        return self.begin_ms()

    def time_turn(self) -> None:
        """Learn from the rest of this turn, for waits that may soon begin."""
        if self._is_timing:
            return
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        if now_s - self._timed_s > _KNOWN_S:
            self._usual_ms = None
        self._timed_s, self._is_timing = now_s, True
        loop.call_soon(self._note)

    async def is_still_busy(self) -> bool:
        """Whether the rest of this turn is as long as those of a loop without time to spare."""
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        await asyncio.sleep(0)
        return loop.time() - began_s > BUSY_TURN_S

    def _note(self) -> None:
        turns_ms = min(self._turns * 1_000 * (asyncio.get_running_loop().time() - self._timed_s), 2 * self._time_ms_max)
        self._usual_ms = turns_ms if self._usual_ms is None else _FADING * self._usual_ms + (1 - _FADING) * turns_ms
        self._is_timing = False
