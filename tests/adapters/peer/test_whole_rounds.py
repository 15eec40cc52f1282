"""Short rounds and word of published ones: what shares a call, and what becomes of each."""

import asyncio
from dataclasses import replace

import pytest
import uvloop

from meshnode.base.errors import PeerUnavailable, ReplicaBehind
from meshnode.base.ids import Generation, RepositoryId, RoundId
from meshnode.peer import whole_rounds
from meshnode.peer.whole_rounds import SLOW_CALLS_MAX, SUCCESSOR_MS, SUCCESSOR_MS_MAX, WholeRounds
from meshnode.ports import StagePrepare, Vote, VoteKind
from meshnode.telemetry.logs import CONTEXT, bound
from meshnode.v1 import replication_pb2 as pb
from meshnode.wire.whole_rounds import result_message
from tests.sim.virtual_time import run_virtual
from tests.unit.wire.samples import KEY, N2, ROUND_ID, some_round

GRANTED = Vote(kind=VoteKind.GRANTED, generation=Generation(1))


class Node:
    """A node that answers when it is told to."""

    def __init__(self):
        self.requests = []
        self.answers = asyncio.Queue()
        self.is_quick = False

    async def call(self, node, body, nodes):
        assert [node] == nodes == [N2]
        request = pb.PrepareWholeRequest.FromString(body)
        self.requests.append(request)
        results = [GRANTED] * len(request.rounds) if self.is_quick else await self.answers.get()
        if isinstance(results, Exception):
            raise results
        return pb.PrepareWholeResponse(results=[result_message(one) for one in results]).SerializeToString()


def stage(number, **changes):
    return StagePrepare(replace(some_round(), round_id=RoundId(f"{number:032x}"), **changes))


async def until(condition):
    async with asyncio.timeout(10):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0)


async def test_rounds_that_wait_for_a_busy_node_share_the_next_call():
    node = Node()
    rounds = WholeRounds(node.call)
    waiting = [asyncio.ensure_future(rounds.prepare(N2, stage(number))) for number in range(6)]
    await until(lambda: node.requests)
    node.answers.put_nowait([GRANTED])
    node.answers.put_nowait([GRANTED] * 5)
    assert await asyncio.gather(*waiting) == [GRANTED] * 6
    assert [len(request.rounds) for request in node.requests] == [1, 5]


async def test_a_call_has_the_id_of_a_request_only_where_all_of_its_rounds_are_that_ones():
    async def call(*arguments):
        ids.append(CONTEXT["request_id"].get())
        return await node.call(*arguments)

    node, ids, votes = Node(), [], []
    rounds = WholeRounds(call)
    for number in range(3):
        with bound(request_id=f"r{number}"):
            votes.append(rounds.prepare(N2, stage(number)))
    for answer in ([GRANTED], [GRANTED, None], [GRANTED], []):
        node.answers.put_nowait(answer)
    await asyncio.gather(*votes)
    with bound(request_id="r2"):
        await rounds.commit(N2, KEY, ROUND_ID, Generation(2))
    assert ids == ["r0", "", "r2", ""], "alone; two together; the slow one again; word of a published round"


async def test_nodes_share_a_request_only_where_they_are_to_get_the_same():
    calls = []

    async def call(node, body, nodes):
        calls.append((node, list(nodes), body))
        return await quick.call(N2, body, [N2])

    quick, rounds, first = Node(), WholeRounds(call), stage(1)
    quick.is_quick = True
    await asyncio.gather(rounds.prepare("n2", first), rounds.prepare("n3", first), rounds.prepare("n4", stage(2)))
    await rounds.prepare("n5", first)
    assert [nodes for _, nodes, _ in calls] == [["n2", "n3"], ["n2", "n3"], ["n4"], ["n5"]]
    assert calls[0][2] is calls[1][2]


async def test_each_round_of_a_call_has_its_own_end():
    node = Node()
    rounds = WholeRounds(node.call)
    first = asyncio.ensure_future(rounds.prepare(N2, stage(0)))
    await until(lambda: node.requests)
    granted, behind, slow, gone = (asyncio.ensure_future(rounds.prepare(N2, stage(10 + number))) for number in range(4))
    await asyncio.sleep(0)
    gone.cancel()
    node.answers.put_nowait([GRANTED])
    node.answers.put_nowait([GRANTED, ReplicaBehind("behind", generation=3), None])
    node.answers.put_nowait([GRANTED])
    ends = await asyncio.gather(granted, behind, slow, first, return_exceptions=True)
    assert ends[0] == GRANTED
    assert isinstance(ends[1], ReplicaBehind)
    assert ends[1].fields == {"generation": 3}
    assert ends[2] == GRANTED
    assert (len(node.requests[-1].rounds), node.requests[-1].alone) == (1, True)


