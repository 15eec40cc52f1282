"""Which packs are combined: few rewrites, few packs, and never one that is to be left alone."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from meshnode.core.upkeep import (
    AT_REST_BYTES_MAX,
    FACTOR,
    WAITING_PART,
    PackFacts,
    is_urgent,
    may_run_beside,
    plan_at_rest,
    plan_combination,
    plan_heavy,
    size_of,
)


def packs(*sizes: int) -> list[PackFacts]:
    return [PackFacts(f"pack-{number:03d}", size) for number, size in enumerate(sizes)]


def sizes(planned: tuple[PackFacts, ...]) -> list[int]:
    return [pack.objects for pack in planned]


def test_few_packs_are_left_alone() -> None:
    assert plan_combination(packs(1, 1, 1), 4) == ()
    assert plan_combination([], 2) == ()
    assert plan_combination(packs(5), 1) == ()


def test_at_rest_all_become_one_where_much_lies_beside_the_largest_and_that_is_not_too_large() -> None:
    assert sizes(plan_at_rest(packs(160_000, 6_000, 4_000))) == [160_000, 6_000, 4_000]
    assert plan_at_rest(packs(20_000, 6_000, 3_999)) == ()
    assert plan_at_rest(packs(1_000_000, 60_000)) == ()
    assert plan_at_rest([]) == ()
    assert plan_at_rest([*packs(50_000), PackFacts("kept", 50_000, is_kept=True)]) == ()
    assert plan_at_rest([*packs(50_000), PackFacts("large", 50_000, size_bytes=AT_REST_BYTES_MAX + 1)]) == ()


def heavy(*sizes_kb: int) -> list[int]:
    given = [PackFacts(f"pack-{number:03d}", 5, size_bytes=size << 10) for number, size in enumerate(sizes_kb)]
    return [pack.size_bytes >> 10 for pack in plan_heavy(given)]


def test_at_rest_packs_of_few_objects_are_combined_for_their_bytes() -> None:
    assert heavy(*[256] * 17) == [256] * 17
    assert heavy(*[256] * 16) == []
    assert heavy(50_000, *[2_000] * 4) == [2_000] * 4
    assert heavy(50_000, *[2_000] * 20) == [*[2_000] * 20, 50_000]
    assert heavy(70_000, 70_000, *[2_000] * 20) == [2_000] * 20
    assert heavy(45_000, 15_000, 5_000) == []
    assert heavy(*[60_000] * 20) == []
    assert plan_heavy([PackFacts(name, 5, is_kept=True, size_bytes=8 << 20) for name in "abc"]) == ()
    assert plan_heavy([PackFacts(name, 20_000, size_bytes=8 << 20) for name in "abc"]) == (), "deltas already"


def test_what_does_not_shrink_is_not_written_again_for_each_push() -> None:
    there, written = [], 0
    for number in range(1_000):
        there.append(PackFacts(f"pack-{number}", 3, size_bytes=1 << 20))
        while chosen := plan_heavy(there):
            written += size_of(chosen)
            made = PackFacts(f"{chosen[-1].name}+", 3, size_bytes=size_of(chosen))
            there = [*(pack for pack in there if pack not in chosen), made]
    assert size_of(there) < written < 5 * size_of(there)


def test_small_packs_go_into_one_and_large_ones_stay() -> None:
    assert sizes(plan_combination(packs(9_000, 5, 7, 9, 100, 400), 4)) == [5, 7, 9]
    assert sizes(plan_combination(packs(1, 1, 1, 1), 4)) == [1, 1, 1, 1]


def test_a_few_large_files_are_not_written_again_for_small_pushes() -> None:
    large = PackFacts("large", 8, size_bytes=300 << 20)
    there = [large]
    for number in range(3_000):
        there.append(PackFacts(f"pack-{number}", 3, size_bytes=2_000))
        if chosen := plan_combination(there, 24):
            made = PackFacts(f"made-{number}", sum(sizes(chosen)), size_bytes=size_of(chosen))
            there = [*(pack for pack in there if pack not in chosen), made]
        assert large in there
        assert len(there) < 24


def test_large_files_become_one_pack_where_many_pushes_bring_them() -> None:
    large = [PackFacts(f"large-{number}", 8, size_bytes=300 << 20) for number in range(24)]
    assert set(plan_combination(large, 24)) == set(large)


def test_what_earlier_combinations_made_waits_while_there_is_room() -> None:
    pushes = [100] * 20
    assert sizes(plan_combination(packs(*pushes, *[5_000] * 7), 24)) == pushes
    assert sizes(plan_combination(packs(*pushes, *[5_000] * 7, 900_000), 24)) == [*pushes, *[5_000] * 7]
    assert sizes(plan_combination(packs(*pushes, *[5_000] * 7), 2)) == [*pushes, *[5_000] * 7]
    assert sizes(plan_combination(packs(*pushes, *[3_999] * 4), 24)) == [*pushes, *[3_999] * 4]


def test_packs_that_are_in_progression_gain_nothing() -> None:
    assert plan_combination(packs(1, 2, 6, 18, 54), 2) == ()


def test_kept_packs_are_not_touched() -> None:
    kept = PackFacts("pack-kept", 1, is_kept=True)
    planned = plan_combination([kept, *packs(1, 1, 1)], 2)
    assert kept not in planned
    assert sizes(planned) == [1, 1, 1]


@given(st.lists(st.integers(0, 10_000), max_size=60), st.integers(2, 30))
def test_afterwards_packs_are_few_or_each_is_large_against_what_lies_before_it(
    counts: list[int], packs_min: int
) -> None:
    before = packs(*counts)
    planned = plan_combination(before, packs_min)
    assert len(planned) != 1
    if not planned:
        return
    assert len(before) >= packs_min
    rest = sorted(pack.objects for pack in before if pack not in planned)
    if len(rest) + 1 <= packs_min // WAITING_PART:
        return
    total = sum(pack.objects for pack in planned)
    for size in rest:
        assert size >= FACTOR * total
        total += size


@given(st.integers(1, 300))
def test_each_object_is_rewritten_a_few_times_only(pushes: int) -> None:
    current: list[PackFacts] = []
    rewritten = 0
    for number in range(pushes):
        current.append(PackFacts(f"push-{number}", 3))
        planned = plan_combination(current, 10)
        if planned:
            total = sum(pack.objects for pack in planned)
            rewritten += total
            current = [pack for pack in current if pack not in planned] + [PackFacts(f"made-{number}", total)]
    assert len(current) <= 10 + 8
    assert rewritten <= 3 * pushes * 8


def test_a_flood_of_rounds_is_written_again_less_than_three_times() -> None:
    current: list[PackFacts] = []
    rewritten = 0
    for number in range(3_000):
        current.append(PackFacts(f"round-{number}", 250))
        if planned := plan_combination(current, 48):
            total = sum(pack.objects for pack in planned)
            rewritten += total
            current = [pack for pack in current if pack not in planned] + [PackFacts(f"made-{number}", total)]
        assert len(current) < 48
    assert rewritten < 3 * 3_000 * 250


def test_a_combination_runs_beside_others_only_where_it_is_much_less_work() -> None:
    def chosen(size_bytes: int) -> list[PackFacts]:
        return [PackFacts("pack-a", 1, size_bytes=size_bytes), PackFacts("pack-b", 1)]

    assert may_run_beside(chosen(10), [])
    assert may_run_beside(chosen(10), [40, 1_000])
    assert not may_run_beside(chosen(11), [40, 1_000])


def test_a_replica_with_twice_the_packs_waits_for_nobody() -> None:
    assert not is_urgent(47, 24)
    assert is_urgent(48, 24)
