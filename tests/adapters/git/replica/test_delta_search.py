"""What a search for deltas saved is held against what pushes brought, never against packs that were searched before."""

from __future__ import annotations

from dataclasses import replace

import pytest

from meshnode.core.upkeep import PackFacts, size_of
from meshnode.git.replica.delta_search import (
    FLOOD_OBJECTS,
    PACKS_MIN,
    SAMPLE_PACKS,
    UNTRIED_MAX,
    WINDOW,
    WINDOW_LEAN,
    DeltaSearch,
)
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
async def test_the_next_search_follows_the_last(packs: list[PackFacts], saved_bytes: int, window: int) -> None:
    search = DeltaSearch()
    search.note(KEY, packs, size_of(packs) - saved_bytes)
    assert await search.window(KEY, packs, no_trial) == window


async def no_trial(sample, window):
    pytest.fail(f"{len(sample)} packs were tried with a window of {window}")


FLOOD = [PackFacts(f"pack-{number}", FLOOD_OBJECTS // PACKS_MIN, size_bytes=10_000) for number in range(PACKS_MIN)]


async def windows(*combinations: tuple[list[PackFacts], float]) -> list[tuple[bool, int]]:
    """Of combinations in a row, each with the part that a search would save: whether a sample was tried, and the window."""
    search, found = DeltaSearch(), []
    for packs, saved in combinations:
        tried = []

        async def trial(sample, _, saved=saved, tried=tried):
            assert len(sample) == SAMPLE_PACKS
            assert OLD not in sample
            tried.append(sample)
            return int(size_of(sample) * (1 - saved))

        window = await search.window(KEY, packs, trial)
        found.append((bool(tried), window))
        search.note(KEY, packs, int(size_of(packs) * (1 - saved * bool(window))))
    return found


async def test_a_flood_is_searched_where_a_sample_shrinks_and_the_next_one_without_a_sample() -> None:
    vain, paying = (FLOOD, 0.01), (flood_of(20_000), 0.5)
    assert await windows(([OLD, *FLOOD], 0), paying, paying, vain, vain) == [
        (True, 0),
        (True, WINDOW),
        (False, WINDOW),
        (False, WINDOW),
        (True, 0),
    ]


def flood_of(size_bytes):
    return [replace(pack, size_bytes=size_bytes) for pack in FLOOD]


async def test_floods_like_one_that_did_not_shrink_go_without_a_sample_but_not_for_ever() -> None:
    alike = [([OLD, *flood_of(10_400)], 0.5)] * (UNTRIED_MAX + 1)
    assert await windows((FLOOD, 0), *alike) == [(True, 0), *[(False, 0)] * UNTRIED_MAX, (True, WINDOW)]


@pytest.mark.parametrize("size_bytes", [9_400, 10_600])
async def test_a_flood_of_other_objects_is_tried_at_once_also_where_it_drifts_there(size_bytes: int) -> None:
    halfway, other = flood_of((10_000 + size_bytes) // 2), flood_of(size_bytes)
    assert await windows((FLOOD, 0), (halfway, 0), (other, 0.5)) == [(True, 0), (False, 0), (True, WINDOW)]


async def test_less_is_asked_of_a_sample_of_more_packs() -> None:
    assert await windows((FLOOD * 4, 0.01)) == [(True, WINDOW)]


async def test_ordinary_pushes_are_always_searched() -> None:
    assert await windows((FLOOD, 0), ([*PUSHED, OLD], 0)) == [(True, 0), (False, WINDOW_LEAN)]