async def test_a_node_that_is_away_fails_all_that_went_there():
    node = Node()
    rounds = WholeRounds(node.call)
    node.answers.put_nowait(PeerUnavailable("node did not answer", node=N2))
    with pytest.raises(PeerUnavailable):
        await rounds.prepare(N2, stage(1))
    node.answers.put_nowait(PeerUnavailable("node did not answer", node=N2))
    with pytest.raises(PeerUnavailable):
        await rounds.commit(N2, KEY, ROUND_ID, Generation(2))


async def test_an_answer_for_other_rounds_is_none():
    node = Node()
    node.answers.put_nowait([GRANTED, GRANTED])
    with pytest.raises(PeerUnavailable, match="senseless"):
        await WholeRounds(node.call).prepare(N2, stage(1))


async def test_word_of_a_published_round_goes_by_itself_where_no_other_round_comes():
    node = Node()
    node.is_quick = True
    await WholeRounds(node.call).commit(N2, KEY, ROUND_ID, Generation(2))
    ((published,),) = [request.published for request in node.requests]
    assert (published.round_id, published.generation) == (ROUND_ID, 2)


def test_word_that_is_due_before_its_wait_has_begun_keeps_no_other_from_going(monkeypatch):
    """So it is after a pause of the process. For a time that is past uvloop gives a handle that knows none."""
    monkeypatch.setattr(whole_rounds, "COMPANY_MS", 0)
    node = Node()
    node.is_quick = True

    async def run():
        rounds = WholeRounds(node.call)
        await asyncio.gather(*(rounds.commit(N2, KEY, RoundId(digit * 32), Generation(2)) for digit in "12"))

    uvloop.run(run())
    assert sum(len(request.published) for request in node.requests) == 2


def test_word_of_published_rounds_waits_for_company_where_rounds_go_to_the_node_all_the_time():
    node = Node()
    node.is_quick = True

    async def run():
        rounds = WholeRounds(node.call)
        heard = []
        for number in range(1, 10):
            await rounds.prepare(N2, stage(number, repository=RepositoryId(f"{number:032x}")))
            heard.append(asyncio.ensure_future(rounds.commit(N2, KEY, RoundId(f"{number:032x}"), Generation(1))))
            await asyncio.sleep(0.9 * SUCCESSOR_MS / 1_000)
        await asyncio.gather(*heard)

    run_virtual(run())
    assert len(node.requests) == 9 + 2, "the first and the last have nothing to go with"
    assert sum(len(request.published) for request in node.requests) == 9


async def test_the_next_round_of_a_repository_says_that_its_base_is_published():
    node = Node()
    node.is_quick = True
    rounds = WholeRounds(node.call)
    for number in range(3):
        await rounds.prepare(N2, stage(number))
    heard = asyncio.ensure_future(rounds.commit(N2, KEY, RoundId(f"{2:032x}"), Generation(3)))
    await asyncio.sleep(0)
    await rounds.prepare(N2, stage(3, base_round_id=RoundId(f"{2:032x}")))
    await heard
    assert not any(request.published for request in node.requests)


@pytest.mark.parametrize(("base", "words"), [(2, 0), (1, 1)])
def test_so_does_one_that_another_node_leads(base, words):
    node = Node()
    node.is_quick = True

    async def run():
        rounds = WholeRounds(node.call)
        for number in range(3):
            await rounds.prepare(N2, stage(number))
        heard = rounds.commit(N2, KEY, RoundId(f"{2:032x}"), Generation(3))
        rounds.note_foreign(stage(3, base_round_id=RoundId(f"{base:032x}")).round)
        await heard
        await asyncio.sleep(1)

    run_virtual(run())
    assert len(node.requests) == 3 + words


@pytest.mark.parametrize(("call_ms", "wait_ms"), [(1, SUCCESSOR_MS), (30, 240), (90, SUCCESSOR_MS_MAX)])
def test_word_waits_longer_for_the_next_round_where_calls_take_long(call_ms, wait_ms):
    node = Node()
    node.is_quick = True

    async def call(*arguments):
        await asyncio.sleep(call_ms / 1_000)
        return await node.call(*arguments)

    async def run():
        rounds, now_s = WholeRounds(call), asyncio.get_running_loop().time
        for number in range(10):
            await rounds.prepare(N2, stage(number))
        began_s = now_s()
        await rounds.commit(N2, KEY, RoundId(f"{9:032x}"), Generation(3))
        assert round(1_000 * (now_s() - began_s)) == wait_ms + call_ms

    run_virtual(run())


async def test_no_round_waits_for_a_call_that_only_tells_of_published_ones():
    node = Node()
    rounds = WholeRounds(node.call)
    told = stage(1).round
    heard = asyncio.ensure_future(rounds.commit(N2, told.key, told.round_id, told.generation))
    await until(lambda: node.requests)
    vote = asyncio.ensure_future(rounds.prepare(N2, stage(2)))
    for _ in range(5):
        await asyncio.sleep(0)
    assert [len(request.rounds) for request in node.requests] == [0, 1]
    node.answers.put_nowait([])
    node.answers.put_nowait([GRANTED])
    assert await asyncio.gather(heard, vote) == [None, GRANTED]


