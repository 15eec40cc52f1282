"""Finds nodes that a command must ask themselves: where they are, and under which keys their answers are to be believed.

    pinned (cluster.json, --server-key) and listed --> the pinned address, the listed keys
    listed only (it joined later)                  --> the listed address and keys
    pinned, and not listed any more                --> it was removed: not asked
    pinned only (nobody else can be asked)         --> as it is pinned

Rule: a list of nodes is believed because a node that is pinned signed it; so a node that is not pinned is found without
trust on first use, and one whose key was replaced since is found under its new one.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from meshnode.auth.keys import load_private_key
from meshnode.base.errors import MeshError
from meshnode.base.ids import parse_node_id
from meshnode.cli.client import ClusterClient, run_client
from meshnode.cli.layout import OPERATOR, ClusterFile, Layout
from meshnode.cli.outcome import CommandError, ExitCode
from meshnode.cli.target import Endpoint, Target, pinned_endpoints
from meshnode.v1 import cluster_pb2

_METHOD: Final = "/mesh.v1.ClusterService/ListNodes"
_LIST_MS: Final = 5_000


async def read_nodes(client: ClusterClient) -> Sequence[cluster_pb2.Node]:
    """The nodes of the catalog, as a node that is believed tells of them. Raises MeshError, as `ClusterClient.call`."""
    request = cluster_pb2.ListNodesRequest()
    answer = await client.call(_METHOD, request, cluster_pb2.ListNodesResponse, timeout_ms=_LIST_MS)
    return answer.nodes


async def find_endpoint(client: ClusterClient, target: Target, name: str) -> Endpoint:
    """Where to ask the node `name`.

    Raises:
        CommandError: the cluster has no such node, or nobody can be asked about it.
        MeshError: what a node answered.
    """
    pinned = next((entry for entry in target.endpoints if entry.node == name), None)
    try:
        endpoints = await read_endpoints(client, target)
    except MeshError:
        if pinned is None:
            raise
        return pinned
    found = next((entry for entry in endpoints if entry.node == name), None)
    if found is None:
        raise no_such_node(name)
    return found


async def read_endpoints(client: ClusterClient, target: Target) -> list[Endpoint]:
    """Every node that the cluster lists, but for those without a key that could be believed. Raises MeshError."""
    pinned = {entry.node: entry for entry in target.endpoints}
    found = [
        _endpoint(listed, pinned.get(parse_node_id(listed.id)), target.endpoints[0])
        for listed in await read_nodes(client)
    ]
    return [entry for entry in found if entry is not None]


def list_endpoints(target: Target) -> tuple[Endpoint, ...]:
    """Every node that the cluster has now; those of the target where nobody can say."""
    try:
        return tuple(run_client(target, lambda client: read_endpoints(client, target)))
    except MeshError:
        return target.endpoints


def local_target(layout: Layout, cluster: ClusterFile) -> Target:
    """The operator's, with `list_endpoints` by the word of the nodes that `cluster.json` names. Raises InvalidRequest."""
    pinned = Target(
        endpoints=pinned_endpoints(layout, cluster),
        key=load_private_key(layout.operator_key),
        application=OPERATOR,
        cluster_id=cluster.cluster_id,
        is_verbose=False,
        layout=layout,
    )
    return replace(pinned, endpoints=list_endpoints(pinned))


def _endpoint(listed: cluster_pb2.Node, pinned: Endpoint | None, first: Endpoint) -> Endpoint | None:
    if not listed.public_keys:
        return pinned
    return Endpoint(
        node=parse_node_id(listed.id),
        address=listed.grpc_url if pinned is None else pinned.address,
        public_key=listed.public_keys[0],
        other_keys=tuple(listed.public_keys[1:]),
        credentials=(pinned or first).credentials,
    )


def no_such_node(name: str) -> CommandError:
    """The catalog does not list it."""
    return CommandError(
        "the cluster has no such node",
        node=name,
        advice="`meshnode node list` shows the nodes",
        exit_code=ExitCode.NOT_FOUND,
    )
