"""Says how hard git looks for deltas when it combines a replica's packs: as hard as that paid the last time.

    the last search saved next to nothing    each object is tried against one other, which shows when that changes
    the same, of a flood                     three floods in four are only copied
    else                                     against four

The search is four fifths of a combination. Edited text shrinks by it; what is generated anew, compressed or encrypted
does not shrink at all. Git never tries two objects of one pack against each other again, so the search is left out only for floods: what
a combination of a few small pushes left whole would stay so for ever, and costs little to search.
"""

from __future__ import annotations

from collections.abc import Sequence
from statistics import median_low
from typing import Final

from meshnode.base.lru import LruCache
from meshnode.core.round import ReplicaKey
from meshnode.core.upkeep import PackFacts, size_of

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
COPIES: Final = 3
"""Floods that are copied after one was searched in vain."""
REPLICAS_MAX: Final = 1_000


class DeltaSearch:
    """Remembers the replicas where a search did not pay; one that is forgotten gets a whole one."""

    def __init__(self) -> None:
        self._lean: LruCache[ReplicaKey, int] = LruCache(REPLICAS_MAX)
        """Each with the number of floods that are still to be copied."""

    def window(self, key: ReplicaKey, packs: Sequence[PackFacts]) -> int:
        """Give `--window` of `git pack-objects` for these packs; 0 searches nothing."""
        copies = self._lean.get(key)
        if copies is None:
            return WINDOW
        return 0 if copies and _is_flood(packs) else WINDOW_LEAN

    def note(self, key: ReplicaKey, packs: Sequence[PackFacts], window: int, made_bytes: int) -> None:
        """Learn from the size of the pack that `packs` became."""
        if not window:
            if copies := self._lean.get(key):
                self._lean.put(key, copies - 1)
        elif len(packs) >= PACKS_MIN:
            pushed_bytes = len(packs) * median_low(pack.size_bytes for pack in packs)
            if (size_of(packs) - made_bytes) * SAVED_PART < pushed_bytes:
                self._lean.put(key, COPIES if _is_flood(packs) else 0)
            else:
                self._lean.drop(key)


def _is_flood(packs: Sequence[PackFacts]) -> bool:
    """Whether pushes brought very many objects; a large pack among them is none of theirs."""
    return len(packs) >= PACKS_MIN and len(packs) * median_low(pack.objects for pack in packs) >= FLOOD_OBJECTS
