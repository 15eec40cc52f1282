"""Calls other nodes over gRPC: implements `ports.Peers`, and hands on unary calls and git streams.

Whatever comes back is checked as if a stranger had sent it, although it is signed: a node with a damaged disk must
not spread what it reads there. A failed call without the peer's signature under it is PeerUnavailable.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from typing import Final

from meshnode.auth.answers import CallFailed
from meshnode.auth.channel import HEALTH
from meshnode.auth.stream import SignedStream
from meshnode.base.background import in_background
from meshnode.base.errors import InvalidRequest, MeshError, PeerUnavailable
from meshnode.base.ids import Generation, NodeId, ObjectId, RepositoryId, RoundId
from meshnode.base.iterators import close
from meshnode.config import ReplicationSettings
from meshnode.core.formats import SHARED_ROUNDS
from meshnode.core.round import ReplicaKey, Round
from meshnode.peer.channels import ChannelFactory, Channels
from meshnode.peer.whole_rounds import WholeRounds
from meshnode.ports import (
    Membership,
    MissedRounds,
    ReplicaDescription,
    ReplicaSnapshot,
    StageMessage,
    StageOpen,
    StagePrepare,
    Vote,
)
from meshnode.telemetry.logs import CONTEXT
from meshnode.v1 import replication_pb2 as pb
from meshnode.wire.history import HistoryAssembler, check_next
from meshnode.wire.message import parse
from meshnode.wire.replicas import SnapshotAssembler, description_of
from meshnode.wire.rounds import key_message, key_of
from meshnode.wire.stage import open_message, stage_messages, vote_of
from meshnode.wire.status import error_from_call
from meshnode.wire.transport import REQUEST_ID_KEY
from meshnode.wire.varint import varint
from meshnode.wire.whole_rounds import is_short

_SERVICE: Final = "/mesh.v1.ReplicationService/"

OIDS_PER_MESSAGE: Final = 20_000
LONG_PING_BYTES: Final = 10_000
"""More than a jumbo frame holds, and less than TCP sends before its first answer."""
_BALLAST: Final = b"\x7a" + varint(LONG_PING_BYTES) + bytes(LONG_PING_BYTES)
"""Field 15, which a health request does not have: every version reads past it."""


@dataclass(frozen=True, kw_only=True, slots=True)
class PeerTimeouts:
    """How long calls to other nodes may take, in milliseconds; whoever calls may stop waiting sooner. These are for nodes that
    work: one that has fallen silent is not waited for (`peer/liveness.py`).
    """

    ping_ms: int = 2_000
    """A health call, to measure the way; it must not outlast the interval by much."""
    call_ms: int = 10_000
    """Commit, abort, describe: applying a round of many references takes seconds."""
    deep_ms: int = 3_600_000
    """Describe with fsck of a large repository."""
    read_ms: int = 120_000
    """History, snapshot, tombstones."""
    transfer_ms: int = 3_600_000
    """Prepare (lasts as long as the push) and packs for repair."""
    silence_ms: int = 300_000
    """How long nothing may come of a pack for repair: git looks through a very large repository for minutes before it
    writes the first byte, and a disk that hangs never lets it."""


class GrpcPeers:
    """Implements `ports.Peers` over ReplicationService."""

    def __init__(
        self,
        own: NodeId,
        membership: Membership,
        channel_factory: ChannelFactory,
        timeouts: PeerTimeouts | None = None,
        *,
        replication: ReplicationSettings | None = None,
        certificate_version: Callable[[], int] = lambda: 0,
    ) -> None:
        self.own = own
        self._channels = Channels(membership, channel_factory, replication, certificate_version)
        self._timeouts = timeouts or PeerTimeouts()
        self._membership = membership
        self._whole = WholeRounds(self._carry_whole)

    async def prepare(self, node: NodeId, opening: StageOpen, messages: AsyncIterator[StageMessage]) -> Vote:
        """Stream objects and the round; the participant's vote."""
        answer = b""
        async with self._stream(node, "Prepare", _prepare(opening, messages), self._timeouts.transfer_ms) as stream:
            async for body in stream:
                answer = body
        with _believing(node):
            return vote_of(parse(pb.PrepareResponse, answer))

    def begin_whole(self, node: NodeId, stage: StagePrepare) -> asyncio.Future[Vote] | None:
        """Send a short round in one message, with others that wait."""
        return self._whole.prepare(node, stage) if is_short(stage) and self._has_whole_rounds() else None

    def expect_write(self, repository: RepositoryId) -> None:
        """Have rounds wait a moment for a small write to begin."""
        self._whole.gathering.expect_write(repository)

    def begin_write(self, repository: RepositoryId) -> None:
        """Have rounds wait for that of a small write."""
        self._whole.gathering.begin_write(repository)

    def end_write(self, repository: RepositoryId) -> None:
        """Have them wait for it no longer."""
        self._whole.gathering.end_write(repository)

    def begin_commit(self, node: NodeId, round_: Round) -> asyncio.Future[None] | None:
        """Have word of a published round go with the next ones."""
        if not self._has_whole_rounds():
            return None
        return self._whole.commit(node, round_.key, round_.round_id, round_.generation)

    def note_foreign(self, round_: Round) -> None:
        """Leave word of its base unsaid."""
        self._whole.note_foreign(round_)

    async def commit(self, node: NodeId, key: ReplicaKey, round_id: RoundId, generation: Generation) -> None:
        """Tell a participant that its round is published, so that it applies it."""
        if self._has_whole_rounds():
            await self._whole.commit(node, key, round_id, generation)
            return
        request = pb.CommitRequest(key=key_message(key), round_id=round_id, generation=generation)
        await self._unary(node, "Commit", request.SerializeToString(), self._timeouts.call_ms)

    async def abort(self, node: NodeId, key: ReplicaKey, round_id: RoundId) -> None:
        """Tell a participant that its round will never be published."""
        request = pb.AbortRequest(key=key_message(key), round_id=round_id)
        await self._unary(node, "Abort", request.SerializeToString(), self._timeouts.call_ms)

    async def describe(self, node: NodeId, key: ReplicaKey, *, deep: bool) -> ReplicaDescription | None:
        """The replica's account of itself."""
        request = pb.DescribeReplicaRequest(key=key_message(key), deep=deep)
        time_ms = self._timeouts.deep_ms if deep else self._timeouts.call_ms
        answer = await self._unary(node, "DescribeReplica", request.SerializeToString(), time_ms)
        with _believing(node):
            return description_of(parse(pb.DescribeReplicaResponse, answer), node)

    async def forget(self, node: NodeId, keys: Sequence[ReplicaKey], *, is_look: bool) -> list[ReplicaKey]:
        """Those of some deleted repositories that the peer still has; unless it `is_look`, the others' tombstones go."""
        request = pb.ForgetDeletedRequest(keys=map(key_message, keys), only_look=is_look)
        answer = await self._unary(node, "ForgetDeleted", request.SerializeToString(), self._timeouts.read_ms)
        with _believing(node):
            return [key_of(key) for key in parse(pb.ForgetDeletedResponse, answer).kept]

    async def history(self, node: NodeId, key: ReplicaKey, after: Generation) -> list[Round]:
        """Applied rounds of the peer after a generation, checked to be without a gap."""
        return list((await self._read_history(node, key, after, with_packs=False)).rounds)

    async def missed(self, node: NodeId, key: ReplicaKey, after: Generation) -> MissedRounds:
        """The same, with the packs of a few small ones."""
        return await self._read_history(node, key, after, with_packs=True)

    async def _read_history(
        self, node: NodeId, key: ReplicaKey, after: Generation, *, with_packs: bool
    ) -> MissedRounds:
        request = pb.ReadHistoryRequest(key=key_message(key), after=after, with_packs=with_packs, in_batches=True)
        assembler = HistoryAssembler(key, after)
        async with self._stream(node, "ReadHistory", request.SerializeToString(), self._timeouts.read_ms) as stream:
            async for body in stream:
                with _believing(node):
                    assembler.add(parse(pb.ReadHistoryResponse, body))
        with _believing(node):
            return assembler.finish()

    async def snapshot(self, node: NodeId, key: ReplicaKey) -> ReplicaSnapshot:
        """State and references of the peer's replica at one generation."""
        request = pb.ReadSnapshotRequest(key=key_message(key)).SerializeToString()
        assembler = SnapshotAssembler(key)
        async with self._stream(node, "ReadSnapshot", request, self._timeouts.read_ms) as stream:
            async for body in stream:
                with _believing(node):
                    assembler.add(parse(pb.ReadSnapshotResponse, body))
        with _believing(node):
            history = assembler.history()
            for base, round_ in enumerate(history):
                check_next(round_, key, Generation(base))
            state, refs = await in_background(assembler.size, assembler.finish)
            return ReplicaSnapshot(state, refs, history, assembler.serves_users)

    async def fetch_objects(
        self, node: NodeId, key: ReplicaKey, wants: Sequence[ObjectId], haves: Sequence[ObjectId]
    ) -> AsyncIterator[bytes]:
        """Stream a pack of what is reachable from `wants` and not from `haves`."""
        requests = _iterate(_fetch_messages(key, wants, haves))
        async with self._stream(node, "FetchObjects", requests, self._timeouts.transfer_ms) as stream:
            while (body := await self._next(stream, node)) is not None:
                with _believing(node):
                    data = parse(pb.FetchObjectsResponse, body).data
                yield data

    async def forward_unary(
        self,
        node: NodeId,
        method: str,
        body: bytes,
        metadata: Sequence[tuple[str, str]],
        *,
        timeout_ms: int,
        audiences: Sequence[NodeId] = (),
    ) -> bytes:
        """Hand a unary call to `node`; its answer's bytes. Raises what it raised, or PeerUnavailable."""
        channel = await self._channels.to(node)
        try:
            return await channel.unary(method, body, timeout_ms=timeout_ms, metadata=metadata, audiences=audiences)
        except CallFailed as failed:
            raise error_from_call(failed, node) from failed

    async def open_stream(
        self,
        node: NodeId,
        method: str,
        messages: AsyncIterator[bytes] | bytes,
        timeout_ms: int,
        metadata: Sequence[tuple[str, str]] = (),
    ) -> SignedStream:
        """A stream to `node`, for the git transport and for calls handed on; the caller closes it and maps its errors."""
        channel = await self._channels.to(node)
        return channel.stream(method, messages, timeout_ms=timeout_ms, metadata=metadata)

    async def ping(self, node: NodeId, *, is_long: bool = False) -> None:
        """Ask a node for nothing but an answer, whatever it says of its health. Raises PeerUnavailable."""
        try:
            await self.forward_unary(node, HEALTH, _BALLAST if is_long else b"", (), timeout_ms=self._timeouts.ping_ms)
        except PeerUnavailable:
            raise
        except MeshError as error:
            raise PeerUnavailable("node gave no answer to a health call", node=node, detail=error.message) from error

    def note_alive(self, node: NodeId) -> None:
        """`node` has called, so it can be called: the next call does not wait until gRPC tries to connect again."""
        self._channels.note_alive(node)

    async def close(self) -> None:
        """Close all connections. Idempotent."""
        await self._channels.close()

    async def _next(self, stream: SignedStream, node: NodeId) -> bytes | None:
        """The next message, None after the last. Raises PeerUnavailable: none came for too long."""
        silence_ms = self._timeouts.silence_ms
        try:
            async with asyncio.timeout(silence_ms / 1_000) as waiting:
                return await anext(stream, None)
        except TimeoutError as error:
            if not waiting.expired():
                raise
            raise PeerUnavailable("node sends nothing any more", node=node, silence_ms=silence_ms) from error

    def _has_whole_rounds(self) -> bool:
        """Whether every node of the cluster knows what `_whole` sends."""
        return self._membership.settings().allows(SHARED_ROUNDS)

    async def _carry_whole(self, node: NodeId, body: bytes, nodes: Sequence[NodeId]) -> bytes:
        method, time_ms = _SERVICE + "PrepareWhole", self._timeouts.call_ms
        return await self.forward_unary(node, method, body, request_metadata(), timeout_ms=time_ms, audiences=nodes)

    async def _unary(self, node: NodeId, name: str, body: bytes, timeout_ms: int) -> bytes:
        return await self.forward_unary(node, _SERVICE + name, body, request_metadata(), timeout_ms=timeout_ms)

    @asynccontextmanager
    async def _stream(
        self, node: NodeId, name: str, messages: AsyncIterator[bytes] | bytes, timeout_ms: int
    ) -> AsyncIterator[SignedStream]:
        try:
            channel = await self._channels.to(node)
        except BaseException:
            await close(messages)
            raise
        metadata = request_metadata()
        async with channel.stream(_SERVICE + name, messages, timeout_ms=timeout_ms, metadata=metadata) as stream:
            try:
                yield stream
            except CallFailed as failed:
                raise error_from_call(failed, node) from failed


