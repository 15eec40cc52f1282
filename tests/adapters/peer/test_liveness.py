"""No call waits for a node that takes connections and says nothing, whatever kind of call it is."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass

import grpc
import pytest

from meshnode.auth.channel import BULK_BYTES_MIN, BULK_PROBE_MS, BULK_WARM_MS, HEALTH, SignedChannel
from meshnode.base.errors import PeerUnavailable
from meshnode.base.ids import Generation, NodeId
from meshnode.config import LimitSettings, ReplicationSettings
from meshnode.core.nodes import Node, OnlineNode
from meshnode.peer.grpc import GrpcPeers
from meshnode.peer.liveness import WatchedChannel
from meshnode.peer.remote_transport import GrpcTransport
from meshnode.ports import GitService, StageChunk, StageMessage, StageOpen
from meshnode.v1 import replication_pb2 as pb
from meshnode.wire.rounds import key_message
from meshnode.wire.varint import varint
from tests.adapters.peer.frozen_link import FrozenLink, frozen_link
from tests.adapters.peer.test_remote_transport import REQUEST
from tests.sim.virtual_time import run_virtual
from tests.unit.rpc.fakes import FakeMembership, FakeReplication, FakeTransport, node_entry
from tests.unit.rpc.harness import Site
from tests.unit.wire.samples import KEY, N1, N2, ROUND_ID

LEASE_MS = 600


class Leases(FakeMembership):
    """A membership whose nodes have leases, or have lost them."""

    is_online = True

    def online(self) -> Mapping[NodeId, OnlineNode]:
        return super().online() if self.is_online else {}


@dataclass
class Way:
    """From node n1 to n2, by a link that can be frozen."""

    peers: GrpcPeers
    transport: GrpcTransport
    link: FrozenLink
    membership: Leases
    replication: FakeReplication
    dialled: list[SignedChannel]


@pytest.fixture
async def way() -> AsyncIterator[Way]:
    replication, dialled = FakeReplication(node=N2), []
    site = Site(own=N2, replication=replication, transport=FakeTransport())
    async with site.serving(), frozen_link(site.port) as link:

        def dial(node: Node) -> SignedChannel:
            channel = SignedChannel(
                node.grpc_url,
                audience=node.node,
                signer=site.signer("n1"),
                registry=site.registry,
                expected_issuer=f"node:{node.node}",
                credentials=None,
                clock=site.clock,
                connect_ms=60_000,  # not what ends the calls here
                has_bulk_apart=True,
            )
            dialled.append(channel)
            return channel

        membership = Leases({N2: node_entry(N2, f"127.0.0.1:{link.port}")})
        peers = GrpcPeers(N1, membership, dial, replication=ReplicationSettings(lease_ms=LEASE_MS))
        try:
            yield Way(peers, GrpcTransport(peers, LimitSettings()), link, membership, replication, dialled)
        finally:
            link.thaw()
            await peers.close()


async def _no_bytes() -> AsyncIterator[bytes]:
    return
    yield b""


async def _endless() -> AsyncIterator[StageMessage]:
    while True:
        yield StageChunk(b"pack")
        await asyncio.sleep(0.01)


def _ballast(size: int) -> bytes:
    return b"\x7a" + varint(size) + bytes(size)


async def _fetch(way: Way) -> None:
    async for _ in way.peers.fetch_objects(N2, KEY, [], []):
        pass


OPENING = StageOpen(key=KEY, round_id=ROUND_ID, object_format="sha1", coordinator=N1)
CALLS: dict[str, Callable[[Way], Awaitable[object]]] = {
    "unary": lambda way: way.peers.commit(N2, KEY, ROUND_ID, Generation(42)),
    "answer in parts": lambda way: way.peers.snapshot(N2, KEY),
    "pack": _fetch,
    "request in parts": lambda way: way.peers.prepare(N2, OPENING, _endless()),
    "advertisement": lambda way: way.transport.info_refs(N2, REQUEST, GitService.UPLOAD_PACK),
    "push": lambda way: way.transport.receive_pack(N2, REQUEST, _no_bytes()),
}


async def connect_both(way: Way) -> None:
    async with asyncio.timeout(30):
        await way.peers.ping(N2)
        while way.dialled[0]._bulk.get_state() is not grpc.ChannelConnectivity.READY:
            await way.peers.ping(N2)


async def test_the_connection_for_streams_is_not_left_idle(way: Way) -> None:
    await connect_both(way)
    before, (channel,) = way.link.carried.copy(), way.dialled
    await way.peers.ping(N2)
    assert not channel._warming
    channel._warmed_ms -= BULK_WARM_MS
    await way.peers.ping(N2)
    await asyncio.gather(*channel._warming)
    assert sum(size > 300 for size in (way.link.carried - before).values()) == 4, "a signed call and answer on each"


async def test_the_connection_for_streams_is_probed_only_while_calls_are_open_there(way: Way) -> None:
    await connect_both(way)
    await _fetch(way)
    await way.peers.forward_unary(N2, HEALTH, _ballast(BULK_BYTES_MIN), (), timeout_ms=60_000)
    (channel,) = way.dialled
    before_ms = channel._warmed_ms = channel._clock.monotonic_ms() - BULK_PROBE_MS
    await way.peers.ping(N2)
    assert channel._warmed_ms == before_ms


@pytest.mark.parametrize("bulk", ["stream", "long request"])
async def test_a_call_ends_whose_connection_the_other_side_has_given_up_without_a_word(way: Way, bulk: str) -> None:
    """Health calls get through on a new connection, so the node is not silent; gRPC alone would take a minute."""
    await connect_both(way)
    way.replication.gate = asyncio.Event()
    abort = pb.AbortRequest(key=key_message(KEY), round_id=ROUND_ID).SerializeToString() + _ballast(BULK_BYTES_MIN)
    waiting = asyncio.create_task(
        _fetch(way)
        if bulk == "stream"
        else way.peers.forward_unary(N2, "/mesh.v1.ReplicationService/Abort", abort, (), timeout_ms=600_000)
    )
    await way.replication.begun.wait()
    way.link.forget()
    with pytest.raises(PeerUnavailable):
        await asyncio.wait_for(waiting, 40)


async def test_a_long_health_call_is_answered_and_fills_a_jumbo_frame(way: Way) -> None:
    await connect_both(way)
    before = way.link.carried.copy()
    await way.peers.ping(N2, is_long=True)
    assert 9_000 < max((way.link.carried - before).values()) < 14_000


@pytest.mark.parametrize("is_bulk_back", [True, False])
async def test_a_node_that_has_called_is_reached_at_once(way: Way, monkeypatch, *, is_bulk_back: bool) -> None:
    """Each connection pauses by itself between its attempts, so the one for streams may be the first to find the node."""
    monkeypatch.setattr("meshnode.auth.channel.BACKOFF_MS_MIN", 600_000)
    monkeypatch.setattr("meshnode.auth.channel.BACKOFF_MS_MAX", 600_000)
    await way.peers._channels.to(N2)
    bulk = way.dialled[0]._bulk
    async with asyncio.timeout(60):
        if is_bulk_back:
            await bulk.channel_ready()
        way.link.is_refusing = True
        with pytest.raises(PeerUnavailable):
            await way.peers.ping(N2)
        await bulk.wait_for_state_change(grpc.ChannelConnectivity.IDLE)
        await bulk.wait_for_state_change(grpc.ChannelConnectivity.CONNECTING)
    way.link.is_refusing = False
    with pytest.raises(PeerUnavailable):
        await way.peers.ping(N2)
    way.peers.note_alive(N2)
    await connect_both(way)
    assert (way.dialled[0]._bulk is bulk) == is_bulk_back, "streams that run there go on"


@pytest.mark.parametrize("bulk", ["stream", "long request"])
async def test_no_short_call_waits_behind_a_pack(way: Way, bulk: str) -> None:
    async def chunks() -> AsyncIterator[StageMessage]:
        while True:
            yield StageChunk(bytes(100_000))

    await connect_both(way)
    way.link.bytes_max = max(way.link.carried.values()) + 50_000
    stuck = asyncio.create_task(
        way.peers.prepare(N2, OPENING, chunks())
        if bulk == "stream"
        else way.peers.forward_unary(N2, HEALTH, bytes(BULK_BYTES_MIN), (), timeout_ms=60_000)
    )
    await way.link.is_full.wait()
    await way.peers.commit(N2, KEY, ROUND_ID, Generation(42))
    assert not stuck.done()
    stuck.cancel()
    await asyncio.wait([stuck])


@pytest.mark.parametrize("is_connected", [True, False])
async def test_every_call_to_a_silent_node_ends(way: Way, *, is_connected: bool) -> None:
    if is_connected:
        await connect_both(way)
    way.link.freeze()
    async with asyncio.timeout(60):  # each call has minutes by its own account
        ends = await asyncio.gather(*(call(way) for call in CALLS.values()), return_exceptions=True)
    assert {name: type(end) for name, end in zip(CALLS, ends, strict=True)} == dict.fromkeys(CALLS, PeerUnavailable)


async def test_a_call_waits_as_long_as_its_node_answers_others(way: Way) -> None:
    way.replication.gate = asyncio.Event()
    waiting = asyncio.create_task(way.peers.abort(N2, KEY, ROUND_ID))
    await asyncio.wait({waiting}, timeout=2 * LEASE_MS / 1_000)
    assert not waiting.done()
    way.replication.gate.set()
    await waiting


def test_a_node_is_not_silent_while_it_answers_the_calls_that_a_health_call_stands_behind() -> None:
    class InLine:
        def __init__(self) -> None:
            self.line = asyncio.Lock()

        async def unary(self, *_args, **_kwargs) -> bytes:
            async with self.line:
                await asyncio.sleep(2)
            return b""

        async def close(self) -> None:
            pass

    async def story() -> list[str]:
        silent = []
        channel = WatchedChannel(
            InLine(), N2, lease_ms=lambda: 3_000, is_online=lambda: True, on_silent=lambda: silent.append(N2)
        )
        await asyncio.gather(*(channel.unary("method", b"", timeout_ms=60_000) for _ in range(10)))
        await channel.close()
        return silent

    assert run_virtual(story()) == []


@pytest.mark.parametrize("kind", ["unary", "pack"])
async def test_any_answer_spares_the_health_call(way: Way, kind: str) -> None:
    watched = await way.peers._channels.to(N2)
    before = watched._watch._answers
    await CALLS[kind](way)
    assert watched._watch._answers == before + 1


async def test_a_node_that_has_lost_its_lease_is_waited_for_less(way: Way) -> None:
    await way.peers.ping(N2)
    way.link.freeze()
    took_s = []
    for is_online in (True, False):
        way.membership.is_online = is_online
        began_s = time.monotonic()
        with pytest.raises(PeerUnavailable):
            await way.peers.abort(N2, KEY, ROUND_ID)
        took_s.append(time.monotonic() - began_s)
    assert took_s[1] < took_s[0]


async def test_a_node_that_goes_on_is_called_again(way: Way, monkeypatch) -> None:
    way.membership.is_online = False
    way.link.freeze()
    with pytest.raises(PeerUnavailable):
        await way.peers.abort(N2, KEY, ROUND_ID)
    way.link.thaw()
    monkeypatch.setattr("meshnode.peer.liveness.LOOKS_OFFLINE", 600)  # a busy machine connects slowly
    await way.peers.abort(N2, KEY, ROUND_ID)


async def test_nothing_is_asked_while_nobody_waits(way: Way) -> None:
    await way.peers.ping(N2)
    await way.peers.commit(N2, KEY, ROUND_ID, Generation(42))
    async with asyncio.timeout(60):
        while any(task.get_name().startswith("liveness") for task in asyncio.all_tasks()):  # noqa: ASYNC110
            await asyncio.sleep(0.01)
