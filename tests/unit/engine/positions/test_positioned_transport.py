"""Git's requests go by their users' positions: what is asked, what is kept, and when."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field, replace
from typing import Any

import pytest

from meshnode.base.errors import (
    CatalogUnavailable,
    InvalidRequest,
    MeshError,
    OutcomeUnknown,
    PeerUnavailable,
    QuorumLost,
    ReplicaBehind,
)
from meshnode.base.ids import Generation, NodeId, RepositoryId, RepositoryName
from meshnode.config import ReadSettings
from meshnode.core.positions import Seen
from meshnode.engine.ground.kept_body import KEPT_BYTES_MAX
from meshnode.engine.positions.positioned_transport import FollowingTransport
from meshnode.engine.positions.positions import UserPositions
from meshnode.ports import (
    Consistency,
    ConsistencyLevel,
    GitService,
    PushOutcome,
    TransportReply,
    TransportRequest,
)
from meshnode.positions.memory import MemoryPositionServer
from meshnode.telemetry.access import taking_notes
from tests.unit.engine.sites import a_site

NAME, ID, N1 = RepositoryName("a/b"), RepositoryId("1" * 32), NodeId("n1")
ANN = ("app:web", "ann")


class OnePermanentEpoch:
    """Trust in a store that always works."""

    is_unavailable = False
    is_followed = True

    def believed_epoch(self) -> str:
        return "e"

    marked_epoch = believed_epoch

    async def keep(self, write: Callable[[str], Awaitable[None]]) -> None:
        if self.is_unavailable:
            raise CatalogUnavailable("neither store nor catalog answers")
        await write("e")

    def note_trouble(self, reason: str) -> None:
        raise AssertionError(reason)


@dataclass
class Inner:
    """A cluster at some generation, with replicas that may be behind."""

    generation: int = 1
    behind: int = 0
    """Generations that replicas which nobody vouches for lack."""
    asked: list[Consistency] = field(default_factory=list)
    closed: int = 0
    failures: int = 0
    """Requests that are taken and then fail."""
    refusal: MeshError | None = None
    """What is said of every request that was taken."""
    bodies: list[bytes] = field(default_factory=list)
    push_error: MeshError | None = None
    outcome: PushOutcome = field(default_factory=PushOutcome)
    stands_at: Seen | None = None
    """Where the replica of the node that was asked stands."""

    async def info_refs(self, request: TransportRequest, service: GitService) -> TransportReply:
        assert service
        return await self.upload_pack(request, self._body(b""))

    async def upload_pack(self, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        self.asked.append(request.consistency)
        self.bodies.append(b"".join([piece async for piece in body]))
        if self.failures:
            self.failures -= 1
            raise PeerUnavailable("gone")
        if self.refusal is not None:
            raise self.refusal
        shown = self.generation
        if request.consistency.level is ConsistencyLevel.AT_LEAST:
            shown -= self.behind
            if shown < request.consistency.generation:
                raise ReplicaBehind("not there yet")
        return TransportReply(generation=Generation(shown), body=self._body(b"refs"), node=N1, repository=ID)

    async def receive_pack(self, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        assert request.name == NAME
        return TransportReply(
            generation=Generation(self.generation), body=self._push(body), node=N1, repository=ID, outcome=self.outcome
        )

    async def _push(self, body: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        yield b"keep-alive"
        async for _ in body:
            if self.push_error is not None:
                raise self.push_error
        self.generation += 1
        self.outcome.generation, self.outcome.is_over = Generation(self.generation), True
        yield b"ok"

    async def _body(self, data: bytes) -> AsyncIterator[bytes]:
        try:
            yield data
        finally:
            self.closed += 1


@pytest.fixture
async def scene() -> AsyncIterator[tuple[FollowingTransport, Inner]]:
    site = a_site(N1)
    trust: Any = OnePermanentEpoch()
    server = MemoryPositionServer()
    server.begin("e")
    inner = Inner()

    async def stand_of(name: RepositoryName) -> Seen | None:
        assert name == NAME
        return inner.stands_at

    positions = UserPositions(
        site=site,
        store=server.client(),
        trust=trust,
        settings=ReadSettings(by="position"),
        stand_of=stand_of,
        look_ms=600_000,
    )
    yield FollowingTransport(inner=inner, positions=positions), inner
    await site.supervisor.close()


def request(subjects: tuple[str, ...] = ANN, **more: Any) -> TransportRequest:
    return TransportRequest(name=NAME, actor="ann", subjects=subjects, **more)


async def fetch(transport: FollowingTransport, subjects: tuple[str, ...] = ANN) -> int:
    reply = await transport.info_refs(request(subjects), GitService.UPLOAD_PACK)
    return reply.generation


async def push(transport: FollowingTransport) -> list[bytes]:
    async def body() -> AsyncIterator[bytes]:
        yield b"pack"

    reply = await transport.receive_pack(request(), body())
    return [chunk async for chunk in reply.body]


def levels(inner: Inner) -> list[tuple[ConsistencyLevel, int]]:
    return [(one.level, one.generation) for one in inner.asked]


VERIFIED = (ConsistencyLevel.VERIFIED, 0)


async def test_a_fetch_that_no_replica_at_the_position_ends_is_verified_with_all_that_was_asked(
    scene: tuple[FollowingTransport, Inner],
) -> None:
    transport, inner = scene
    await fetch(transport)
    inner.failures = 1
    reply = await transport.upload_pack(request(), inner._body(b"wants"))
    assert [chunk async for chunk in reply.body] == [b"refs"]
    assert inner.bodies[-2:] == [b"wants", b"wants"]
    assert levels(inner)[-2:] == [(ConsistencyLevel.AT_LEAST, 1), VERIFIED]


async def test_a_fetch_too_long_to_be_kept_is_not_asked_again_with_a_part_of_it(
    scene: tuple[FollowingTransport, Inner],
) -> None:
    async def wants() -> AsyncIterator[bytes]:
        for _ in range(8):
            yield b"w" * KEPT_BYTES_MAX

    transport, inner = scene
    await fetch(transport)
    inner.refusal = InvalidRequest("not our ref")
    with pytest.raises(InvalidRequest, match="not our ref"):
        await transport.upload_pack(request(), wants())
    assert [len(body) for body in inner.bodies[1:]] == [8 * KEPT_BYTES_MAX]


async def test_the_first_read_is_verified_and_the_next_stands_on_what_it_showed(
    scene: tuple[FollowingTransport, Inner],
) -> None:
    transport, inner = scene
    await fetch(transport)
    inner.generation = 5
    assert await fetch(transport) == 5
    assert await fetch(transport) == 5
    assert levels(inner) == [VERIFIED, (ConsistencyLevel.AT_LEAST, 1), (ConsistencyLevel.AT_LEAST, 5)]
    assert inner.asked[-1].repository == ID


async def test_the_notes_say_how_long_a_request_waited_for_the_store(scene: tuple[FollowingTransport, Inner]) -> None:
    transport, _ = scene
    with taking_notes() as notes:
        await fetch(transport, ())
        assert notes.store_ms == 0, "nobody's position"
        await fetch(transport)
        looked_ms = notes.store_ms
        assert looked_ms > 0
        await push(transport)
        assert notes.store_ms > looked_ms


class LateStore:
    """Answers only when it is let, and counts what it is asked."""

    def __init__(self, store: Any) -> None:
        self._store = store
        self.may_answer = asyncio.Event()
        self.asked: list[str] = []

    async def get(self, *arguments: Any) -> Any:
        self.asked.append("get")
        await self.may_answer.wait()
        return await self._store.get(*arguments)

    async def swap(self, *arguments: Any) -> Any:
        self.asked.append("swap")
        return await self._store.swap(*arguments)


@pytest.mark.parametrize(("likely", "swaps"), [(3, 1), (5, 0), (6, 0)])
async def test_what_will_most_likely_be_shown_is_kept_by_the_look_itself(
    scene: tuple[FollowingTransport, Inner], likely: int, swaps: int
) -> None:
    transport, inner = scene
    await fetch(transport)
    inner.generation, inner.stands_at = 5, Seen(ID, Generation(likely))
    store = LateStore(transport.positions.store)
    store.may_answer.set()
    transport.positions = replace(transport.positions, store=store)
    assert await fetch(transport) == 5
    assert store.asked == ["get", *["swap"] * swaps]
    assert levels(inner)[-1] == (ConsistencyLevel.AT_LEAST, 1), "other replicas need not have come so far"
    inner.stands_at, inner.generation = None, 7
    assert await fetch(transport) == 7
    assert levels(inner)[-1] == (ConsistencyLevel.AT_LEAST, max(5, likely))


@pytest.mark.parametrize(("written", "changes"), [(0, []), (1, ["swap"])])
async def test_what_the_store_says_too_late_is_not_asked_again(
    scene: tuple[FollowingTransport, Inner], written: int, changes: list[str]
) -> None:
    transport, inner = scene
    positions = transport.positions
    assert await fetch(transport) == 1
    store = LateStore(positions.store)
    read = inner.info_refs

    async def read_until_the_store_has_answered(*arguments: Any) -> TransportReply:
        store.may_answer.set()
        await positions.site.supervisor.drain("position-look")
        return await read(*arguments)

    transport.positions = replace(positions, store=store, look_ms=0)
    inner.info_refs = read_until_the_store_has_answered  # type: ignore[method-assign]
    inner.generation += written
    assert await fetch(transport) == 1 + written
    assert store.asked == ["get", *changes]
    assert levels(inner) == [VERIFIED, VERIFIED]
    positions.look_ms = 600_000
    await fetch(transport)
    assert levels(inner)[2:] == [(ConsistencyLevel.AT_LEAST, 1 + written)]


async def test_a_user_reads_what_they_pushed_though_some_replicas_lack_it(
    scene: tuple[FollowingTransport, Inner],
) -> None:
    transport, inner = scene
    await fetch(transport)
    assert await push(transport) == [b"keep-alive", b"ok"]
    inner.behind = 1
    assert await fetch(transport) == 2
    assert levels(inner) == [VERIFIED, (ConsistencyLevel.AT_LEAST, 2), VERIFIED]
    assert await fetch(transport, ("app:web", "bob")) == 2
    inner.generation = 3
    assert await fetch(transport, ("app:web", "bob")) == 2, "nobody told bob of the third"


async def test_what_an_application_was_told_holds_for_everyone_it_vouches_for(
    scene: tuple[FollowingTransport, Inner],
) -> None:
    transport, inner = scene
    await fetch(transport)
    inner.generation, inner.behind = 7, 3
    await transport.positions.tell("app:web", [(NAME, Seen(ID, Generation(6)))])
    assert await fetch(transport) == 7
    assert levels(inner)[1:] == [(ConsistencyLevel.AT_LEAST, 6), VERIFIED]


async def test_nothing_is_believed_while_a_push_runs_nor_after_one_that_nobody_answered_for(
    scene: tuple[FollowingTransport, Inner],
) -> None:
    transport, inner = scene
    await fetch(transport)
    inner.push_error = OutcomeUnknown("no answer")
    with pytest.raises(OutcomeUnknown):
        await push(transport)
    await fetch(transport)
    await fetch(transport)
    assert levels(inner) == [VERIFIED] * 3


async def test_a_push_that_wrote_nothing_costs_one_verified_read(scene: tuple[FollowingTransport, Inner]) -> None:
    transport, inner = scene
    await fetch(transport)
    inner.push_error = QuorumLost("too few")
    with pytest.raises(QuorumLost):
        await push(transport)
    await fetch(transport)
    await fetch(transport)
    assert levels(inner) == [VERIFIED, VERIFIED, (ConsistencyLevel.AT_LEAST, 1)]


async def test_nobody_else_is_followed(scene: tuple[FollowingTransport, Inner]) -> None:
    transport, inner = scene
    for _ in range(2):
        await fetch(transport, ())
        await transport.info_refs(request(is_forwarded=True), GitService.UPLOAD_PACK)
    asked = Consistency(ConsistencyLevel.ANY)
    await transport.info_refs(request(consistency=asked), GitService.UPLOAD_PACK)
    assert levels(inner) == [VERIFIED] * 4 + [(ConsistencyLevel.ANY, 0)]


async def test_what_cannot_be_kept_is_not_shown_and_what_was_written_is_unknown(
    scene: tuple[FollowingTransport, Inner],
) -> None:
    transport, inner = scene
    trust: Any = transport.positions.trust
    trust.is_unavailable = True
    with pytest.raises(CatalogUnavailable):
        await fetch(transport)
    with pytest.raises(OutcomeUnknown):
        await push(transport)
    assert inner.generation == 2


async def test_reads_are_verified_where_positions_are_not_wanted(
    scene: tuple[FollowingTransport, Inner],
) -> None:
    transport, inner = scene
    transport.positions.settings = ReadSettings(position_repositories=("other/*",))
    await fetch(transport)
    await fetch(transport)
    assert levels(inner) == [VERIFIED] * 2
    transport.positions.settings = ReadSettings(position_repositories=("a/*",))
    await fetch(transport)
    assert levels(inner)[2:] == [(ConsistencyLevel.AT_LEAST, 1)]
