"""When a node doubts its clock, and when it knows that it is off."""

from __future__ import annotations

from itertools import product

import pytest

from meshnode.engine.ground.own_clock import STEP_MS, OwnClock
from tests.unit.engine.moves.test_catalog_gc import HandClock


def heard(*ahead_ms):
    own = OwnClock(HandClock())
    own.note_heard({f"n{number}": ms for number, ms in enumerate(ahead_ms, 2)}, setting_ms=own.setting_ms())
    return own


@pytest.mark.parametrize("ahead_ms", [(), (0,), (0, 0), (0, 9), (0, 0, 9, -9)])
def test_it_is_believed_where_most_who_answer_agree(ahead_ms):
    own = heard(*ahead_ms)
    assert (own.is_doubted(), own.check()) == (False, ((), ()))


@pytest.mark.parametrize("ahead_ms", [(9,), (9, -9), (9, 9, 0)])
def test_where_nobody_can_tell_who_is_right_it_is_doubted_and_the_node_serves(ahead_ms):
    own = heard(*ahead_ms)
    problems, (warning,) = own.check()
    assert (own.is_doubted(), problems, "its clock differs from that of n2" in warning) == (True, (), True)


@pytest.mark.parametrize(
    ("ahead_ms", "words"), [((9, 5), "ahead of those of n2, n3,"), ((-9, 0, -9, -9), "behind those of n2, n4, n5,")]
)
def test_it_is_off_where_most_find_it_ahead_or_most_behind(ahead_ms, words):
    own = heard(*ahead_ms)
    (problem,), warnings = own.check()
    assert (own.is_doubted(), words in problem, warnings) == (True, True, ())


@pytest.mark.parametrize("nodes", range(1, 6))
def test_however_the_clocks_differ_a_node_stays_ready(nodes):
    for times in product(range(nodes), repeat=nodes):
        others = [(*times[:own], *times[own + 1 :]) for own in range(nodes)]
        problems = [heard(*(times[own] - other for other in others[own])).check()[0] for own in range(nodes)]
        assert not all(problems), times


@pytest.mark.parametrize("step_ms", [STEP_MS + 1, -STEP_MS - 1])
def test_it_is_doubted_from_a_start_or_a_step_until_peers_were_asked_after_it(step_ms):
    clock = HandClock()
    own = OwnClock(clock)
    own.await_peers()
    assert own.is_doubted()
    before_ms = own.setting_ms()
    own.note_heard({}, setting_ms=before_ms)
    clock.wall, clock.monotonic = clock.wall + 100 * STEP_MS, clock.monotonic + 100 * STEP_MS
    assert not own.is_doubted()
    clock.wall += step_ms
    own.note_heard({"n2": 0}, setting_ms=before_ms)
    assert (own.is_doubted(), own.check()) == (True, ((), ()))
    own.note_heard({"n2": 0}, setting_ms=own.setting_ms())
    assert not own.is_doubted()
