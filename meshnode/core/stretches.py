"""Divides a repository's sorted references into stretches, so that what was made of those that a round left alone need not be made again."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from itertools import accumulate
from operator import attrgetter
from typing import Final

USUAL_SIZE: Final = 256
"""References in a stretch. One that grows to twice as many is divided."""


class Stretch:
    """References that stand next to each other. Every generation that has this very object has them, with the same values."""

    __slots__ = ("made", "size")

    def __init__(self, size: int) -> None:
        self.size: Final = size
        self.made: Final[dict[str, bytes]] = {}
        """What was made of these references alone, by its form; it goes when the last of those generations does."""


def divide(count: int) -> list[Stretch]:
    """New stretches for so many references."""
    parts = max(1, count // USUAL_SIZE) if count else 0
    return [Stretch((count + part) // parts) for part in range(parts)]


def ends_of(stretches: Sequence[Stretch]) -> list[int]:
    """The place behind the last reference of each."""
    return list(accumulate(map(attrgetter("size"), stretches)))


def stretches_after(stretches: Sequence[Stretch], changes: Iterable[tuple[int, int]]) -> list[Stretch]:
    """Those of the next generation, given one or more. A change is a place among the references as they were, and 1 where a new
    one comes before it, -1 where the one there goes, 0 where it gets another value.
    """
    ends, growth = ends_of(stretches), dict[int, int]()
    for place, step in changes:
        number = min(bisect_right(ends, place), len(ends) - 1)
        growth[number] = growth.get(number, 0) + step
    after = list(stretches)
    for number in sorted(growth, reverse=True):
        after[number : number + 1] = divide(stretches[number].size + growth[number])
    count = ends[-1] + sum(growth.values())
    return divide(count) if (len(after) - 1) * USUAL_SIZE > 4 * count else after  # deletes have left many short ones
