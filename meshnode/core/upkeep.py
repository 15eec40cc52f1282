"""Decides which packs of a replica are combined, and when: as few rewrites as keep the packs few.

    objects   5  7  9  | 40 | 100 | 9000       each pack at least FACTOR times everything before it
              combined                         -> 21 | 40 | 100 | 9000

Every push leaves a pack, and every read looks into all of them. Combined are the smallest packs, as many as it takes
until each remaining one is large against what lies before it; so each object is rewritten a logarithmic number of
times, and the large old packs are left alone.

    objects   5  7  9  | 5000  5000  5000      of those, what earlier combinations made waits while there is room for it

Else it would be searched for deltas again each time that a few dozen pushes have come.

A large combination takes minutes, in which packs go on coming. They are combined beside it, as long as that is much less
work: what is slow never keeps the packs from staying few.

Between packs git looks for deltas anew for each clone. So when a flood of pushes is over, what it left beside the largest pack goes into
that one, unless it is a small part.

Source: the geometric repack of git-repack(1).
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

from meshnode.base.quick_dataclass import dataclass

FACTOR: Final = 2
WAITING_FACTOR: Final = 4
"""A pack with so many times the objects of the middle one is no push among the others."""
WAITING_OBJECTS: Final = 4_000
"""Fewer are written again in a moment, and shrink by it; a pack that waits brings the next combination nearer."""
WAITING_PART: Final = 3
"""Packs wait while a combination leaves a third of those from which on the next one is due."""
BESIDE_FACTOR: Final = 4
"""A combination may begin beside another of the same replica that has so many times its bytes: it is over sooner."""
GRAPH_OBJECTS: Final = 20_000
"""A history of some thousand commits. To tell how two of 60,000 are related git takes 0.4 s, and 0.02 s with a commit graph."""
AT_REST_OBJECTS: Final = 10_000
"""Objects beside the largest pack that cost each clone a sixth of a second."""
AT_REST_FACTOR: Final = 16
"""The largest pack of a replica at rest is written again for a sixteenth more, not for less."""
AT_REST_BYTES_MAX: Final = 1 << 30
URGENT_FACTOR: Final = 2
"""With this many times the packs from which on some are combined, a replica waits for no other one's turn."""


@dataclass(frozen=True, slots=True)
class PackFacts:
    """One pack of a replica's own directory."""

    name: str
    """`pack-<hash>`, without a suffix."""
    objects: int
    is_kept: bool = False
    """Marked to be left as it is."""
    size_bytes: int = 0
    is_after_graph: bool = False
    """Whether it came after the commit graph was written last."""


def plan_combination(packs: Sequence[PackFacts], packs_min: int) -> tuple[PackFacts, ...]:
    """The packs to make one of, smallest first; none where there are fewer than `packs_min` or nothing is gained."""
    loose = sorted((pack for pack in packs if not pack.is_kept), key=lambda pack: (pack.objects, pack.name))
    if len(loose) < max(packs_min, 2):
        return ()
    due = _out_of_progression(loose)
    if not due:
        return ()
    large = max(WAITING_OBJECTS, WAITING_FACTOR * due[len(due) // 2].objects)
    small = _out_of_progression([pack for pack in due if pack.objects < large])
    return small if small and len(loose) - len(small) + 1 <= packs_min // WAITING_PART else due


def _out_of_progression(ascending: Sequence[PackFacts]) -> tuple[PackFacts, ...]:
    """The smallest packs, up to the last one that is not large against those before it."""
    total = sum(pack.objects for pack in ascending)
    split = len(ascending)
    while split > 0 and ascending[split - 1].objects >= FACTOR * (total - ascending[split - 1].objects):
        total -= ascending[split - 1].objects
        split -= 1
    return tuple(ascending[:split]) if split > 1 else ()


def plan_at_rest(packs: Sequence[PackFacts]) -> tuple[PackFacts, ...]:
    """All packs, where clones gain from having one that is not too much work; else none."""
    loose = tuple(pack for pack in packs if not pack.is_kept)
    largest = max((pack.objects for pack in loose), default=0)
    others = sum(pack.objects for pack in loose) - largest
    return (
        loose
        if others >= max(AT_REST_OBJECTS, largest // AT_REST_FACTOR) and size_of(loose) <= AT_REST_BYTES_MAX
        else ()
    )


def may_run_beside(chosen: Sequence[PackFacts], running: Collection[int]) -> bool:
    """Whether a combination may begin while others of the replica are running; `running` are their bytes."""
    return size_of(chosen) * BESIDE_FACTOR <= min(running, default=size_of(chosen) * BESIDE_FACTOR)


def is_graph_due(packs: Sequence[PackFacts]) -> bool:
    """Whether so much came since the commit graph was written that git takes long to walk through it."""
    return sum(pack.objects for pack in packs if pack.is_after_graph) >= GRAPH_OBJECTS


def size_of(packs: Sequence[PackFacts]) -> int:
    """Bytes of several packs."""
    return sum(pack.size_bytes for pack in packs)


def is_urgent(packs: int, packs_min: int) -> bool:
    """Whether a replica has so many packs that it must not wait for another replica of the repository."""
    return packs >= URGENT_FACTOR * packs_min
