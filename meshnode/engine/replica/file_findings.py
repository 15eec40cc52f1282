"""Remembers what was found of replicas' files, so that asking for what is nowhere stays cheap (`own_faults.py`).

Git reads an index unchecked, and takes what a damaged one hides for absent, as it does a pack that is gone. Damage shows when a file is read from the disk anew: mostly
in a replica that nobody has asked for long, of which nothing is remembered.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from meshnode.base.errors import DeadlineExceeded, Hindered, Overloaded
from meshnode.base.keyed_locks import KeyedLocks
from meshnode.base.lru import LruCache
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.activity import Copy, NodeActivity
from meshnode.ports import Clock, ReplicaReader

SOUND_MS: Final = 600_000
"""How long a replica counts as sound."""
DAMAGED_MS: Final = 10_000
"""How long it counts as damaged: somebody may put a file back."""
UNSURE_MS: Final = 60_000
"""How long it is believed where git could not be asked: a busy node is not to wait for that at each refusal."""
HARMLESS_MS: Final = 3_600_000
"""How long a doubt counts as settled. Not for ever: a fork's goes on to its parent, whose scrub may come to no end."""
REPLICAS_MAX: Final = 5_000
LOST_COMMITS: Final = "commits that references lead to are missing"


class _Look(NamedTuple):
    number: int
    """How many had begun before it."""
    copy: Copy
    until_ms: int
    damage: Sequence[str]


class FileFindings:
    """Those of the replicas that were last asked in vain."""

    def __init__(self, reader: ReplicaReader, activity: NodeActivity, clock: Clock) -> None:
        self._reader = reader
        self._activity = activity
        self._clock = clock
        self._looks = KeyedLocks()
        self._begun = 0
        self._found: LruCache[ReplicaKey, _Look] = LruCache(REPLICAS_MAX)
        self._harmless: LruCache[tuple[ReplicaKey, str], int] = LruCache(REPLICAS_MAX)

    async def damage(self, key: ReplicaKey, *, is_fresh: bool = False) -> Sequence[str]:
        """What names of files do not show, in words: damaged indexes, lost commits. Raises Corrupt.

        By the last look; where it `is_fresh`, by one that begins from now on, which all share who wait for it.
        """
        first = self._begun if is_fresh else 0
        async with self._looks.hold((key, is_fresh)):
            look = self._found.get(key)
            if look is None or look.number < first or look.copy.is_gone or self._clock.monotonic_ms() >= look.until_ms:
                look = await self._look(key)
                self._found.put(key, look)
            return look.damage

    async def _look(self, key: ReplicaKey) -> _Look:
        number, copy, sound_ms = self._begun, self._activity.copy_of(key), SOUND_MS
        self._begun += 1
        damage = await self._reader.damaged_indexes(key)
        try:
            if not damage and await self._reader.has_lost_commits(key):
                damage = [LOST_COMMITS]
        except (DeadlineExceeded, Hindered, Overloaded):
            sound_ms = UNSURE_MS
        return _Look(number, copy, self._clock.monotonic_ms() + (DAMAGED_MS if damage else sound_ms), damage)

    def note_harmless(self, key: ReplicaKey, reason: str) -> None:
        """A replica that was doubted for `reason` has all that its references lead to."""
        self._harmless.put((key, reason), self._clock.monotonic_ms() + HARMLESS_MS)

    def is_harmless(self, key: ReplicaKey, reason: str) -> bool:
        """Whether that was noted lately."""
        return self._clock.monotonic_ms() < (self._harmless.get((key, reason)) or 0)
