"""What a search for deltas saved is held against what pushes brought, never against packs that were searched before."""

from __future__ import annotations

import pytest

from meshnode.core.upkeep import PackFacts, size_of
from meshnode.git.replica.delta_search import PACKS_MIN, WINDOW, WINDOW_LEAN, DeltaSearch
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
    search.note(KEY, packs, size_of(packs) - saved_bytes)
    assert search.window(KEY) == window
