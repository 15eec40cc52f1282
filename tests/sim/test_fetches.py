"""Fetches whose replica fails: while its answer is held, the client hears from another one and knows nothing of it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import cast

import pytest

from meshnode.base.errors import (
    FILE_FAILED,
    NO_GIT_NOW,
    Corrupt,
    InvalidRequest,
    MeshError,
    Overloaded,
    PeerUnavailable,
)
from meshnode.base.ids import NodeId
from meshnode.base.iterators import close
from meshnode.catalog.memory import CatalogCall, Moment
from meshnode.core.keys import name_key, record_key
from meshnode.core.record import encode_record
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.kept_body import KEPT_BYTES_MAX
from meshnode.engine.write.begun_answer import HELD_BYTES, HELD_MS
from meshnode.ports import (
    FetchProtocol,
    GitService,
    Put,
    RefsSnapshot,
    RemoteTransport,
    TransportReply,
    TransportRequest,
)
from tests.sim.memory_cluster import MemoryCluster
from tests.sim.pushes import in_pieces, request
from tests.sim.test_cluster import NAME, play

WANTED = b"want everything"
SAID = b"said "
HELD = HELD_BYTES // len(SAID)
"""So many pieces are held."""


class Replica:
    """Says what it was asked, or fails, `after` so many pieces, each `pause_ms` after the last."""

    def __init__(self, error: MeshError | None = None, after: int = 0, pause_ms: int = 0) -> None:
        self.error = error
        self.after = after
        self.pause_ms = pause_ms
        self.is_closed = False

    async def serve(
        self, _key: ReplicaKey, _snapshot: RefsSnapshot, _version: int, body: AsyncIterator[bytes]
    ) -> AsyncIterator[bytes]:
        try:
            asked = b"".join([piece async for piece in body])
            for _ in range(self.after):
                await asyncio.sleep(self.pause_ms / 1_000)
                yield SAID
            if self.error is not None:
                raise self.error
            yield asked
        finally:
            self.is_closed = True


class Others:
    """The other nodes as `ports.RemoteTransport` shows them."""

    def __init__(self, cluster: MemoryCluster) -> None:
        self._cluster = cluster

    async def upload_pack(self, node: NodeId, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        return await self._cluster.engine(node).transport.upload_pack(request, body)


async def fetch(cluster: MemoryCluster, replicas: dict[str, Replica], wanted: bytes = WANTED) -> bytes:
    return b"".join([piece async for piece in (await begin_fetch(cluster, replicas, wanted)).body])


async def begin_fetch(cluster: MemoryCluster, replicas: dict[str, Replica], wanted: bytes = WANTED) -> TransportReply:
    """Through n1, whose replica is asked first."""
    for name in cluster.running():
        transport = cluster.engine(name).transport
        transport.fetch_protocol = cast("FetchProtocol", replicas.get(name, Replica()))
        transport.remote = cast("RemoteTransport", Others(cluster))
    return await cluster.engine("n1").transport.upload_pack(request(NAME, is_forwarded=False), in_pieces(wanted))


@pytest.mark.parametrize(
    "error",
    [
        Corrupt("HEAD is missing"),
        PeerUnavailable("gone", is_untouched=False),
        MeshError(FILE_FAILED),
        Overloaded(NO_GIT_NOW),
    ],
)
@pytest.mark.parametrize(("after", "pause_ms"), [(0, 0), (HELD, 0), (1, HELD_MS - 100)])
def test_a_replica_that_fails_while_its_answer_is_held_is_passed_over(error, after, pause_ms) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        failing = Replica(error, after, pause_ms)
        assert await fetch(cluster, {"n1": failing}) == WANTED
        assert await fetch(cluster, {"n1": failing, "n2": failing}) == WANTED

    play(story)


@pytest.mark.parametrize(
    ("replica", "wanted"),
    [
        (Replica(Corrupt("a pack is missing"), after=HELD + 1), WANTED),
        (Replica(Corrupt("a pack is missing"), after=1, pause_ms=HELD_MS + 1), WANTED),
        (Replica(Corrupt("HEAD is missing")), bytes(KEPT_BYTES_MAX + 1)),
        (Replica(InvalidRequest("senseless")), WANTED),
    ],
    ids=["has said much", "has taken long", "too large to be kept", "the client's fault"],
)
def test_what_another_replica_cannot_make_good_is_told(replica: Replica, wanted: bytes) -> None:
    async def story(cluster: MemoryCluster) -> None:
        assert replica.error is not None
        await cluster.create("n1", NAME)
        with pytest.raises(type(replica.error)):
            await fetch(cluster, {"n1": replica}, wanted)

    play(story)


def test_where_all_fail_the_last_reason_is_told() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        with pytest.raises(Corrupt):
            await fetch(cluster, {node: Replica(Corrupt("HEAD is missing")) for node in ("n1", "n2", "n3")})

    play(story)


@pytest.mark.parametrize("error", [Corrupt("a pack is missing"), InvalidRequest("senseless")])
def test_where_none_does_better_the_client_gets_the_words_of_the_first(error: MeshError) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        reply = await begin_fetch(cluster, {"n1": Replica(error, 2), "n2": Replica(error, 1), "n3": Replica(error)})
        assert (reply.node, await anext(reply.body)) == ("n1", 2 * SAID)
        with pytest.raises(type(error)):
            await anext(reply.body)

    play(story)


def test_a_client_that_leaves_while_the_answer_is_held_leaves_nothing_running() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        replica = Replica(after=HELD, pause_ms=100)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(begin_fetch(cluster, {"n1": replica}), 1)
        assert replica.is_closed

    play(story)


def test_a_client_that_leaves_before_it_reads_leaves_nothing_running() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        replica = Replica(after=2 * HELD)
        cluster.engine("n1").transport.fetch_protocol = cast("FetchProtocol", replica)
        reply = await cluster.engine("n1").transport.upload_pack(request(NAME, is_forwarded=False), in_pieces(WANTED))
        assert not replica.is_closed
        await close(reply.body)
        assert replica.is_closed

    play(story)


def reads_of_the_name(cluster: MemoryCluster, node: str) -> list[CatalogCall]:
    """Grows with each look of a node at where the repository's name leads."""
    calls = []

    async def hook(call: CatalogCall) -> None:
        if call.moment is Moment.BEFORE and name_key(NAME) in call.keys:
            calls.append(call)

    cluster.engine(node).world.catalog.hook = hook
    return calls


def test_each_request_of_git_that_a_node_answers_itself_asks_the_catalog_once() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        await fetch(cluster, {})
        calls = reads_of_the_name(cluster, "n1")
        assert (await fetch(cluster, {}), len(calls)) == (WANTED, 1)
        reply = await cluster.engine("n1").transport.info_refs(
            request(NAME, is_forwarded=False), GitService.RECEIVE_PACK
        )
        assert (reply.node, len(calls)) == ("n1", 2)

    play(story)


def test_a_node_that_was_left_out_since_its_last_answer_has_another_one_answer() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        await fetch(cluster, {})
        record = await cluster.record(NAME)
        listed = encode_record(replace(record, inconsistent=frozenset({"n1"})))
        await cluster.catalog.transact([], [Put(record_key(record.repository), listed)])
        own = Replica()
        assert await fetch(cluster, {"n1": own}) == WANTED
        assert not own.is_closed

    play(story)
