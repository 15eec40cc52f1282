"""What a search for deltas saved is held against what pushes brought, never against packs that were searched before."""

from __future__ import annotations

import pytest

from meshnode.core.upkeep import PackFacts, size_of
from meshnode.git.replica.delta_search import COPIES, FLOOD_OBJECTS, PACKS_MIN, WINDOW, WINDOW_LEAN, DeltaSearch
from tests.contract.replica_fixtures import KEY

PUSHED = [PackFacts(f"pack-{number}", 100, size_bytes=10_000) for number in range(PACKS_MIN)]
OLD = PackFacts("pack-old", 100_000, size_bytes=10_000_000)


@pytest.mark.parametrize(
    ("packs", "saved_bytes", "window"),
    [
        (PUSHED, 1_000, WINDOW_LEAN),
        (PUSHED, 100_000, WINDOW),
        ([*PUSHED, OLD], 1_000, WINDOW_LEAN),
        ([*PUSHED, OLD], 100_000, WINDOW),
        ([OLD, OLD], 0, WINDOW),
    ],
    ids=["in vain", "paid", "in vain beside an old one", "paid beside an old one", "old ones alone"],
)
def test_the_next_search_follows_the_last(packs: list[PackFacts], saved_bytes: int, window: int) -> None:
    search = DeltaSearch()
    search.note(KEY, packs, WINDOW, size_of(packs) - saved_bytes)
    assert search.window(KEY, packs) == window


FLOOD = [PackFacts(f"pack-{number}", FLOOD_OBJECTS // PACKS_MIN, size_bytes=10_000) for number in range(PACKS_MIN)]


def windows(*combinations: tuple[list[PackFacts], int]) -> list[int]:
    """Those of combinations in a row, each with what a search would save."""
    search, found = DeltaSearch(), []
    for packs, saved_bytes in combinations:
        found.append(search.window(KEY, packs))
        search.note(KEY, packs, found[-1], size_of(packs) - (saved_bytes if found[-1] else 0))
    return found


def test_floods_that_do_not_shrink_are_mostly_copied_until_a_look_finds_that_they_do() -> None:
    vain, paying = (FLOOD, 0), (FLOOD, 100_000)
    copies = [0] * COPIES
    found = windows(*[vain] * (COPIES + 2), *[paying] * (COPIES + 2))
    assert found == [WINDOW, *copies, WINDOW_LEAN, *copies, WINDOW_LEAN, WINDOW]


def test_ordinary_pushes_are_always_searched_and_say_nothing_of_floods() -> None:
    assert windows((FLOOD, 0), ([*PUSHED, OLD], 0), (FLOOD, 0)) == [WINDOW, WINDOW_LEAN, WINDOW_LEAN]
