"""Says how hard git looks for deltas when it combines a replica's packs: as hard as that paid the last time.

    the last search saved next to nothing    each object is tried against one other, which shows when that changes
    else                                     against four

The search is four fifths of a combination. Edited text shrinks by it; what is generated anew, compressed or encrypted
does not shrink at all. Git never tries two objects of one pack against each other again, so the search is never left out: what a combination
of a few small pushes left whole would stay so for ever.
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
REPLICAS_MAX: Final = 1_000


class DeltaSearch:
    """Remembers the replicas where a search did not pay; one that is forgotten gets a whole one."""

    def __init__(self) -> None:
        self._lean: LruCache[ReplicaKey, int] = LruCache(REPLICAS_MAX)

    def window(self, key: ReplicaKey) -> int:
        """Give `--window` of `git pack-objects`."""
        return self._lean.get(key) or WINDOW

    def note(self, key: ReplicaKey, packs: Sequence[PackFacts], made_bytes: int) -> None:
        """Learn from the size of the pack that `packs` became."""
        if len(packs) < PACKS_MIN:
            return
        pushed_bytes = len(packs) * median_low(pack.size_bytes for pack in packs)
        if (size_of(packs) - made_bytes) * SAVED_PART < pushed_bytes:
            self._lean.put(key, WINDOW_LEAN)
        else:
            self._lean.drop(key)
