"""Small pushes whose leader, another node, says nothing for long: the client's connection is kept alive, and nothing is lost."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import replace
from typing import cast

import pytest

from meshnode.base.errors import (
    Draining,
    Fenced,
    MeshError,
    OutcomeUnknown,
    PeerUnavailable,
    QuorumLost,
    ReplicaBehind,
    RepositoryNotFound,
)
from meshnode.base.ids import NodeId, RepositoryName
from meshnode.base.iterators import close
from meshnode.engine.write.slow_leader import KEEP_ALIVE_S
from meshnode.ports import RemoteTransport, TransportReply, TransportRequest
from tests.sim.memory_cluster import MAIN, MemoryCluster
from tests.sim.pushes import in_pieces, push_bytes, request
from tests.sim.test_cluster import NAME, A, play

SLOW_S = 12.0
KEEP_ALIVE = b"0005\x01"


class SlowLeaders:
    """The other nodes as `ports.RemoteTransport` shows them. The first one asked takes long, and may fail then."""

    def __init__(self, cluster: MemoryCluster, error: MeshError | None = None, *, is_done: bool = False) -> None:
        """`is_done`: it fails after it has done the push."""
        self.asked: list[NodeId] = []
        self.left = 0
        self._cluster = cluster
        self._error = error
        self._is_done = is_done

    async def receive_small_pack(self, node: NodeId, request: TransportRequest, data: bytes) -> TransportReply:
        self.asked.append(node)
        if len(self.asked) > 1:
            return await self._lead(node, request, data)
        reply = await self._lead(node, request, data) if self._error is None or self._is_done else None
        try:
            await asyncio.sleep(SLOW_S)
        except asyncio.CancelledError:
            self.left += 1
            raise
        if self._error is not None:
            raise self._error
        assert reply is not None
        return reply

    async def _lead(self, node: NodeId, request: TransportRequest, data: bytes) -> TransportReply:
        """As over the wire: the reply is there when the push is over."""
        reply = await self._cluster.engine(node).transport.receive_pack(request, in_pieces(data))
        report = [piece async for piece in reply.body]
        return replace(reply, body=in_pieces(b"".join(report)))


async def begin(cluster: MemoryCluster, leaders: SlowLeaders) -> TransportReply:
    """Push through the node that is last in line to lead."""
    await cluster.create("n1", NAME)
    candidates = await cluster.engine("n1").router.write_candidates(RepositoryName(NAME))
    transport = cluster.engine(candidates[-1]).transport
    transport.remote = cast("RemoteTransport", leaders)
    wanted = replace(request(NAME, is_forwarded=False), is_small=True)
    return await transport.receive_pack(wanted, in_pieces(push_bytes([(MAIN, "", A)])))


async def read(cluster: MemoryCluster, body: AsyncIterator[bytes]) -> tuple[str, list[int]]:
    """What came, without keep-alives, and the milliseconds before each piece."""
    report, waits, last_ms = b"", [], cluster.clock.monotonic_ms()
    async for piece in body:
        waits.append(cluster.clock.monotonic_ms() - last_ms)
        last_ms = cluster.clock.monotonic_ms()
        report += b"" if piece == KEEP_ALIVE else piece
    return report.decode(), waits


def test_a_client_hears_something_every_few_seconds() -> None:
    async def story(cluster: MemoryCluster) -> None:
        reply = await begin(cluster, SlowLeaders(cluster))
        assert cluster.clock.monotonic_ms() < 1_000 * (KEEP_ALIVE_S + 1)
        report, waits = await read(cluster, reply.body)
        assert f"ok {MAIN}" in report
        assert max(waits) <= 1_000 * KEEP_ALIVE_S
        assert len(waits) >= SLOW_S // KEEP_ALIVE_S + 1
        assert reply.outcome.generation == 2
        assert await cluster.read("n1", NAME) == A

    play(story)


@pytest.mark.parametrize(
    ("error", "is_done"),
    [
        (OutcomeUnknown("the leader is gone"), False),
        (OutcomeUnknown("the leader is gone"), True),
        (PeerUnavailable("node did not answer", is_untouched=True), False),
        (Draining("this node stops"), False),
    ],
)
def test_a_push_outlives_a_leader_that_goes_away_late(error: MeshError, *, is_done: bool) -> None:
    async def story(cluster: MemoryCluster) -> None:
        leaders = SlowLeaders(cluster, error, is_done=is_done)
        report, _ = await read(cluster, (await begin(cluster, leaders)).body)
        assert f"ok {MAIN}" in report
        assert (await cluster.wait_until_consistent(NAME)).generation == 2

    play(story)


def test_a_late_refusal_is_shown_by_git() -> None:
    async def story(cluster: MemoryCluster) -> None:
        leaders = SlowLeaders(cluster, RepositoryNotFound("no such repository", is_untouched=True))
        report, _ = await read(cluster, (await begin(cluster, leaders)).body)
        assert "\x03no such repository" in report
        assert len(leaders.asked) == 1

    play(story)


@pytest.mark.parametrize("pieces", [0, 1])
def test_nobody_waits_for_a_leader_whose_client_has_left(pieces: int) -> None:
    async def story(cluster: MemoryCluster) -> None:
        leaders = SlowLeaders(cluster, OutcomeUnknown("never said"))
        reply = await begin(cluster, leaders)
        for _ in range(pieces):
            assert await anext(reply.body) == KEEP_ALIVE
        await close(reply.body)
        assert leaders.left == 1

    play(story)


def test_nobody_waits_for_a_leader_whose_client_leaves_before_any_answer() -> None:
    async def story(cluster: MemoryCluster) -> None:
        leaders = SlowLeaders(cluster, OutcomeUnknown("never said"))
        pushing = asyncio.ensure_future(begin(cluster, leaders))
        await cluster.clock.sleep(2_000)
        pushing.cancel()
        with suppress(asyncio.CancelledError):
            await pushing
        assert leaders.left == 1

    play(story)


@pytest.mark.parametrize(("first", "last"), [(ReplicaBehind("cannot apply"), 0), (QuorumLost("nobody voted"), 1)])
def test_a_push_that_is_overtaken_goes_back_to_a_leader_that_was_only_behind(first: MeshError, last: int) -> None:
    class Refusing(SlowLeaders):
        async def receive_small_pack(self, node: NodeId, request: TransportRequest, data: bytes) -> TransportReply:
            self.asked.append(node)
            if not errors:
                return await self._lead(node, request, data)
            return TransportReply(generation=1, body=refuse(errors.pop(0)), node=node)

    async def refuse(error: MeshError) -> AsyncIterator[bytes]:
        await asyncio.sleep(1.2 if isinstance(error, Fenced) else 0)  # until the first is under no suspicion
        raise error
        yield b""

    async def story(cluster: MemoryCluster) -> None:
        leaders = Refusing(cluster)
        report, _ = await read(cluster, (await begin(cluster, leaders)).body)
        ranked = await cluster.engine("n1").router.write_candidates(RepositoryName(NAME))
        assert f"ok {MAIN}" in report
        assert leaders.asked == [ranked[0], ranked[1], ranked[last]]

    errors = [first, Fenced("another write took this round's place")]
    play(story)
