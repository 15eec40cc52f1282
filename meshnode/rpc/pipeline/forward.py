"""Takes a unary call to the node that can answer it: here, or one hop away, or the next best one.

    ACCESSOR  read candidates in order; a node that is behind, busy or gone makes way for the next. Where this node
              answered for the repository before, it tries without asking who else could
    MUTATOR   write candidates in order (`passes.py`)

A write that finds too few replicas is led anew for a few seconds, as a push is.

Rules: one pass over the candidates within the caller's deadline; a call that was forwarded is never forwarded
again, so a loop is impossible.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any, Final, Protocol

from meshnode.base.errors import (
    DeadlineExceeded,
    MeshError,
    QuorumLost,
    ReadOnly,
    ReplicaBehind,
)
from meshnode.base.ids import NodeId, RepositoryName, parse_repository_name
from meshnode.base.quick_dataclass import dataclass
from meshnode.base.waits import kept_for_work_s
from meshnode.engine.ground.router import is_read_here_first
from meshnode.engine.positions.positions import UserPositions
from meshnode.engine.write.push_attempts import PAUSE_MS, WAIT_MS
from meshnode.ports import Clock, Consistency, Entropy, Membership, Router
from meshnode.rpc.pipeline.call import Answer, Call, forwarding_metadata
from meshnode.rpc.pipeline.following import Following
from meshnode.rpc.pipeline.method import Kind
from meshnode.rpc.pipeline.passes import ELSEWHERE_READ, Passes, is_worth_elsewhere
from meshnode.telemetry.logs import bind
from meshnode.wire.reads import request_key_of

PASSING: Final = (ReplicaBehind, QuorumLost, ReadOnly)
"""Reasons of the last candidate, after which nothing was written, that may be gone in a moment."""

log = logging.getLogger("meshnode.rpc")

Local = Callable[[Any, Call], Awaitable[Answer]]


class UnaryForwarding(Protocol):
    """What hands a call to another node: `peer.grpc.GrpcPeers`."""

    async def forward_unary(
        self, node: NodeId, method: str, body: bytes, metadata: Sequence[tuple[str, str]], *, timeout_ms: int
    ) -> bytes:
        """The node's answer. Raises what the node raised, or PeerUnavailable."""
        ...


@dataclass(frozen=True, slots=True)
class Route:
    """How to find the repository in a method's request."""

    name_field: str


class Forwarder:
    """Routes unary calls of one node."""

    def __init__(
        self,
        *,
        own: NodeId,
        router: Router,
        membership: Membership,
        remote: UnaryForwarding,
        clock: Clock,
        entropy: Entropy,
        positions: UserPositions | None = None,
    ) -> None:
        self._own = own
        self._router = router
        self._passes = Passes(own, router, membership)
        self._remote = remote
        self._clock = clock
        self._entropy = entropy
        self.following: Final = Following(positions=positions)

    async def run(self, route: Route, request: Any, call: Call, local: Local) -> Answer:
        """Answer `request` here by `local`, or have another node answer it.

        Raises:
            MeshError: what the last candidate said, or OutcomeUnknown where an earlier one may have written.
        """
        name = parse_repository_name(getattr(request, route.name_field))
        call.facts["repository"] = name
        bind(repository=name)
        if call.is_forwarded:
            return await local(request, call)
        if call.method.kind is Kind.MUTATOR:
            return await self._write(name, request, call, local)
        return await self.following.read(
            name, request, call, lambda consistency: self._read(name, consistency, request, call, local)
        )

    async def _read(
        self, name: RepositoryName, consistency: Consistency, request: Any, call: Call, local: Local
    ) -> Answer:
        if is_read_here_first(self._router, name, consistency):
            try:
                return await local(request, call)
            except MeshError as error:
                self._router.note_refusal(name, self._own, error)
                if not is_worth_elsewhere(error, ELSEWHERE_READ):
                    raise
        candidates = await self._router.read_candidates(name, consistency)
        if not candidates:
            raise ReplicaBehind("no replica can answer at this consistency level just now", repository=name)
        return await self._pass_over(name, candidates, request, call, local)

    async def _write(self, name: RepositoryName, request: Any, call: Call, local: Local) -> Answer:
        """Have a write led as soon as enough replicas take part: one that missed a write is repaired within a moment.

        What begins last has half of the caller's time, or it would end without an answer where a refusal is certain.
        """
        begun_ms = self._clock.monotonic_ms()
        last_ms = begun_ms + min(WAIT_MS, (call.deadline_ms - begun_ms) // 2)
        while True:
            try:
                return await self.write(name, await self._router.write_candidates(name), request, call, local)
            except PASSING as error:
                if self._clock.monotonic_ms() + PAUSE_MS > last_ms:
                    raise
                log.info("write_attempted_again", extra={"repository": name, "error": str(error)})
            await self._clock.sleep(PAUSE_MS)

    async def write(
        self, name: RepositoryName, candidates: Sequence[NodeId], request: Any, call: Call, local: Local
    ) -> Answer:
        """Have the first of `candidates` that can lead a write which is about `name`. Raises as `run`."""
        if not request_key_of(request.request_key):
            # A fresh key makes a repetition on another coordinator safe: every voter journals the key with the
            # round, and a coordinator reads the record and its own history before it writes. Either the lost write
            # is published by then, and the key is found there; or it is not, and then both want the same
            # generation, for which the compare-and-set of the record lets only one through.
            request.request_key = self._entropy.new_id()
            call.body = request.SerializeToString()
        call.facts["request_key"] = request.request_key
        if not candidates:
            raise ReadOnly("no node can coordinate a write just now", repository=name)
        return await self.following.write(
            name, request, call, lambda: self._pass_over(name, candidates, request, call, local)
        )

    async def _pass_over(
        self, name: RepositoryName, candidates: Sequence[NodeId], request: Any, call: Call, local: Local
    ) -> Answer:
        def ask(node: NodeId, left: int) -> Awaitable[Answer]:
            if node != self._own:
                return self._forward(node, call, left)
            call.facts.pop("forwarded_to", None)
            return local(request, call)

        key = request.request_key if call.method.kind is Kind.MUTATOR else None
        return await self._passes.run(name, candidates, ask, request_key=key)

    async def _forward(self, node: NodeId, call: Call, left: int) -> bytes:
        """Ask `node`, leaving the candidates after it their share of the time; of a write only its end.

        A leader that takes long is mostly at work, or has a line, and the next one would only begin anew. One that is gone breaks the
        connection or misses its pings, and one whose disk hangs says so (`engine/write/stalls.py`).
        """
        whole_ms = call.deadline_ms - self._clock.monotonic_ms()
        time_ms = whole_ms // left
        if call.method.kind is Kind.MUTATOR:
            time_ms = max(time_ms, whole_ms - int(kept_for_work_s(whole_ms / 1_000) * 1_000))
        if time_ms <= 0:
            raise DeadlineExceeded("no time left to ask another node", node=node)
        call.facts["forwarded_to"] = node
        with asked_of(self._router, node, call):
            return await self._remote.forward_unary(
                node, call.method.path, call.body, forwarding_metadata(call), timeout_ms=time_ms
            )


def asked_of(router: Router, node: NodeId, call: Call) -> AbstractContextManager[Callable[[], None]]:
    """Have the router take note of how `node` answers a read; how long writes take says nothing of a node."""
    is_read = call.method.kind is Kind.ACCESSOR
    return router.asked(node, call.method.path) if is_read else nullcontext(lambda: None)
