"""Remembers what was found of replicas' files, so that asking for what is nowhere stays cheap (`own_faults.py`).

Git reads an index unchecked, and takes what a damaged one hides for absent, as it does a pack that is gone. Damage shows when a file is read from the disk anew: mostly
in a replica that nobody has asked for long, of which nothing is remembered.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from meshnode.base.keyed_locks import KeyedLocks
from meshnode.base.lru import LruCache
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.activity import Copy, NodeActivity
from meshnode.ports import Clock, ReplicaReader

SOUND_MS: Final = 600_000
"""How long a replica counts as sound."""
DAMAGED_MS: Final = 10_000
"""How long it counts as damaged: somebody may put a file back."""
HARMLESS_MS: Final = 3_600_000
"""How long a doubt counts as settled. Not for ever: a fork's goes on to its parent, whose scrub may come to no end."""
REPLICAS_MAX: Final = 5_000
LOST_COMMITS: Final = "commits that references lead to are missing"


class FileFindings:
    """Those of the replicas that were last asked in vain."""

    def __init__(self, reader: ReplicaReader, activity: NodeActivity, clock: Clock) -> None:
        self._reader = reader
        self._activity = activity
        self._clock = clock
        self._looks = KeyedLocks()
        self._found: LruCache[ReplicaKey, tuple[Copy, int, Sequence[str]]] = LruCache(REPLICAS_MAX)
        self._harmless: LruCache[tuple[ReplicaKey, str], int] = LruCache(REPLICAS_MAX)

    async def damage(self, key: ReplicaKey, *, is_fresh: bool = False) -> Sequence[str]:
        """What names of files do not show, in words: damaged indexes, lost commits; by the last look, unless it `is_fresh`. Raises Corrupt."""
        async with self._looks.hold((key, is_fresh)):
            if not is_fresh and (known := self._found.get(key)) is not None:
                copy, until_ms, damaged = known
                if not copy.is_gone and self._clock.monotonic_ms() < until_ms:
                    return damaged
            copy = self._activity.copy_of(key)
            damaged = await self._reader.damaged_indexes(key)
            if not damaged and await self._reader.has_lost_commits(key):
                damaged = [LOST_COMMITS]
            self._found.put(key, (copy, self._clock.monotonic_ms() + (DAMAGED_MS if damaged else SOUND_MS), damaged))
            return damaged

    def note_harmless(self, key: ReplicaKey, reason: str) -> None:
        """A replica that was doubted for `reason` has all that its references lead to."""
        self._harmless.put((key, reason), self._clock.monotonic_ms() + HARMLESS_MS)

    def is_harmless(self, key: ReplicaKey, reason: str) -> bool:
        """Whether that was noted lately."""
        return self._clock.monotonic_ms() < (self._harmless.get((key, reason)) or 0)
