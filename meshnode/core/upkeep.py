"""Decides which packs of a replica are combined, and when: as few rewrites as keep the packs few.

    objects   5  7  9  | 40 | 100 | 9000       each pack at least FACTOR times everything before it
              combined                         -> 21 | 40 | 100 | 9000

Every push leaves a pack, and every read looks into all of them. Combined are the smallest packs, as many as it takes
until each remaining one is large against what lies before it; so each object is rewritten a logarithmic number of
times, and the large old packs are left alone. A pack of a few large files counts by its bytes.

    objects   5  7  9  | 5000  5000  5000      of those, what earlier combinations made waits while there is room for it

Else it would be searched for deltas again each time that a few dozen pushes have come.

A large combination takes minutes, in which packs go on coming. They are combined beside it, as long as that is much less
work: what is slow never keeps the packs from staying few.

Between packs git looks for deltas anew for each clone. So when a flood of pushes is over, what it left beside the largest pack goes into
that one, unless it is a small part.

Small pushes are stored whole, so a few packs with few objects may be megabytes of one long file. At rest they are combined for their
bytes, by the same progression.

Source: the geometric repack of git-repack(1).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Final

from meshnode.base.quick_dataclass import dataclass

FACTOR: Final = 2
OBJECT_BYTES: Final = 16 << 10
"""To write so much again costs about what one object does."""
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
GRAPH_FLOOD_FACTOR: Final = 4
"""So many times as much may come while a flood lasts: for fewer commits, most of the work is to read and merge what the graph has."""
AT_REST_OBJECTS: Final = 10_000
"""Objects beside the largest pack that cost each clone a sixth of a second."""
AT_REST_FACTOR: Final = 16
"""The largest pack of a replica at rest is written again for a sixteenth more, not for less."""
AT_REST_BYTES_MAX: Final = 1 << 30
LONG_BYTES: Final = 1_500
"""A pack of long objects has so many for each. Commits to real sources bring 2 to 10 KB, deflated; files of 2 KB a third of it."""
HEAVY_BYTES: Final = 4 << 20
"""What some dozen edits of a lock file leave, and each clone has to search for deltas."""
PUSHED_BYTES_MAX: Final = 64 << 20
"""No larger pack is made of small pushes without a search."""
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

    @property
    def weight(self) -> int:
        """What it costs to write it again, in objects."""
        return max(self.objects, self.size_bytes // OBJECT_BYTES)

    @property
    def has_long_objects(self) -> bool:
        """Whether it looks like whole versions of real sources; deltas take far less."""
        return self.size_bytes >= LONG_BYTES * self.objects


def plan_combination(packs: Sequence[PackFacts], packs_min: int) -> tuple[PackFacts, ...]:
    """The packs to make one of, smallest first; none where there are fewer than `packs_min` or nothing is gained."""
    loose = [pack for pack in packs if not pack.is_kept]
    if len(loose) < max(packs_min, 2):
        return ()
    due = _out_of_progression(loose)
    if not due:
        return ()
    large = max(WAITING_OBJECTS, WAITING_FACTOR * due[len(due) // 2].weight)
    small = _out_of_progression([pack for pack in due if pack.weight < large])
    return small if small and len(loose) - len(small) + 1 <= packs_min // WAITING_PART else due


def _out_of_progression(
    packs: Sequence[PackFacts], weigh: Callable[[PackFacts], int] = lambda pack: pack.weight
) -> tuple[PackFacts, ...]:
    """The smallest packs, in order, up to the last one that is not large against those before it."""
    due = sorted(packs, key=lambda pack: (weigh(pack), pack.name))
    total = sum(map(weigh, due))
    while due and weigh(due[-1]) >= FACTOR * (total - weigh(due[-1])):
        total -= weigh(due.pop())
    return tuple(due)


def plan_at_rest(packs: Sequence[PackFacts]) -> tuple[PackFacts, ...]:
    """All packs, where clones gain from having one that is not too much work; else none."""
    loose = tuple(pack for pack in packs if not pack.is_kept)
    largest = max((pack.objects for pack in loose), default=0)
    others = sum(pack.objects for pack in loose) - largest
    if others >= max(AT_REST_OBJECTS, largest // AT_REST_FACTOR) and size_of(loose) <= AT_REST_BYTES_MAX:
        return loose
    return ()


def plan_heavy(packs: Sequence[PackFacts]) -> tuple[PackFacts, ...]:
    """The packs that are worth making one of for their bytes, however few they are."""
    long = [pack for pack in packs if pack.has_long_objects and not pack.is_kept]
    pushed = [pack for pack in long if pack.size_bytes <= PUSHED_BYTES_MAX]
    due = _out_of_progression(pushed, lambda pack: pack.size_bytes)
    return due if size_of(due[:-1]) >= HEAVY_BYTES and size_of(due) <= AT_REST_BYTES_MAX else ()


def may_run_beside(chosen: Sequence[PackFacts], running: Collection[int]) -> bool:
    """Whether a combination may begin while others of the replica are running; `running` are their bytes."""
    return size_of(chosen) * BESIDE_FACTOR <= min(running, default=size_of(chosen) * BESIDE_FACTOR)


def is_graph_due(packs: Sequence[PackFacts], *, is_flooded: bool = False) -> bool:
    """Whether so much came since the commit graph was written that git takes long to walk through it."""
    objects = sum(pack.objects for pack in packs if pack.is_after_graph)
    return objects >= GRAPH_OBJECTS * (GRAPH_FLOOD_FACTOR if is_flooded else 1)


def size_of(packs: Sequence[PackFacts]) -> int:
    """Bytes of several packs."""
    return sum(pack.size_bytes for pack in packs)


def is_urgent(packs: int, packs_min: int) -> bool:
    """Whether a replica has so many packs that it must not wait for another replica of the repository."""
    return packs >= URGENT_FACTOR * packs_min
