"""Whether a node with bad copies was named in time, told from a history."""

from __future__ import annotations

from tests.chaos.history import FaultEvent, History, Named
from tests.chaos.plan import Kind
from tests.chaos.witness import judge_naming


def story(*faults: FaultEvent, named: dict[float, set[str]]) -> list[tuple[bool, float]]:
    history = History(faults=list(faults), named=[Named(at=at, nodes=frozenset(nodes)) for at, nodes in named.items()])
    return [(one.was_named, one.after_s) for one in judge_naming(history, 100)]


def fault(kind: Kind, victim: str, begun_at: float, ended_at: float) -> FaultEvent:
    return FaultEvent(kind=kind.value, victims=[victim], begun_at=begun_at, ended_at=ended_at)


def test_time_counts_from_the_fault_to_the_first_answer_that_names_its_victim() -> None:
    away = fault(Kind.AWAY, "n1", 10, 24)
    assert story(away, named={5: set(), 12: {"n2"}, 14: {"n1", "n2"}, 15: set()}) == [(True, 4)]
    assert story(away, named={5: {"n1"}, 12: set()}) == [(True, 0)]


def test_a_victim_that_nobody_names_is_late_unless_the_fault_was_short() -> None:
    history = History(faults=[fault(Kind.AWAY, "n1", 10, 24), fault(Kind.ABSENT_FILE, "n2", 40, 43)])
    assert [(one.was_named, one.after_s, one.is_late) for one in judge_naming(history, 100)] == [
        (False, 14, True),
        (False, 3, False),
    ]


def test_time_in_which_nobody_could_have_known_does_not_count() -> None:
    gone = fault(Kind.ABSENT_FILE, "n1", 10, 40)
    cut = fault(Kind.ISOLATE, "n1", 12, 20)
    no_leader = fault(Kind.LEADER_KILL, "e2", 18, 22)
    elsewhere = fault(Kind.ISOLATE, "n3", 22, 30)
    assert story(gone, cut, no_leader, elsewhere, named={25: {"n1"}}) == [(True, 5)]


def test_a_node_that_is_away_need_not_be_heard_to_be_named() -> None:
    assert story(fault(Kind.AWAY, "n1", 10, 24), fault(Kind.SLOW, "n1", 10, 20), named={13: {"n1"}}) == [(True, 3)]


def test_a_node_that_was_killed_before_cannot_tell_until_it_has_started_again() -> None:
    killed = fault(Kind.KILL_ALL, "n1", 5, 8)
    killed.victims = ["n1", "n2"]
    killed.served_at = {"n1": 20, "n2": 15}
    assert story(killed, fault(Kind.ABSENT_FILE, "n1", 10, 40), named={25: {"n1"}}) == [(True, 5)]
    assert story(killed, fault(Kind.ABSENT_FILE, "n2", 10, 40), named={25: {"n2"}}) == [(True, 10)]
    assert story(killed, fault(Kind.AWAY, "n1", 10, 24), named={17: {"n1"}}) == [(True, 2)], "n2 could tell from 15 on"


def test_a_node_that_holds_no_replica_need_not_be_named() -> None:
    faults = [fault(Kind.AWAY, "n2", 10, 24), fault(Kind.AWAY, "n3", 30, 44)]
    history = History(faults=faults, replicas={"chaos/one": ["n1", "n3", "n4"]})
    assert [(one.fault.victims, one.is_late) for one in judge_naming(history, 100)] == [(["n3"], True)]
