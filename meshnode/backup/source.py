"""What a backup reads of a cluster, and writes to it when it is brought back: calls of the API that every node serves."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Any, Final, Protocol

import grpc

from meshnode.auth.channel import CallFailed
from meshnode.auth.tokens import TokenSigner
from meshnode.base.ids import NodeId
from meshnode.base.iterators import closing
from meshnode.client import services
from meshnode.client.caller import STREAM_MS, Caller
from meshnode.client.nodes import NodeAddress, Nodes
from meshnode.client.positions import Positions, ReadLevel
from meshnode.git.protocol.send_pack import check_report
from meshnode.v1 import (
    backup_pb2,
    cluster_applications_pb2,
    cluster_audit_pb2,
    cluster_pb2,
    cluster_settings_pb2,
    transport_pb2,
)
from meshnode.wire.message import parse
from meshnode.wire.status import error_from_call
from meshnode.wire.transport import CHUNK_BYTES_MAX

_AUDIT_PAGE: Final = 1_000
_RECEIVE_PACK: Final = "/mesh.v1.TransportService/ReceivePack"


class Source(Protocol):
    """What a backup is made of. Every method may raise MeshError."""

    async def id(self) -> str:
        """The cluster's id."""
        ...

    async def list_repositories(self) -> Sequence[backup_pb2.RepositoryState]:
        """All repositories, without their content; one whose record cannot be read has no name."""
        ...

    def read(self, name: str, known: Sequence[str]) -> AsyncIterator[backup_pb2.ReadRepositoryResponse]:
        """One repository without what `known` lead to. Raises RepositoryNotFound."""
        ...

    async def describe(self) -> dict[str, Any]:
        """Settings and applications, as JSON has them."""
        ...

    async def audit_entries_after(self, sequence: int) -> list[dict[str, Any]]:
        """Administrative actions that came after one, oldest first, as JSON has them."""
        ...


class ClusterSource:
    """Implements `Source` by calls of whoever may administer the cluster: an application, or a node."""

    def __init__(
        self, nodes: Sequence[NodeAddress], signer: TokenSigner, credentials: grpc.ChannelCredentials | None = None
    ) -> None:
        """Must be made inside a loop, and closed."""
        self._nodes = Nodes(nodes, signer, credentials, has_sessions=True)
        caller = Caller(self._nodes, Positions(ReadLevel.VERIFIED), is_routing=True)
        self.backup = services.BackupService(caller)
        self.cluster = services.ClusterService(caller)
        self.repository = services.RepositoryService(caller)

    async def close(self) -> None:
        """Close all connections."""
        await self._nodes.close()

    async def id(self) -> str:
        """The cluster's id."""
        return (await self.cluster.get_status(cluster_pb2.GetStatusRequest())).cluster_id

    async def list_repositories(self) -> list[backup_pb2.RepositoryState]:
        """All repositories."""
        pages = self.backup.list_repository_states(backup_pb2.ListRepositoryStatesRequest())
        return [repository async for page in pages for repository in (*page.repositories, *page.unreadable)]

    def read(self, name: str, known: Sequence[str]) -> AsyncIterator[backup_pb2.ReadRepositoryResponse]:
        """One repository without what `known` lead to."""
        return self.backup.read_repository(backup_pb2.ReadRepositoryRequest(repository=name, known_oids=known))

    async def push(self, node: NodeId, name: str, body: AsyncIterator[bytes]) -> None:
        """One push through a node. Raises MeshError, as `check_report` too."""

        async def messages() -> AsyncIterator[bytes]:
            yield transport_pb2.TransportChunk(
                header=transport_pb2.TransportHeader(repository=name)
            ).SerializeToString()
            async for data in body:
                for start in range(0, len(data), CHUNK_BYTES_MAX):
                    yield transport_pb2.TransportChunk(data=data[start : start + CHUNK_BYTES_MAX]).SerializeToString()

        try:
            async with (
                closing(body),
                self._nodes.channel_to(node).stream(_RECEIVE_PACK, messages(), timeout_ms=STREAM_MS) as answers,
            ):
                await check_report(parse(transport_pb2.TransportResponse, one).data async for one in answers)
        except CallFailed as failed:
            raise error_from_call(failed, node) from failed

    async def describe(self) -> dict[str, Any]:
        """Settings and applications, as JSON has them."""
        status = await self.cluster.get_status(cluster_pb2.GetStatusRequest())
        settings = await self.cluster.get_settings(cluster_settings_pb2.GetSettingsRequest())
        applications = await self.cluster.list_applications(cluster_applications_pb2.ListApplicationsRequest())
        return {
            "cluster_id": status.cluster_id,
            "partitions": status.partitions,
            "replication_factor": status.replication_factor,
            "settings": {one.key: one.cluster_value for one in settings.settings if one.HasField("cluster_value")},
            "applications": [
                {
                    "application": one.application,
                    "role": cluster_applications_pb2.ApplicationRole.Name(one.role)
                    .removeprefix("APPLICATION_ROLE_")
                    .lower(),
                    "public_keys": [key.public_key for key in one.keys],
                    "drop_at_ms": {key.public_key: key.drop_at_ms for key in one.keys if key.drop_at_ms},
                }
                for one in applications.applications
            ],
        }

    async def audit_entries_after(self, sequence: int) -> list[dict[str, Any]]:
        """Administrative actions that came after one, oldest first, as JSON has them."""
        actions: list[dict[str, Any]] = []
        token = ""
        while True:
            request = cluster_audit_pb2.ListAuditRequest(page_size=_AUDIT_PAGE, page_token=token)
            page = await self.cluster.list_audit(request)
            newer = [entry for entry in page.entries if entry.sequence > sequence]
            actions += [_action(entry) for entry in newer]
            token = page.next_page_token
            if not token or len(newer) < len(page.entries):
                return actions[::-1]


def _action(entry: cluster_audit_pb2.AuditEntry) -> dict[str, Any]:
    return {
        "sequence": entry.sequence,
        "at_ms": entry.at_ms,
        "node": entry.node,
        "who": entry.who,
        "key_id": entry.key_id,
        "actor": entry.actor,
        "peer": entry.peer,
        "method": entry.method,
        "request": dict(entry.request),
        "request_id": entry.request_id,
        "outcome": entry.outcome,
        "detail": entry.detail,
        "facts": dict(entry.facts),
        "took_ms": entry.took_ms,
    }
