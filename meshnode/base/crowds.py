"""Ends a wait for company when everybody is there: writers that were answered together come back together.

    the first is back --> were there several a moment ago? --> it waits until as many do, no more come, or `CompanyWait` is over

So those who write in a closed loop stay one round, and nobody stands idle for writers that do not exist.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Sized
from typing import Final, Generic, TypeVar

from meshnode.base.company import MET_MS, CompanyWait
from meshnode.base.lru import LruCache
from meshnode.base.quick_dataclass import dataclass

K = TypeVar("K")
T = TypeVar("T")

PAUSES: Final = 4
"""Parts of a wait, at least. It ends after one in which nobody has come, where the processor has time again: the others have done their work."""
PATIENCE: Final = 3
"""How many times as long regulars are waited for where other places have work meanwhile."""
REGULAR_MEETINGS: Final = 4
MEETINGS_MAX: Final = 6
"""Writers are regulars from the first count on; it stops at the second. Those who pause between writes meet by chance, and would wait in vain."""
PLACES_MAX: Final = 10_000
"""One that is forgotten begins without a wait."""


@dataclass(eq=False, slots=True)
class _Crowd:
    """The writers of one place."""

    inside: int = 0
    most: int = 0
    """Most that were inside at once since the last wait ended."""
    most_before: int = 0
    """The same between that wait and the one before it."""
    has_met: bool = False
    """Whether one has come to others since the last wait ended."""
    meetings: int = 0
    """One up for each wait at whose end that was so, one down for each other."""
    left_s: float = -math.inf
    on_entry: Callable[[], None] | None = None

    def end_wait(self) -> None:
        """Begin to count anew."""
        self.most_before, self.most = self.most, self.inside
        self.meetings = min(self.meetings + 1, MEETINGS_MAX) if self.has_met else max(self.meetings - 1, 0)
        self.has_met = False


class Crowds(Generic[K]):
    """The writers of many places; at each, one waits for the others at a time."""

    def __init__(self, wait: CompanyWait, enough: int, *, pause_ms_max: float = math.inf) -> None:
        """No more than `enough` are waited for; a part of a wait is no longer than `pause_ms_max`."""
        self._pause_ms_max = pause_ms_max
        self._wait = wait
        self._enough = enough
        self._crowds: LruCache[K, _Crowd] = LruCache(PLACES_MAX)

    def company(self, place: K) -> int:
        """How many others a writer who comes now meets, or is likely to."""
        crowd = self._crowds.peek(place)
        if crowd is None or (not crowd.inside and asyncio.get_running_loop().time() - crowd.left_s >= MET_MS / 1_000):
            return 0
        return max(crowd.inside, crowd.most - 1, crowd.most_before - 1)

    async def join(self, place: K, answer: Awaitable[T]) -> T:
        """Count as a writer of a place until `answer` is there. The caller is among those who wait there already."""
        crowd = self._crowds.get(place)
        if crowd is None:
            self._crowds.put(place, crowd := _Crowd())
        crowd.inside += 1
        crowd.most = max(crowd.most, crowd.inside)
        if crowd.inside > 1:
            crowd.has_met = True
            self._wait.time_turn()
        if crowd.on_entry is not None:
            crowd.on_entry()
        try:
            return await answer
        finally:
            crowd.inside -= 1
            crowd.left_s = asyncio.get_running_loop().time()

    async def gather(
        self, place: K, waiting: Sized, *, is_behind_others: bool = False, has_other_work: bool = False
    ) -> None:
        """Return when no more are to be waited for beside those who are `waiting`, which grows meanwhile.

        `is_behind_others`: those who are inside and do not wait are answered together with these, so they cannot come back before.
        `has_other_work`: the node does not stand idle meanwhile, so regulars are waited for longer, in parts without a limit of their own.
        """
        crowd = self._crowds.get(place)
        if crowd is None:
            return
        expected = min(max(crowd.most, crowd.most_before), self._enough)
        if is_behind_others:
            expected -= crowd.inside - len(waiting)
        if expected > 1 and (crowd.inside > 1 or asyncio.get_running_loop().time() - crowd.left_s < MET_MS / 1_000):
            is_patient = has_other_work and crowd.meetings >= REGULAR_MEETINGS
            wait_ms = await self._wait.begin_known_ms() * (PATIENCE if is_patient else 1)
            pause_ms = min(wait_ms / PAUSES, math.inf if is_patient else self._pause_ms_max)
            now_s = asyncio.get_running_loop().time
            last_s = now_s() + (wait_ms - pause_ms / 2) / 1_000
            while now_s() < last_s:
                before = len(waiting)
                if before >= expected:
                    break
                await _wait_until(crowd, lambda: len(waiting) >= expected, pause_ms)
                if len(waiting) == before and not await self._wait.is_still_busy():
                    break
        crowd.end_wait()


async def _wait_until(crowd: _Crowd, are_all_there: Callable[[], bool], time_ms: float) -> None:
    over = asyncio.Event()
    timer = asyncio.get_running_loop().call_later(time_ms / 1_000, over.set)
    crowd.on_entry = lambda: over.set() if are_all_there() else None
    try:
        await over.wait()
    finally:
        crowd.on_entry = None
        timer.cancel()
