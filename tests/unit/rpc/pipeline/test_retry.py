"""A member is asked again for a moment before it counts as away."""

from __future__ import annotations

import asyncio

import pytest

from meshnode.base.errors import Forbidden, MeshError, PeerUnavailable
from meshnode.rpc.pipeline.retry import ONLINE_FACTOR, PAUSE_MS, WAIT_MS, Patience
from tests.sim.virtual_time import run_virtual
from tests.unit.rpc.fakes import FakeMembership
from tests.unit.wire.samples import N2

AWAY = PeerUnavailable("node did not answer")


class Member:
    """Answers what it is told to, one answer a question; the last one again and again."""

    def __init__(self, *answers: MeshError | str, takes_s: float = 0, loses_lease_at: int = 0) -> None:
        self.answers = list(answers)
        self.asked = 0
        self.takes_s = takes_s
        self.loses_lease_at = loses_lease_at
        self.membership = FakeMembership()

    async def ask(self) -> str:
        self.asked += 1
        if self.asked == self.loses_lease_at:
            self.membership.offline = frozenset({N2})
        await asyncio.sleep(self.takes_s)
        answer = self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]
        if isinstance(answer, MeshError):
            raise answer
        return answer


def run(member: Member, wait_ms: int = WAIT_MS, time_ms: int = 600_000) -> str:
    return run_virtual(Patience(member.membership, wait_ms).ask(N2, member.ask, time_ms=time_ms))


def test_member_that_comes_back_within_the_patience_gives_its_answer() -> None:
    member = Member(AWAY, AWAY, "here", loses_lease_at=1)
    assert run(member, 3 * PAUSE_MS) == "here"
    assert member.asked == 3


def test_member_with_a_lease_is_found_after_lookups_that_got_no_answer() -> None:
    """`repo verify` called a running node away: one lost lookup of its name took all the time there was."""
    assert run(Member(AWAY, AWAY, AWAY, "here", takes_s=4)) == "here"


@pytest.mark.parametrize(("loses_lease_at", "asked"), [(1, 4), (6, 6), (0, 3 * ONLINE_FACTOR + 1)])
def test_member_that_stays_away_is_asked_as_often_as_its_lease_allows(loses_lease_at: int, asked: int) -> None:
    member = Member(AWAY, loses_lease_at=loses_lease_at)
    with pytest.raises(PeerUnavailable):
        run(member, 3 * PAUSE_MS)
    assert member.asked == asked


@pytest.mark.parametrize(("time_ms", "asked"), [(0, 1), (2 * PAUSE_MS, 3)])
def test_no_try_begins_after_the_callers_time(time_ms: int, asked: int) -> None:
    member = Member(AWAY)
    with pytest.raises(PeerUnavailable):
        run(member, time_ms=time_ms)
    assert member.asked == asked


def test_refusal_is_an_answer_and_not_asked_for_again() -> None:
    member = Member(Forbidden("no"), "here")
    with pytest.raises(Forbidden):
        run(member)
    assert member.asked == 1
