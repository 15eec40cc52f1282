from __future__ import annotations

import tracemalloc

from meshnode.base.fairness import FairLine, Headcount, by_turns


def let_in(count: Headcount, party: str, most: int) -> int:
    return sum(count.enter(party, most) for _ in range(1_000))


def test_what_is_full_takes_a_little_of_some_others_and_no_more() -> None:
    count = Headcount()
    assert [let_in(count, party, 64) for party in ("job", *"abcde")] == [64, 4, 4, 4, 4, 0]
    count.leave("job")
    assert [let_in(count, party, 64) for party in ("job", "a", "e")] == [0, 0, 1]


def test_a_limit_below_four_has_nothing_to_spare() -> None:
    count = Headcount()
    assert [let_in(count, party, 3) for party in ("job", "ada")] == [3, 0]


def test_each_party_has_its_first_before_any_has_its_second() -> None:
    items = ["x1", "x2", "x3", "y1", "z1", "y2"]
    line: FairLine[str] = FairLine()
    for item in items:
        line.append(item[0], item)
    expected = ["x1", "y1", "z1", "x2", "y2", "x3"]
    assert [line.pop() for _ in range(len(line))] == by_turns(items, lambda item: item[0]) == expected
    line.discard("x", "x1")
    assert len(line) == 0


def test_nothing_is_kept_of_parties_that_have_left() -> None:
    count, line = Headcount(), FairLine()
    tracemalloc.start()
    try:
        for party in map(str, range(10_000)):
            assert count.enter(party, 1)
            count.leave(party)
            line.append(party, party)
            line.discard(party, party)
        assert tracemalloc.get_traced_memory()[0] < 100_000
    finally:
        tracemalloc.stop()
