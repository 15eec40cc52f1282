"""Rounds wait for each other only where their node has no time to spare, never for long, and reach all nodes together."""

import asyncio
from collections import Counter

import pytest

from meshnode.base.ids import NodeId
from meshnode.peer.gathering import ENOUGH_MAX, GATHER_MS_MAX, MET_MS, PAUSE_MS, Gathering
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

    async def call(node, body):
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
    gathering.enter("first")
    for _ in range(5):
        await asyncio.sleep(GATHER_MS_MAX / 1_000 + 0.01)
        gathering.enter("second")
        loop.spend(0.004)
        await asyncio.sleep(0)
        gathering.leave("second")
    await asyncio.sleep(GATHER_MS_MAX / 1_000 + 0.01)
    assert gathering.enter("third")
    gathering.leave("third")
    return gathering


def test_a_node_that_was_busy_a_while_ago_holds_no_round():
    async def story():
        gathering = await crowded()
        await asyncio.sleep(10)
        assert not any(gathering.enter(name) for name in ("one", "two", "three"))

    run_virtual(story())


@pytest.mark.parametrize(("after_ms", "is_held"), [(GATHER_MS_MAX + 10, True), (MET_MS + 10, False)])
def test_a_round_that_is_alone_expects_company_only_just_after_others_have_met(after_ms, is_held):
    async def story():
        gathering = await crowded()
        gathering.leave("first")
        await asyncio.sleep(after_ms / 1_000)
        assert gathering.enter("alone") is is_held

    run_virtual(story())


@pytest.mark.parametrize(("writers", "enough"), [(3, 3), (10, 10), (40, ENOUGH_MAX)])
def test_a_wait_ends_as_soon_as_the_writers_of_the_last_one_are_back(writers, enough):
    """With a fixed number, six writers sat out every wait, and were a third slower together than ten."""

    async def story():
        gathering = await crowded()
        gathering.leave("first")
        for number in range(writers):
            gathering.enter(f"before {number}")
        for number in range(writers):
            gathering.leave(f"before {number}")
        await asyncio.sleep(GATHER_MS_MAX / 1_000 + 0.01)
        ended = []
        gathering._on_end = lambda: ended.append(True)
        for number in range(enough):
            assert not ended
            assert gathering.enter(f"back {number}")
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
