"""A cluster as a sidecar reaches it: as an application, by the nodes' addresses and keys that it was given.

    api             the client library, for what the migration itself asks
    transport       git's own protocol of repositories that have moved
    forward_unary, open_stream      calls of the sidecar's own callers, handed on as they came

What a client has seen of a repository at the sidecar says nothing to the cluster, where its generations begin anew. So a call that asks
for "at least" a generation is handed on as one that asks for the newest.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import cached_property, partial
from typing import Any, Final, TypeVar

import grpc

from meshnode.auth.channel import CallFailed
from meshnode.auth.keys import PrivateKey
from meshnode.auth.registry import application_issuer
from meshnode.auth.stream import SignedStream
from meshnode.auth.tokens import TokenSigner
from meshnode.base.errors import Draining, MeshError, PeerUnavailable, ReplicaBehind, RepositoryNotFound
from meshnode.base.ids import NodeId, RepositoryName, parse_repository_name
from meshnode.base.quick_dataclass import dataclass, replace
from meshnode.client import MeshClient, NodeAddress
from meshnode.client.nodes import Nodes
from meshnode.config import LimitSettings
from meshnode.engine.ground.kept_body import KeptBody
from meshnode.engine.write.begun_answer import begun
from meshnode.engine.write.shared_rounds import SMALL_BYTES_MAX
from meshnode.git.protocol.fetch_request import is_listing
from meshnode.peer.remote_transport import GrpcTransport
from meshnode.ports import Clock, GitService, TransportReply, TransportRequest
from meshnode.rpc.pipeline.method import Kind, Method, methods_of
from meshnode.rpc.pipeline.server import SERVICES
from meshnode.v1 import common_pb2, repository_pb2, transport_pb2
from meshnode.wire.status import error_from_call
from meshnode.wire.transport import CHUNK_BYTES_MAX

T = TypeVar("T")

_METHODS: Final = {method.path: method for service in SERVICES.values() for method in methods_of(service)}


@dataclass(frozen=True, kw_only=True)
class ClusterAccess:
    """What it takes to call a cluster."""

    addresses: tuple[NodeAddress, ...]
    key: PrivateKey
    application: str
    """An administrator, by whose name the cluster knows the key."""
    credentials: grpc.ChannelCredentials | None = None
    """What `https://` addresses are called with."""

    def open(self, limits: LimitSettings, clock: Clock) -> Cluster:
        """Prepare calls; nothing is sent yet. Must be called inside a loop."""
        return Cluster(self, limits, clock)


class Cluster:
    """Signed calls to the nodes of one cluster."""

    def __init__(self, access: ClusterAccess, limits: LimitSettings, clock: Clock) -> None:
        self.api: Final = MeshClient(
            access.addresses,
            key=access.key,
            application=access.application,
            credentials=access.credentials,
            has_sessions=True,
            is_routing=True,
        )
        signer = TokenSigner(application_issuer(access.application), access.key, clock)
        self._nodes = Nodes(access.addresses, signer, access.credentials)
        self._limits = limits

    async def close(self) -> None:
        """Close all connections."""
        await self.api.close()
        await self._nodes.close()

    async def find(self, name: RepositoryName) -> common_pb2.Repository:
        """What the catalog says of a repository now. Raises RepositoryNotFound."""
        request = repository_pb2.GetRequest(
            name=name, consistency=common_pb2.Consistency(level=common_pb2.CONSISTENCY_LEVEL_VERIFIED)
        )
        return (await self.api.repository.get(request)).repository

    async def id_of(self, name: RepositoryName) -> str:
        """The id of the repository that has the name, "" where none has."""
        try:
            return (await self.find(name)).id
        except RepositoryNotFound:
            return ""

    def candidates(self, name: str, *, is_write: bool) -> list[NodeId]:
        """The nodes in the order in which they are asked: a write goes to its likely leader, a read to another one."""
        return self._nodes.ranked(name, is_write=is_write)

    def note_refusal(self, node: NodeId, error: MeshError) -> None:
        """Ask a node last for a while that is away or out of service."""
        if isinstance(error, PeerUnavailable | Draining):
            self._nodes.note_failed(node)

    # ------------------------------------------------------------ git's own protocol: implements `ports.Transport`

    @cached_property
    def _transport(self) -> GrpcTransport:
        return GrpcTransport(self, self._limits, header=_header)

    async def info_refs(self, request: TransportRequest, service: GitService) -> TransportReply:
        """The advertisement that starts a fetch or a push."""
        ask = partial(self._transport.info_refs, request=request, service=service)
        return await self.first_of_nodes(request.name, ask, is_write=False)

    async def upload_pack(self, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        """One stateless upload-pack request. A node that fails before it has said anything is passed over for the next."""
        kept = KeptBody(body)

        async def ask(node: NodeId) -> TransportReply:
            rest = kept.going_on()
            ahead = await anext(rest, b"")  # by it the node knows a listing of references, which waits behind no clone
            if not is_listing(ahead) or len(ahead) > CHUNK_BYTES_MAX:
                ahead, rest = b"", kept.going_on()
            try:
                reply = await self._transport.upload_pack(node, request, rest, ahead=ahead)
                return replace(reply, body=await begun(reply.body))
            except (PeerUnavailable, Draining, ReplicaBehind) as error:
                error.fields["is_untouched"] = kept.can_go_on()
                raise

        return await self.first_of_nodes(request.name, ask, is_write=False)

    async def receive_pack(self, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        """One push. A small one is read first, as nodes ask for it before they know whether they can have it led."""
        kept = KeptBody(body)
        if request.is_small and not (await kept.complete() and kept.size_bytes <= SMALL_BYTES_MAX):
            request, body = replace(request, is_small=False), kept.going_on()  # it came compressed, or broke off

        def ask(node: NodeId) -> Awaitable[TransportReply]:
            return self._transport.receive_pack(node, request, kept.again() if request.is_small else body)

        return await self.first_of_nodes(request.name, ask, is_write=True)

    # ------------------------------------------------------------ calls of others, handed on

    async def first_of_nodes(self, name: str, ask: Callable[[NodeId], Awaitable[T]], *, is_write: bool) -> T:
        """Ask node after node, for as long as the one before surely did nothing. Raises what the last one said."""
        last: MeshError = PeerUnavailable("the cluster has no nodes", is_untouched=True)
        for node in self.candidates(name, is_write=is_write):
            try:
                return await ask(node)
            except (PeerUnavailable, Draining, ReplicaBehind) as error:
                last = error
                self.note_refusal(node, error)
                if not error.fields.get("is_untouched", isinstance(error, Draining)):
                    raise
        raise last

    async def forward_unary(
        self, node: NodeId, method: str, body: bytes, metadata: Sequence[tuple[str, str]], *, timeout_ms: int
    ) -> bytes:
        """Hand a unary call to `node`; its answer's bytes. Raises what it raised, or PeerUnavailable."""
        channel = self._nodes.channel_to(node)
        try:
            return await channel.unary(method, _as_newest(method, body), timeout_ms=timeout_ms, metadata=metadata)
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
        """A stream to `node`; the caller closes it and maps its errors."""
        sent = _as_newest(method, messages) if isinstance(messages, bytes) else messages
        return self._nodes.channel_to(node).stream(method, sent, timeout_ms=timeout_ms, metadata=metadata)


def _header(request: TransportRequest) -> transport_pb2.TransportHeader:
    """An application's header: it asks for the newest, and says nothing that is a node's to say."""
    return transport_pb2.TransportHeader(repository=request.name, protocol_version=request.version)


def _as_newest(path: str, body: bytes) -> bytes:
    method = _METHODS.get(path)
    if method is None or not method.has_consistency or not body:
        return body
    message = method.input.FromString(body)
    consistency = asked_of(method, message).consistency
    if consistency.level != common_pb2.CONSISTENCY_LEVEL_AT_LEAST:
        return body
    consistency.CopyFrom(common_pb2.Consistency(level=common_pb2.CONSISTENCY_LEVEL_VERIFIED))
    return message.SerializeToString()


def written_by(path: str, body: bytes) -> RepositoryName | None:
    """The repository that a unary call writes to; None where it is a read, or names none."""
    method = _METHODS.get(path)
    if method is None or method.kind is not Kind.MUTATOR or not method.name_field:
        return None
    return parse_repository_name(getattr(asked_of(method, method.input.FromString(body)), method.name_field))


def asked_of(method: Method, message: Any) -> Any:
    """The part of a request that names the repository: its header, where it has one."""
    return message.header if method.has_header else message
