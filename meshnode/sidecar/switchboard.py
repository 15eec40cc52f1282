"""Leads each request to the place where its repository is: the foreign directory, or the cluster into which it has moved.

    here      it lies below the directory and has not moved
    cluster   it has moved, or there is none of that name here: new repositories can be made in the cluster from the first day
    neither   it has not moved, is not here, and the cluster has its copy (`migration/copies.py`)

Implements `ports.Router` for calls of the API and `ports.Transport` for git's own protocol. A write that comes while its repository
changes its place waits. A push goes where the repository is then; a call that was on its way to the cluster is refused if that
is no longer the place.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager, AsyncExitStack, nullcontext

from meshnode.auth.stream import SignedStream
from meshnode.base.errors import MeshError, PeerUnavailable, ReplicaBehind
from meshnode.base.ids import Generation, NodeId, RepositoryName
from meshnode.base.iterators import closing
from meshnode.engine.write.pack_admission import PackAdmission
from meshnode.ports import Consistency, GitService, PushOutcome, TransportReply, TransportRequest
from meshnode.sidecar.cluster import Cluster, written_by
from meshnode.sidecar.foreign.foreign_transport import ForeignTransport
from meshnode.sidecar.foreign.repositories import ForeignRepositories
from meshnode.sidecar.migration.copies import Copies
from meshnode.sidecar.migration.gate import WriteGate
from meshnode.sidecar.migration.table import MoveTable


class Switchboard:
    """Knows where repositories are."""

    def __init__(
        self,
        *,
        own: NodeId,
        repositories: ForeignRepositories,
        here: ForeignTransport,
        cluster: Cluster | None,
        table: MoveTable,
        gate: WriteGate,
        at_git: PackAdmission,
    ) -> None:
        """`cluster` None: a sidecar without one serves what is here. `at_git`: places for small pushes, which come without one."""
        self._own = own
        self._repositories = repositories
        self._here = here
        self.cluster = cluster
        self._table = table
        self._gate = gate
        self._at_git = at_git

    async def cluster_of(self, name: RepositoryName) -> Cluster | None:
        """The cluster, where it answers for the repository; None where this sidecar does. Raises Hindered: neither."""
        if self.cluster is None or self._table.is_in_cluster(name):
            return self.cluster
        if await self._repositories.find_place(name) is not None:
            return None
        await Copies(self._table, self.cluster).check_none(name)
        return self.cluster

    def has_moved(self, name: str) -> bool:
        """Whether the old place says nothing of that name any more."""
        return self._table.is_in_cluster(name)

    def writing(self, name: RepositoryName) -> AbstractAsyncContextManager[None]:
        """Around a write: the repository's place does not change meanwhile. Raises Overloaded: it takes too long to change."""
        return self._gate.writing(name)

    # ------------------------------------------------------------ ports.Router, and what hands calls on

    def is_own_likely(self, name: RepositoryName) -> bool:
        """Whether a read may be tried here before anybody looks where the repository is."""
        del name
        return self.cluster is None

    def note_refusal(self, name: RepositoryName, node: NodeId, error: MeshError) -> None:
        """Have the cluster's nodes asked in an order that goes by it."""
        del name
        if self.cluster is not None and node != self._own:
            self.cluster.note_refusal(node, error)

    def asked(self, node: NodeId, method: str) -> AbstractContextManager[Callable[[], None]]:
        """Nothing follows from it."""
        del node, method
        return nullcontext(lambda: None)

    async def read_candidates(self, name: RepositoryName, consistency: Consistency) -> list[NodeId]:
        """Who answers a read."""
        del consistency
        return await self._candidates(name, is_write=False)

    async def write_candidates(self, name: RepositoryName) -> list[NodeId]:
        """Who takes a write; this sidecar refuses it."""
        return await self._candidates(name, is_write=True)

    async def _candidates(self, name: RepositoryName, *, is_write: bool) -> list[NodeId]:
        cluster = await self.cluster_of(name)
        return [self._own] if cluster is None else cluster.candidates(name, is_write=is_write)

    async def forward_unary(
        self, node: NodeId, method: str, body: bytes, metadata: Sequence[tuple[str, str]], *, timeout_ms: int
    ) -> bytes:
        """Hand a call to a node of the cluster. Raises ReplicaBehind: the repository it writes to has just come back here."""
        cluster, name = self._cluster(node), written_by(method, body)
        if name is None:
            return await cluster.forward_unary(node, method, body, metadata, timeout_ms=timeout_ms)
        async with self.writing(name):
            if await self.cluster_of(name) is None:
                raise ReplicaBehind("the repository has come back from the cluster; ask again", repository=name)
            return await cluster.forward_unary(node, method, body, metadata, timeout_ms=timeout_ms)

    async def open_stream(
        self,
        node: NodeId,
        method: str,
        messages: AsyncIterator[bytes] | bytes,
        timeout_ms: int,
        metadata: Sequence[tuple[str, str]] = (),
    ) -> SignedStream:
        """A stream to a node of the cluster."""
        return await self._cluster(node).open_stream(node, method, messages, timeout_ms, metadata)

    def _cluster(self, node: NodeId) -> Cluster:
        if self.cluster is None:
            raise PeerUnavailable("this sidecar has no cluster", node=node, is_untouched=True)
        return self.cluster

    # ------------------------------------------------------------ ports.Transport

    async def info_refs(self, request: TransportRequest, service: GitService) -> TransportReply:
        """The advertisement that starts a fetch or a push."""
        return await (await self.cluster_of(request.name) or self._here).info_refs(request, service)

    async def upload_pack(self, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        """One stateless upload-pack request."""
        return await (await self.cluster_of(request.name) or self._here).upload_pack(request, body)

    async def receive_pack(self, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        """One push, to the place where the repository is when its turn comes."""
        cluster = self.cluster
        if cluster is None and not request.is_small:
            return await self._here.receive_pack(request, body)
        if cluster is not None and not await self._may_be_here(request.name):
            return await cluster.receive_pack(request, body)
        outcome = PushOutcome()
        return TransportReply(
            generation=Generation(0), body=self._push(request, body, outcome), node=self._own, outcome=outcome
        )

    async def _may_be_here(self, name: RepositoryName) -> bool:
        """Whether a repository is here or could come back. One that has moved does not need its old place to answer."""
        return name in self._table.moves or await self._repositories.find_place(name) is not None

    async def _push(
        self, request: TransportRequest, body: AsyncIterator[bytes], outcome: PushOutcome
    ) -> AsyncGenerator[bytes, None]:
        """It waits for git before the gate, where a switch would have to wait for it."""
        async with AsyncExitStack() as stack:
            place = await stack.enter_async_context(AsyncExitStack())
            if request.is_small and not self._table.is_in_cluster(request.name):
                await place.enter_async_context(self._at_git.place(request.name, request.actor))
            await stack.enter_async_context(self.writing(request.name))
            cluster = await self.cluster_of(request.name)
            if cluster is not None:
                await place.aclose()
            reply = await (cluster or self._here).receive_pack(request, body)
            async with closing(reply.body) as chunks:
                async for chunk in chunks:
                    outcome.generation, outcome.node = reply.outcome.generation, reply.served_by
                    yield chunk
            outcome.generation, outcome.node = reply.outcome.generation, reply.served_by
