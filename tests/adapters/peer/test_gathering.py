"""Rounds wait for each other only where their node has no time to spare, never for long, and reach all nodes together."""

import asyncio
from collections import Counter

import pytest

from meshnode.base.ids import NodeId
from meshnode.peer.gathering import (
    BACK_MS,
    BUSY_CHECKS_MS_MAX,
    CHECKS_MS,
    ENOUGH_MAX,
    GATHER_MS_MAX,
    MET_MS,
    PAUSE_MS,
    REST_MIN,
    Gathering,
)
from meshnode.peer.whole_rounds import WholeRounds
from meshnode.v1 import replication_pb2 as pb
from meshnode.wire.whole_rounds import result_message
from tests.adapters.peer.test_whole_rounds import GRANTED, stage
from tests.sim.virtual_time import run_virtual

CALL_S = {NodeId("n2"): 0.010, NodeId("n3"): 0.017}
WRITES = 40


def write(writers, turn_s):
    """Each writer has both nodes vote, again and again, on a loop whose turns take so long: calls, and the waits for votes."""
    calls, waits = Counter(), []

    async def call(node, body, _nodes):
        calls[node] += 1
        await asyncio.sleep(CALL_S[node])
        results = [result_message(GRANTED) for _ in pb.PrepareWholeRequest.FromString(body).rounds]
        return pb.PrepareWholeResponse(results=results).SerializeToString()

    async def story():
        loop, rounds = asyncio.get_running_loop(), WholeRounds(call)

        def work():
            nonlocal working
            loop.spend(turn_s)
            working = loop.call_soon(work)

        async def vote(node, round_):
            began_s = loop.time()
            await rounds.prepare(node, round_)
            return loop.time() - began_s

        async def writer(number):
            for count in range(WRITES):
                await asyncio.sleep(0.003 * number)
                waits.append(await asyncio.gather(*(vote(node, stage(number * WRITES + count)) for node in CALL_S)))

        working = loop.call_soon(work if turn_s else int)
        await asyncio.gather(*map(writer, range(writers)))
        working.cancel()

    run_virtual(story())
    return calls, waits


def test_a_node_with_time_to_spare_has_a_round_wait_for_the_call_before_it_only():
    _, waits = write(16, 0)
    assert max(map(max, waits)) < 2 * max(CALL_S.values()) + 0.001


def test_a_round_that_is_alone_waits_for_nothing_however_busy_its_node_is():
    calls, waits = write(1, 0.002)
    assert set(calls.values()) == {WRITES}
    assert max(map(max, waits)) < 0.04


def test_a_busy_node_makes_few_calls_and_those_to_all_nodes_together():
    """Else the second vote would come so long after the first that its replica were left out."""
    calls, waits = write(16, 0.002)
    assert max(calls.values()) < 16 * WRITES / (ENOUGH_MAX * 7 / 8)
    assert max(abs(one - other) for one, other in waits) < 0.04


def test_no_round_gathers_for_longer_than_the_limit():
    _, waits = write(16, 0.02)
    assert max(map(max, waits)) < GATHER_MS_MAX / 1_000 + 15 * 0.02


async def crowded():
    """Rounds have met on a busy loop, and a wait for more has just begun."""
    loop, gathering = asyncio.get_running_loop(), Gathering(lambda: None)
    gathering.enter("first", "other")
    for _ in range(5):
        await asyncio.sleep(GATHER_MS_MAX / 1_000 + 0.01)
        gathering.enter("second", "other")
        loop.spend(0.004)
        await asyncio.sleep(0)
        gathering.leave("second")
    await asyncio.sleep(GATHER_MS_MAX / 1_000 + 0.01)
    assert gathering.enter("third", "other")
    gathering.leave("third")
    return gathering


def test_a_node_that_was_busy_a_while_ago_holds_no_round():
    async def story():
        gathering = await crowded()
        await asyncio.sleep(10)
        assert not any(gathering.enter(name, "other") for name in ("one", "two", "three"))

    run_virtual(story())


@pytest.mark.parametrize(("after_ms", "is_held"), [(GATHER_MS_MAX + 10, True), (MET_MS + 10, False)])
def test_a_round_that_is_alone_expects_company_only_just_after_others_have_met(after_ms, is_held):
    async def story():
        gathering = await crowded()
        gathering.leave("first")
        await asyncio.sleep(after_ms / 1_000)
        assert gathering.enter("alone", "other") is is_held

    run_virtual(story())


@pytest.mark.parametrize(("writers", "enough"), [(3, 3), (10, 10), (40, ENOUGH_MAX)])
def test_a_wait_ends_as_soon_as_the_writers_of_the_last_one_are_back(writers, enough):
    """With a fixed number, six writers sat out every wait, and were a third slower together than ten."""

    async def story():
        gathering = await crowded()
        gathering.leave("first")
        for number in range(writers):
            gathering.enter(f"before {number}", "other")
        for number in range(writers):
            gathering.leave(f"before {number}")
        await asyncio.sleep(GATHER_MS_MAX / 1_000 + 0.01)
        ended = []
        gathering._on_end = lambda: ended.append(True)
        for number in range(enough):
            assert not ended
            assert gathering.enter(f"back {number}", "other")
            await asyncio.sleep(0.001)
        assert ended == [True]

    run_virtual(story())


