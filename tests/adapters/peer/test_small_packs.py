"""Small pushes on their way to the node that leads them: few calls, and each has the answer that it would have had alone."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import nullcontext
from dataclasses import dataclass, field, replace

import pytest

from meshnode.base.errors import Fenced, MeshError, OutcomeUnknown, PeerUnavailable, ReplicaBehind, RepositoryNotFound
from meshnode.base.ids import Generation, RepositoryName
from meshnode.config import LimitSettings
from meshnode.peer.remote_transport import GrpcTransport
from meshnode.peer.small_packs import CALLS_MAX, COMPANY_MIN, METHOD, SmallPacks
from meshnode.ports import PushOutcome, TransportReply, TransportRequest
from meshnode.rpc.cluster import small_packs
from meshnode.telemetry.logs import bound
from meshnode.v1 import transport_pb2 as pb
from meshnode.wire.transport import CHUNK_BYTES_MAX, SMALL_PACKS_MAX
from tests.adapters.peer.test_remote_transport import REQUEST, remote_of
from tests.unit.rpc.fakes import FakeTransport
from tests.unit.wire.samples import KEY, N2


@dataclass
class Leader(FakeTransport):
    """Says of each push what it brought; some it refuses, before or after that."""

    refused: dict[bytes, Exception] = field(default_factory=dict)
    obstacles: dict[bytes, MeshError] = field(default_factory=dict)
    slow: dict[bytes, asyncio.Event] = field(default_factory=dict)
    given_up: list[bytes] = field(default_factory=list)
    may_answer: asyncio.Event = field(default_factory=asyncio.Event)

    async def receive_pack(self, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        self.requests.append(request)
        data = b"".join([piece async for piece in body])
        self.received.append(data)
        if data in self.refused:
            raise self.refused[data]
        outcome = PushOutcome()
        return TransportReply(
            generation=Generation(42),
            node=N2,
            repository=KEY.repository,
            body=self._report(data, outcome),
            outcome=outcome,
        )

    async def _report(self, data: bytes, outcome: PushOutcome) -> AsyncIterator[bytes]:
        try:
            await self.slow.get(data, self.may_answer).wait()
        except asyncio.CancelledError:
            self.given_up.append(data)
            raise
        if data not in self.obstacles:
            outcome.generation = Generation(43)
        yield b"had " + data
        if data in self.obstacles:
            raise self.obstacles[data]


async def push(remote: GrpcTransport, data: bytes, name: str = "project/repo") -> tuple[bytes, Generation | None]:
    reply = await remote.receive_small_pack(N2, replace(REQUEST, name=RepositoryName(name)), data)
    assert (reply.generation, reply.node, reply.repository) == (42, N2, KEY.repository)
    return b"".join([piece async for piece in reply.body]), reply.outcome.generation


async def until(condition) -> None:
    async with asyncio.timeout(20):
        while not condition():  # noqa: ASYNC110 - what is waited for has no event
            await asyncio.sleep(0.005)


async def test_those_that_wait_go_together_and_each_has_its_own_report() -> None:
    leader = Leader()
    async with remote_of(leader) as (remote, site):
        pushes, sent = [], 1 + CALLS_MAX  # the first had no company yet
        for number in range(10):
            pushes.append(asyncio.ensure_future(push(remote, b"%d" % number)))
            await until(lambda: len(leader.received) >= min(len(pushes), sent))
        other = asyncio.ensure_future(push(remote, b"elsewhere", "another/one"))
        await until(lambda: b"elsewhere" in leader.received)
        assert len(leader.received) == sent + 1, "the others wait here"
        leader.may_answer.set()
        assert await asyncio.gather(*pushes) == [(b"had %d" % number, 43) for number in range(10)]
        assert await other == (b"had elsewhere", 43)
        assert len(site.heard_of) <= sent + 2
    assert {request.actor for request in leader.requests} == {"user:ann"}


async def test_somebody_elses_push_goes_in_the_next_call_however_many_of_a_flood_wait() -> None:
    leader = Leader()
    async with remote_of(leader) as (remote, _):
        pushes, sent = [], 1 + CALLS_MAX
        for number in range(sent):
            pushes.append(asyncio.ensure_future(push(remote, b"%d" % number)))
            await until(lambda: len(leader.received) == len(pushes))
        pushes += [asyncio.ensure_future(push(remote, b"flood")) for _ in range(3 * SMALL_PACKS_MAX)]
        own = asyncio.ensure_future(remote.receive_small_pack(N2, replace(REQUEST, actor="user:ada"), b"own"))
        leader.may_answer.set()
        await asyncio.gather(*pushes, own)
    assert leader.received.index(b"own") < sent + 2 * SMALL_PACKS_MAX


@pytest.mark.parametrize(
    ("is_together", "size", "messages"), [(False, 1, 3), (True, 1, 1), (True, CHUNK_BYTES_MAX // 2, 3)]
)
async def test_reports_share_a_message_where_the_caller_reads_that_and_they_are_short(
    is_together, size, messages
) -> None:
    leader = Leader()
    leader.may_answer.set()
    sent = [b"%d" % number * size for number in range(3)]
    async with remote_of(leader) as (remote, _):
        small = remote._small
        packs = [pb.SmallPack(header=small._header(REQUEST), data=data) for data in sent]
        request = pb.SmallPacks(packs=packs, together=is_together).SerializeToString()
        async with await small._peers.open_stream(N2, METHOD, request, 20_000, ()) as stream:
            answers = [pb.SmallPackReport.FromString(body) async for body in stream]
    assert len(answers) == messages
    assert [one.data for first in answers for one in (first, *first.following)] == [b"had " + data for data in sent]


async def test_what_is_refused_or_breaks_off_is_no_matter_to_the_others() -> None:
    leader = Leader(
        refused={b"behind": ReplicaBehind("behind"), b"gone": RepositoryNotFound("no"), b"defect": ZeroDivisionError()},
        obstacles={
            b"fenced": Fenced("taken"),
            b"unknown": OutcomeUnknown("?"),
            b"broken": PeerUnavailable("broke off"),
        },
    )
    leader.may_answer.set()
    wanted = {
        b"behind": ReplicaBehind, b"gone": RepositoryNotFound, b"defect": MeshError, b"fenced": Fenced,
        b"unknown": OutcomeUnknown, b"broken": OutcomeUnknown,
    }  # fmt: skip
    async with remote_of(leader) as (remote, _):
        found = await asyncio.gather(*(push(remote, data) for data in (*wanted, b"well")), return_exceptions=True)
    assert found.pop() == (b"had well", 43)
    for (data, kind), error in zip(wanted.items(), found, strict=True):
        assert isinstance(error, kind), data
    assert found[0].fields["is_untouched"] is True  # type: ignore[union-attr]
    assert found[3].fields["is_untouched"] is False  # type: ignore[union-attr]


async def test_a_node_that_does_not_answer_leaves_pushes_unknown_and_one_that_is_down_untouched() -> None:
    leader = Leader()
    async with remote_of(leader, stream_ms_max=300) as (remote, site):
        found = await asyncio.gather(*(push(remote, b"%d" % number) for number in range(3)), return_exceptions=True)
        assert all(isinstance(error, OutcomeUnknown) for error in found), found
    async with remote_of(leader) as (remote, site):
        site.port = 0
    with pytest.raises(PeerUnavailable) as gone:
        await push(remote, b"late")
    assert gone.value.fields.get("is_untouched") is not False


def to_repositories_of_their_own(remote: GrpcTransport, *sent: bytes) -> list[asyncio.Future]:
    return [asyncio.ensure_future(push(remote, data, f"own/{data.decode()}")) for data in sent]


async def test_pushes_that_are_alone_in_their_repositories_share_a_call() -> None:
    leader = Leader()
    leader.may_answer.set()
    async with remote_of(leader) as (remote, site):
        found = await asyncio.gather(*to_repositories_of_their_own(remote, b"a", b"b", b"c"))
        assert found == [(b"had a", 43), (b"had b", 43), (b"had c", 43)]
        assert len(site.heard_of) == 1
    assert [request.name for request in leader.requests] == ["own/a", "own/b", "own/c"]


@pytest.mark.parametrize(("writers", "calls"), [(COMPANY_MIN, 1), (2 * COMPANY_MIN, 3)])
async def test_repositories_with_few_writers_share_a_call_and_those_with_many_have_their_own(writers, calls) -> None:
    leader = Leader()
    leader.may_answer.set()
    async with remote_of(leader) as (remote, site):
        await asyncio.gather(*(push(remote, b"x", f"team/{number % 2}") for number in range(2 * writers)))
        assert len(site.heard_of) == calls


@pytest.mark.parametrize("obstacle", [None, Fenced("taken")])
async def test_a_slow_push_keeps_none_to_another_repository_waiting_and_is_led_once(obstacle) -> None:
    leader = Leader(slow={b"slow": asyncio.Event()}, obstacles={b"slow": obstacle} if obstacle else {})
    leader.may_answer.set()
    async with remote_of(leader) as (remote, _), asyncio.timeout(20):
        slow, quick = to_repositories_of_their_own(remote, b"slow", b"quick")
        assert await quick == (b"had quick", 43)
        assert not slow.done()
        leader.slow[b"slow"].set()
        (found,) = await asyncio.gather(slow, return_exceptions=True)
    assert isinstance(found, Fenced) if obstacle else found == (b"had slow", 43)
    assert leader.received == [b"slow", b"quick"]


@pytest.mark.parametrize("fault", ["the leader is gone", "the ticket is too old"])
async def test_a_slow_push_whose_report_cannot_be_had_is_unknown_and_never_untouched(fault, monkeypatch) -> None:
    leader = Leader(slow={b"slow": asyncio.Event()})
    leader.may_answer.set()
    if fault == "the ticket is too old":
        monkeypatch.setattr(small_packs, "CLAIM_MS", 0)
    async with remote_of(leader) as (remote, _), asyncio.timeout(20):
        ask = remote._small._ask

        async def ask_or_fail(node, messages):
            if messages[0].ticket and fault == "the leader is gone":
                raise PeerUnavailable("node did not answer", is_untouched=True)
            if messages[0].ticket:
                await until(lambda: leader.given_up)
            return await ask(node, messages)

        monkeypatch.setattr(remote._small, "_ask", ask_or_fail)
        unknown, quick = await asyncio.gather(
            *to_repositories_of_their_own(remote, b"slow", b"quick"), return_exceptions=True
        )
        leader.slow[b"slow"].set()
    assert quick == (b"had quick", 43)
    assert isinstance(unknown, OutcomeUnknown)
    assert unknown.fields.get("is_untouched") is not True


async def test_with_too_many_tickets_out_a_slow_push_is_waited_for_in_its_call(monkeypatch) -> None:
    monkeypatch.setattr(small_packs, "TICKETS_MAX", 0)
    monkeypatch.setattr(small_packs, "OTHERS_MS", 0)
    leader = Leader(slow={b"slow": asyncio.Event()})
    leader.may_answer.set()
    async with remote_of(leader) as (remote, site):
        pushes = to_repositories_of_their_own(remote, b"slow", b"quick")
        await until(lambda: len(leader.received) == 2)
        leader.slow[b"slow"].set()
        assert await asyncio.gather(*pushes) == [(b"had slow", 43), (b"had quick", 43)]
        assert len(site.heard_of) == 1


async def test_pushes_end_with_the_call_that_brought_them() -> None:
    leader = Leader()
    async with remote_of(leader, stream_ms_max=300) as (remote, _):
        await asyncio.gather(*to_repositories_of_their_own(remote, b"a", b"b"), return_exceptions=True)
        await until(lambda: sorted(leader.given_up) == sorted(leader.received))


WHOLE = pb.SmallPackReport(position={"generation": 1, "node": N2})


@pytest.mark.parametrize(
    "answer",
    [
        [],
        [WHOLE.SerializeToString()] * 2,
        [b"\xff"],
        [b""],
        [pb.SmallPackReport(code="NEWER").SerializeToString()],
    ],
    ids=["no report", "two", "no message", "neither position nor error", "an unknown status"],
)
async def test_a_senseless_answer_leaves_the_outcome_unknown(answer: list[bytes]) -> None:
    class Stream(nullcontext):
        async def open_stream(self, *_):
            return self

        async def __aiter__(self):
            for message in answer:
                yield message

    packs = SmallPacks(Stream(), LimitSettings(), lambda _: pb.TransportHeader())
    with pytest.raises(OutcomeUnknown, match="senseless"):
        await packs.receive(N2, REQUEST, b"push")


async def test_a_call_has_the_request_id_of_a_push_only_where_that_is_alone_in_it(caplog) -> None:
    async def hand_over(number: int) -> None:
        with bound(request_id=f"r{number}"):
            await push(remote, b"%d" % number, f"project/repo{number}")

    def calls() -> list[str]:
        return [one.fields["request_id"] for one in caplog.records if one.name == "meshnode.access"]

    caplog.set_level("INFO", "meshnode.access")
    leader = Leader()
    leader.may_answer.set()
    async with remote_of(leader) as (remote, _):
        await hand_over(0)
        await until(calls)
        await asyncio.gather(hand_over(1), hand_over(2))
        await until(lambda: len(calls()) > 1)
    alone, together = calls()
    assert alone == "r0"
    assert together not in {"r0", "r1", "r2"}
