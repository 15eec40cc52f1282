"""Says how hard git looks for deltas when it combines a replica's packs: as hard as that pays.

    the last search paid                          each object is tried against four others
    else, a flood like one that did not shrink    no search; each fourth time as below
    else, a flood                                 a sample is searched: the same where that shrinks, else no search at all
    else, the last search saved next to nothing   against one other, which shows when that changes

The search is four fifths of a combination. Edited text shrinks by it; what is generated anew, compressed or encrypted
does not shrink at all. Git never tries two objects of one pack against each other again, so the search is left out only for floods: what
a combination of a few small pushes left whole would stay so for ever, and costs little to search.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from statistics import median_low
from typing import Final

from meshnode.base.lru import LruCache
from meshnode.core.round import ReplicaKey
from meshnode.core.upkeep import WAITING_FACTOR, PackFacts, size_of

WINDOW: Final = 4
"""Objects that each one is tried against. Git's own ten take up to twice as long, for packs of source code that are 4 to 6 % smaller."""
WINDOW_LEAN: Final = 1
"""Takes half the time where nothing is found. Packs of source code would be a fifth to a half larger."""
PACKS_MIN: Final = 16
"""Of so many packs the middle one is as a push left it. Those that were searched before shrink no more, whatever they hold."""
SAVED_PART: Final = 10
"""A search pays that saves a tenth of what pushes brought."""
FLOOD_OBJECTS: Final = 8_000
"""What some seconds of pushes by dozens of writers leave; a search takes a third of a second from here on."""
SAMPLE_PACKS: Final = 4
"""Of a flood. The more there are beside them, the less chance an object has to meet its like, and the less is asked."""
UNTRIED_MAX: Final = 3
"""Combinations in a row that go by an earlier sample, which takes half as long as all the rest of one."""
ALIKE_PART: Final = 20
"""Floods are alike whose objects differ by a twentieth in length at most: other writers seldom come so close."""
REPLICAS_MAX: Final = 1_000

Trial = Callable[[Sequence[PackFacts], int], Awaitable[int]]
"""Makes one pack of some with a window, only to tell its bytes."""


class DeltaSearch:
    """Remembers of some replicas whether their last search paid."""

    def __init__(self) -> None:
        self._has_paid: LruCache[ReplicaKey, bool] = LruCache(REPLICAS_MAX)
        self._in_vain: LruCache[ReplicaKey, tuple[float, int]] = LruCache(REPLICAS_MAX)
        """Of a flood whose sample did not shrink, the bytes for each object; and how many combinations may still go by that."""

    async def window(self, key: ReplicaKey, packs: Sequence[PackFacts], trial: Trial) -> int:
        """Give `--window` of `git pack-objects` for these packs; 0 searches nothing."""
        has_paid = self._has_paid.get(key)
        if has_paid or not _is_flood(packs):
            return WINDOW_LEAN if has_paid is False else WINDOW
        large = WAITING_FACTOR * median_low(pack.size_bytes for pack in packs)
        pushed = [pack for pack in packs if pack.size_bytes <= large]
        length = size_of(pushed) / sum(pack.objects for pack in pushed)
        tried_length, left = self._in_vain.get(key) or (0, 0)
        if left and abs(length - tried_length) * ALIKE_PART <= tried_length:
            self._in_vain.put(key, (tried_length, left - 1))
            return 0
        part = len(pushed) // SAMPLE_PACKS
        sample = pushed[::part][:SAMPLE_PACKS]
        saved_bytes = size_of(sample) - await trial(sample, WINDOW_LEAN)
        has_shrunk = saved_bytes * SAVED_PART * part >= size_of(sample)
        self._in_vain.put(key, (length, 0 if has_shrunk else UNTRIED_MAX))
        return WINDOW if has_shrunk else 0

    def note(self, key: ReplicaKey, packs: Sequence[PackFacts], made_bytes: int) -> None:
        """Learn from the size of the pack that `packs` became."""
        if len(packs) >= PACKS_MIN:
            pushed_bytes = len(packs) * median_low(pack.size_bytes for pack in packs)
            self._has_paid.put(key, (size_of(packs) - made_bytes) * SAVED_PART >= pushed_bytes)


def _is_flood(packs: Sequence[PackFacts]) -> bool:
    """Whether pushes brought very many objects; a large pack among them is none of theirs."""
    return len(packs) >= PACKS_MIN and len(packs) * median_low(pack.objects for pack in packs) >= FLOOD_OBJECTS