@pytest.mark.parametrize(("turn_s", "is_over"), [(0, True), (0.002, False)])
def test_a_wait_for_writers_that_have_done_their_work_ends_when_the_loop_has_time_again(turn_s, is_over):
    """The last pushes of a burst stood for 150 ms on a node with nothing to do."""

    async def story():
        loop, gathering = asyncio.get_running_loop(), await crowded()
        ended = []
        gathering._on_end = lambda: ended.append(True)

        def work():
            nonlocal working
            loop.spend(turn_s)
            working = loop.call_soon(work)

        working = loop.call_soon(work if turn_s else int)
        await asyncio.sleep(3 * PAUSE_MS / 1_000)
        working.cancel()
        assert bool(ended) is is_over

    run_virtual(story())


class Ends:
    """When the waits of a gathering have ended, in milliseconds from now."""

    def __init__(self, gathering=None):
        self.gathering = gathering or Gathering(lambda: None)
        self.gathering._on_end, self.at_ms, self._began_s = self._note, [], asyncio.get_running_loop().time()

    def _note(self):
        self.at_ms.append(round(1_000 * (asyncio.get_running_loop().time() - self._began_s)))


@pytest.mark.parametrize("is_refused", [False, True])
def test_the_first_round_of_a_burst_waits_for_writes_that_are_being_checked_and_no_longer(is_refused):
    """It went alone, and its writer stayed one write ahead of the others."""

    async def story():
        ends = Ends()
        for name in "abc":
            ends.gathering.begin_write(name)
        assert ends.gathering.enter("of a", "a")
        await asyncio.sleep(0.002)
        assert ends.gathering.enter("of b", "b")
        await asyncio.sleep(0.002)
        if is_refused:
            ends.gathering.end_write("c")
        else:
            assert ends.gathering.enter("of c", "c")
        await asyncio.sleep(1)
        assert ends.at_ms == [4]

    run_virtual(story())


@pytest.mark.parametrize(("does_begin", "end_ms"), [(True, 5), (False, CHECKS_MS)])
def test_a_round_waits_for_a_write_whose_record_is_being_read(does_begin, end_ms):
    """Else a flood over etcd went in a third more calls."""

    async def story():
        ends = Ends()
        ends.gathering.begin_write("a")
        ends.gathering.expect_write("b")
        assert ends.gathering.enter("of a", "a")
        await asyncio.sleep(0.005)
        if does_begin:
            ends.gathering.begin_write("b")
            assert ends.gathering.enter("of b", "b")
        await asyncio.sleep(1)
        assert ends.at_ms == [end_ms]
        ends.gathering.expect_write("c")
        assert list(ends.gathering._coming) == ["c"]

    run_virtual(story())


def test_a_write_that_waits_for_something_else_keeps_one_round_for_a_moment_and_none_later():
    async def story():
        ends = Ends()
        for name in ("stuck", "a"):
            ends.gathering.begin_write(name)
        assert ends.gathering.enter("first", "a")
        await asyncio.sleep(CHECKS_MS / 1_000 + 0.001)
        assert ends.at_ms == [CHECKS_MS]
        ends.gathering.leave("first")
        ends.gathering.end_write("a")
        ends.gathering.begin_write("a")
        assert not ends.gathering.enter("second", "a")

    run_virtual(story())


@pytest.mark.parametrize("is_back", [False, True])
def test_a_wait_that_has_all_writes_of_its_node_ends_when_the_last_one_answered_could_be_back(is_back):
    """The last rounds of a burst waited 40 ms for writers that had done their work."""

    async def story():
        gathering = await crowded()
        gathering.leave("first")
        await asyncio.sleep(GATHER_MS_MAX / 1_000 + 0.01)
        gathering._crowd = 3
        ends = Ends(gathering)
        gathering.begin_write("b")
        gathering.end_write("b")
        gathering.begin_write("a")
        assert gathering.enter("of a", "a")
        if is_back:
            await asyncio.sleep((BACK_MS - 1) / 1_000)
            gathering.begin_write("b")
            await asyncio.sleep(0.003)
            assert gathering.enter("of b", "b")
        await asyncio.sleep(1)
        assert ends.at_ms == [BACK_MS + 2 * is_back]

    run_virtual(story())


@pytest.mark.parametrize(("check_ms", "end_ms"), [(90, 90), (500, BUSY_CHECKS_MS_MAX)])
def test_a_busy_node_waits_longer_for_a_check_though_its_loop_rests_while_that_waits_for_the_disk(check_ms, end_ms):
    async def story():
        gathering = await crowded()
        gathering.leave("first")
        await asyncio.sleep(GATHER_MS_MAX / 1_000 + 0.01)
        ends = Ends(gathering)
        for name in "ab":
            gathering.begin_write(name)
        assert gathering.enter("of a", "a")
        await asyncio.sleep(check_ms / 1_000)
        gathering.enter("of b", "b")
        await asyncio.sleep(1)
        assert end_ms <= ends.at_ms[0] <= end_ms + PAUSE_MS * (check_ms > end_ms)

    run_virtual(story())


@pytest.mark.parametrize(("writers", "first"), [(ENOUGH_MAX + REST_MIN - 1,) * 2, (ENOUGH_MAX + REST_MIN, ENOUGH_MAX)])
def test_a_full_call_leaves_no_few_behind_that_are_being_checked(writers, first):
    async def story():
        ends = Ends()
        for number in range(writers):
            ends.gathering.begin_write(str(number))
        for number in range(first):
            assert not ends.at_ms
            ends.gathering.enter(f"of {number}", str(number))
            await asyncio.sleep(0.001)
        assert len(ends.at_ms) == 1

    run_virtual(story())
