"""Answers what a sidecar does not do itself: hands it to the cluster that a repository has moved into, or says that it needs one."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial
from typing import Any, Final

from meshnode.base.errors import DeadlineExceeded, NotServed
from meshnode.base.ids import NodeId, RepositoryName, parse_repository_name
from meshnode.ports import Clock, RefChange, WriteResult
from meshnode.rpc.pipeline.call import Answer, Call, forwarding_metadata
from meshnode.rpc.pipeline.forward import Route
from meshnode.rpc.pipeline.forward_stream import StreamForwarder, upload_of
from meshnode.rpc.pipeline.method import Kind, Method, methods_of
from meshnode.rpc.pipeline.server import SERVICES
from meshnode.sidecar.cluster import Cluster, asked_of
from meshnode.sidecar.switchboard import Switchboard

_NAMES: Final = ("name", "source_name", "new_name")
"""Fields by which a request for repositories as wholes names them."""


class NeedsCluster:
    """All methods of one service; put behind the parts that serve some of them (`rpc.pipeline.parts.Parts`)."""

    def __init__(self, service: str, switchboard: Switchboard, streams: StreamForwarder, clock: Clock) -> None:
        self._switchboard = switchboard
        self._streams = streams
        self._clock = clock
        for method in methods_of(SERVICES[service]):
            serve: Callable[..., Any] = self._hand_on
            if method.is_answer_streaming:
                serve = _refuse_stream
            elif method.is_request_streaming:
                serve = partial(self._hand_on_upload, method)
            setattr(self, method.name, serve)

    async def _hand_on(self, request: Any, call: Call) -> Answer:
        method = call.method
        if not method.name_field:
            raise refusal(method)
        names = _names_in(asked_of(method, request), method)
        call.facts["repository"] = names[0]
        clusters = [await self._switchboard.cluster_of(name) for name in names]
        cluster = clusters[0]
        if cluster is None or None in clusters:  # what the cluster has by a name of here is another repository
            raise refusal(method)
        return await hand_on(self._switchboard, cluster, names[0], call, self._clock)

    async def _hand_on_upload(self, method: Method, requests: AsyncIterator[Any], call: Call) -> Answer:
        async def refuse(_first: Any, _rest: AsyncIterator[Any], _call: Call) -> Answer:
            raise refusal(method)

        upload = await upload_of(requests)
        async with self._switchboard.writing(parse_repository_name(getattr(upload.header, method.name_field))):
            return await self._streams.upload(Route(method.name_field), upload, call, refuse)


def _names_in(asked: Any, method: Method) -> list[RepositoryName]:
    """Every repository that a request names: one it is about, one it is made of, one it is to become."""
    fields = _NAMES if method.name_field in _NAMES else (method.name_field,)
    return [parse_repository_name(getattr(asked, one)) for one in fields if one in asked.DESCRIPTOR.fields_by_name]


async def hand_on(switchboard: Switchboard, cluster: Cluster, name: str, call: Call, clock: Clock) -> bytes:
    """What the cluster answers to a unary call about a repository. Raises MeshError: what it said."""

    async def ask(node: NodeId) -> bytes:
        left_ms = call.deadline_ms - clock.monotonic_ms()
        if left_ms <= 0:
            raise DeadlineExceeded("no time left to ask the cluster", node=node)
        call.facts["forwarded_to"] = node
        metadata = forwarding_metadata(call)
        return await switchboard.forward_unary(node, call.method.path, call.body, metadata, timeout_ms=left_ms)

    return await cluster.first_of_nodes(name, ask, is_write=call.method.kind is Kind.MUTATOR)


async def _refuse_stream(_requests: AsyncIterator[Any], call: Call) -> AsyncIterator[Answer]:
    raise refusal(call.method)
    yield b""


def refusal(method: Method) -> NotServed:
    """Why a sidecar does not serve a method."""
    return NotServed("this needs a cluster, and a sidecar serves single repositories only", method=method.path)


class NoWrites:
    """Refuses what writes through the API to a repository that has not moved. Implements `ports.Writes`."""

    async def create(self, name: RepositoryName, **_: Any) -> WriteResult:
        """Refused."""
        raise _no_write(name)

    async def fork(self, source: RepositoryName, name: RepositoryName, **_: Any) -> WriteResult:
        """Refused."""
        del source
        raise _no_write(name)

    async def rename(self, name: RepositoryName, new_name: RepositoryName, **_: Any) -> WriteResult:
        """Refused."""
        del new_name
        raise _no_write(name)

    async def delete(self, name: RepositoryName, **_: Any) -> WriteResult:
        """Refused."""
        raise _no_write(name)

    async def update_refs(self, name: RepositoryName, changes: Sequence[RefChange], **_: Any) -> WriteResult:
        """Refused."""
        del changes
        raise _no_write(name)


def _no_write(name: RepositoryName) -> NotServed:
    return NotServed("writing by the API needs a cluster; push to a repository outside of one", repository=name)
