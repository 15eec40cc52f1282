"""Rounds that another node sends together: each has an answer of its own, and none waits for a slow one."""

import asyncio
from dataclasses import replace

import pytest

from meshnode.base.errors import InvalidRequest, Overloaded
from meshnode.base.ids import RoundId
from meshnode.peer.grpc import GrpcPeers
from meshnode.ports import StagePrepare
from meshnode.rpc.cluster.whole_rounds import HALF_MS, RUNNING_BYTES_MAX, WholeRoundVotes
from meshnode.v1 import replication_pb2 as pb
from meshnode.wire.rounds import key_message
from meshnode.wire.whole_rounds import ROUNDS_MAX, result_of, whole_message
from tests.contract.test_peers import OPENING, _dial, _stages
from tests.sim.virtual_time import run_virtual
from tests.unit.rpc.fakes import FakeMembership, FakeReplication, node_entry
from tests.unit.rpc.harness import Site
from tests.unit.wire.samples import N1, N2, some_round


class Caller:
    """As much of a call as votes need."""

    request_id = "r" * 16

    def calling_node(self):
        return N1


class Choosy(FakeReplication):
    """Fails, or never ends, for some rounds."""

    async def prepare(self, opening, messages):
        if opening.round_id.startswith("a"):
            raise RuntimeError("a defect")
        if opening.round_id.startswith("b"):
            await asyncio.Event().wait()
        async for _ in messages:
            pass
        return self.vote


def message(first):
    return whole_message(StagePrepare(replace(some_round(), round_id=RoundId(first + "0" * 31))), "")


async def test_a_round_that_fails_or_is_slow_leaves_the_others_their_votes():
    replication = Choosy(node=N2)
    broken = pb.WholeRound(round=pb.Round(round_id="none"))
    request = pb.PrepareWholeRequest(rounds=[message("1"), message("a"), message("b"), broken, message("2")])
    answer = await WholeRoundVotes(replication).answer(request, Caller())
    granted, defect, slow, refused, last = map(result_of, answer.results)
    assert granted == last == replication.vote
    assert (defect.code, slow) == ("UNAVAILABLE", None)
    assert isinstance(refused, InvalidRequest)


@pytest.mark.parametrize("is_caller_gone", [False, True])
def test_what_is_published_is_applied_behind_the_votes_of_its_call(is_caller_gone):
    applied = []

    class Applying(FakeReplication):
        def begin_commit(self, _key, round_id, _generation):
            applied.append(round_id)

    async def story():
        replication, earlier = Applying(node=N2, gate=asyncio.Event()), some_round()
        word = pb.CommitRequest(key=key_message(earlier.key), round_id=earlier.round_id, generation=earlier.generation)
        request = pb.PrepareWholeRequest(rounds=[message("1")], published=[word])
        answer = asyncio.create_task(WholeRoundVotes(replication).answer(request, Caller()))
        await replication.begun.wait()
        assert applied == []
        if is_caller_gone:
            answer.cancel()
        replication.gate.set()
        await asyncio.wait({answer})
        assert applied == [earlier.round_id]

    run_virtual(story())


async def test_too_many_rounds_are_refused_before_any_is_looked_at():
    replication = FakeReplication(node=N2)
    request = pb.PrepareWholeRequest(rounds=[pb.WholeRound()] * (ROUNDS_MAX + 1))
    with pytest.raises(InvalidRequest, match="too much"):
        await WholeRoundVotes(replication).answer(request, Caller())
    assert replication.calls == []


async def test_what_waits_for_a_disk_that_hangs_is_bounded():
    replication = FakeReplication(node=N2, gate=asyncio.Event())
    votes = WholeRoundVotes(replication)
    large = message("1")
    large.request_id = "r" * (RUNNING_BYTES_MAX // 2)
    other = message("2")
    other.request_id = large.request_id
    answer = await votes.answer(pb.PrepareWholeRequest(rounds=[large, other]), Caller())
    slow, refused = map(result_of, answer.results)
    assert slow is None
    assert isinstance(refused, Overloaded)
    replication.gate.set()
    answer = await votes.answer(pb.PrepareWholeRequest(rounds=[large], alone=True), Caller())
    assert result_of(answer.results[0]) == replication.vote
    answer = await votes.answer(pb.PrepareWholeRequest(rounds=[other]), Caller())
    assert result_of(answer.results[0]) == replication.vote


async def test_a_slow_vote_is_asked_for_again_by_itself():
    replication = FakeReplication(node=N2, gate=asyncio.Event())
    site = Site(own=N2, replication=replication)
    async with site.serving():
        peers = GrpcPeers(N1, FakeMembership({N2: node_entry(N2, f"127.0.0.1:{site.port}")}), _dial(site))
        vote = asyncio.create_task(peers.prepare(N2, OPENING, _stages(StagePrepare(some_round()))))
        async with asyncio.timeout(20):
            await replication.begun.wait()
            await asyncio.wait({vote}, timeout=1.5 * HALF_MS / 1_000)
            replication.gate.set()
            assert await vote == replication.vote
        assert replication.calls == [("prepare",)], "it joined the vote under way"
        await peers.close()


@pytest.mark.parametrize(
    ("takes_ms", "slow", "answered_ms"),
    [
        ([250] * 9, 0, 250),
        ([5] + [200] * 4 + [350] * 4, 0, 350),
        ([5, 5, 5, 300], 1, 55),
        ([100, 100, 100, 300], 1, 200),
        ([5, 900, 900, 900], 3, HALF_MS),
    ],
    ids=["all take long", "one is quick", "one is slow", "one is slow on a busy node", "most hang"],
)
def test_a_vote_is_called_slow_only_beside_those_that_came_with_it(takes_ms, slow, answered_ms):
    class Busy(Choosy):
        async def prepare(self, opening, messages):
            await asyncio.sleep(takes_ms[int(opening.round_id[0])] / 1_000)
            return await super().prepare(opening, messages)

    async def story():
        request = pb.PrepareWholeRequest(rounds=[message(str(number)) for number in range(len(takes_ms))])
        now_s = asyncio.get_running_loop().time
        begun_s = now_s()
        answer = await WholeRoundVotes(Busy(node=N2)).answer(request, Caller())
        assert round(1_000 * (now_s() - begun_s)) == answered_ms
        assert [result_of(one) for one in answer.results].count(None) == slow
        await asyncio.sleep(1)

    run_virtual(story())