async def test_a_call_that_takes_long_keeps_nobody_waiting():
    node = Node()
    rounds = WholeRounds(node.call)
    waiting = [asyncio.ensure_future(rounds.prepare(N2, stage(number))) for number in range(2)]
    await until(lambda: len(node.requests) == 2)
    for _ in waiting:
        node.answers.put_nowait([GRANTED])
    assert await asyncio.gather(*waiting) == [GRANTED] * 2


async def test_calls_to_a_node_that_is_silent_are_bounded_and_what_is_given_up_is_let_go():
    node = Node()
    rounds = WholeRounds(node.call)
    waiting = []
    for number in range(SLOW_CALLS_MAX):
        waiting.append(asyncio.ensure_future(rounds.prepare(N2, stage(number))))
        await until(lambda: len(node.requests) == len(waiting))
    late = [asyncio.ensure_future(rounds.prepare(N2, stage(20 + number))) for number in range(3)]
    await asyncio.sleep(0)
    for one in late[:2]:
        one.cancel()
    await asyncio.wait(late[:2])
    for _ in range(SLOW_CALLS_MAX + 1):
        node.answers.put_nowait([GRANTED])
    assert await asyncio.gather(*waiting, late[2]) == [GRANTED] * (SLOW_CALLS_MAX + 1)
    assert [len(request.rounds) for request in node.requests] == [1] * (SLOW_CALLS_MAX + 1)


async def test_a_vote_is_asked_for_until_it_is_there():
    node = Node()
    for results in ([None], [None], [None], [GRANTED]):
        node.answers.put_nowait(results)
    assert await WholeRounds(node.call).prepare(N2, stage(1)) == GRANTED
    assert [request.alone for request in node.requests] == [False, True, True, True]


async def slow_together(node, count):
    """Votes that the node has called slow in one answer."""
    rounds = WholeRounds(node.call)
    first, *votes = [rounds.prepare(N2, stage(number)) for number in range(count + 1)]
    node.answers.put_nowait([GRANTED])
    node.answers.put_nowait([None] * count)
    await first
    await until(lambda: len(node.requests) > 2)
    return votes


async def test_votes_that_were_slow_together_are_asked_for_together():
    node = Node()
    given_up, quick, behind, last = await slow_together(node, 4)
    given_up.cancel()
    node.answers.put_nowait([None, GRANTED, None, None])
    assert await quick == GRANTED
    node.answers.put_nowait([ReplicaBehind("behind"), None])
    node.answers.put_nowait([GRANTED])
    with pytest.raises(ReplicaBehind):
        await behind
    assert await last == GRANTED
    asked = [([int(one.round.round_id, 16) for one in request.rounds], request.alone) for request in node.requests[2:]]
    assert asked == [([1, 2, 3, 4], False), ([3, 4], False), ([4], True)]


async def test_a_call_for_slow_votes_ends_when_the_last_is_given_up():
    node = Node()
    before = asyncio.all_tasks()
    for vote in await slow_together(node, 3):
        vote.cancel()
    await until(lambda: asyncio.all_tasks() == before)
    assert len(node.requests) == 3


async def test_a_node_that_goes_away_with_several_slow_votes_gives_none():
    node = Node()
    votes = await slow_together(node, 3)
    node.answers.put_nowait(PeerUnavailable("node did not answer", node=N2))
    assert [type(end) for end in await asyncio.gather(*votes, return_exceptions=True)] == [PeerUnavailable] * 3


def test_a_node_whose_calls_all_take_long_gets_fewer_and_fuller_ones():
    async def story():
        node = Node()
        node.is_quick = True

        async def call(*arguments):
            await asyncio.sleep(0.25)
            return await node.call(*arguments)

        rounds = WholeRounds(call)
        votes = []
        for number in range(500):
            votes.append(rounds.prepare(N2, stage(number)))
            await asyncio.sleep(0.01)
        await asyncio.gather(*votes)
        assert len(node.requests) < 60

    run_virtual(story())


async def test_a_slow_vote_that_is_given_up_is_not_asked_for_any_more():
    node = Node()
    node.answers.put_nowait([None])
    before = asyncio.all_tasks()
    vote = WholeRounds(node.call).prepare(N2, stage(1))
    await until(lambda: len(node.requests) == 2)
    vote.cancel()
    await until(lambda: asyncio.all_tasks() == before)
    assert len(node.requests) == 2


async def test_a_node_that_goes_away_with_a_slow_vote_gives_none():
    node = Node()
    node.answers.put_nowait([None])
    node.answers.put_nowait(PeerUnavailable("node did not answer", node=N2))
    with pytest.raises(PeerUnavailable):
        await WholeRounds(node.call).prepare(N2, stage(1))