def request_metadata() -> tuple[tuple[str, str], ...]:
    """What lets another node's log name the request that a call is made for; nothing where none is under way."""
    request_id = CONTEXT["request_id"].get()
    return ((REQUEST_ID_KEY, request_id),) if request_id else ()


async def _prepare(opening: StageOpen, messages: AsyncIterator[StageMessage]) -> AsyncIterator[bytes]:
    try:
        yield open_message(opening)
        async for message in messages:
            for body in stage_messages(message):
                yield body
            if isinstance(message, StagePrepare):
                return
    finally:
        await close(messages)


def _fetch_messages(key: ReplicaKey, wants: Sequence[ObjectId], haves: Sequence[ObjectId]) -> Iterator[bytes]:
    message = pb.FetchObjectsRequest(key=key_message(key))
    room = OIDS_PER_MESSAGE
    for oids, field in ((wants, "wants"), (haves, "haves")):
        position = 0
        while position < len(oids):
            piece = oids[position : position + room]
            getattr(message, field).extend(piece)
            position += len(piece)
            room -= len(piece)
            if room == 0:
                yield message.SerializeToString()
                message, room = pb.FetchObjectsRequest(), OIDS_PER_MESSAGE
    if room < OIDS_PER_MESSAGE or message.HasField("key"):
        yield message.SerializeToString()


async def _iterate(bodies: Iterator[bytes]) -> AsyncIterator[bytes]:
    for body in bodies:
        yield body


@contextmanager
def _believing(node: NodeId) -> Iterator[None]:
    """An answer that says what cannot be is worth nothing, so it counts as none."""
    try:
        yield
    except InvalidRequest as error:
        raise PeerUnavailable("node gave a senseless answer", node=node, detail=str(error)[:300]) from error
