"""Turns a git transport request's header between proto and core.

Only a node may say that a request was forwarded, who acts, or that a push may create: for any other caller these
fields are an error.
"""

from __future__ import annotations

from meshnode.base.errors import InvalidRequest
from meshnode.base.ids import parse_repository_name
from meshnode.ports import GitService, TransportRequest
from meshnode.v1 import common_pb2, transport_pb2
from meshnode.wire.reads import (
    actor_of,
    consistency_message,
    consistency_of,
    generation_of,
    repository_of,
    request_key_of,
)

CHUNK_BYTES_MAX = 1 << 20
"""Bytes of one message; larger pieces are cut. 256 KiB to 1 MiB is where gRPC is fastest (measured)."""
SMALL_PACKS_MAX = 64
"""Pushes that one node hands another in one call."""
PROTOCOL_VERSION_MAX = 2
REQUEST_ID_KEY = "mesh-request-id"
"""Metadata of a call: the id that the request has in the logs of the node that met the client."""
USER_KEY = "mesh-user"
"""Metadata by which an application names whom it acts for, percent-encoded where it is not plain ASCII."""


def request_of(
    header: transport_pb2.TransportHeader, *, caller: str, is_from_node: bool, is_small: bool = False
) -> TransportRequest:
    """Check a header; `caller` acts unless a node names someone else.

    Raises:
        InvalidRequest: bad name, version or consistency, or a field that only nodes may set.
    """
    is_again = header.HasField("since")
    if not is_from_node and (header.forwarded or header.actor or header.may_create or is_again or header.request_key):
        raise InvalidRequest("only nodes may set forwarded, actor, may_create, since and request_key")
    if header.protocol_version > PROTOCOL_VERSION_MAX:
        raise InvalidRequest("unknown protocol version", version=header.protocol_version)
    return TransportRequest(
        name=parse_repository_name(header.repository),
        actor=actor_of(header.actor) or caller,
        version=header.protocol_version,
        consistency=consistency_of(header.consistency),
        is_forwarded=header.forwarded,
        may_create=header.may_create,
        since=generation_of(header.since.generation) if is_again else None,
        since_repository=repository_of(header.since),
        request_key=request_key_of(header.request_key),
        is_small=is_small,
    )


def header_message(request: TransportRequest) -> transport_pb2.TransportHeader:
    """The header with which this node hands `request` to another one."""
    since = None
    if request.since is not None:
        since = common_pb2.Position(generation=request.since, repository_id=request.since_repository or "")
    return transport_pb2.TransportHeader(
        repository=request.name,
        consistency=consistency_message(request.consistency),
        protocol_version=request.version,
        forwarded=True,
        actor=request.actor,
        may_create=request.may_create,
        since=since,
        request_key=request.request_key,
    )


def service_of(text: str) -> GitService:
    """`git-upload-pack` or `git-receive-pack`. Raises InvalidRequest."""
    try:
        return GitService(text)
    except ValueError as error:
        raise InvalidRequest("unknown git service", service=text[:40]) from error
