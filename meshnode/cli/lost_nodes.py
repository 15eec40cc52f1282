"""Gives a local node whose directory is gone a new one, which the other nodes then fill.

    nothing of it left? --> port free? --> new key: catalog --> cluster.json --> node.pem

Rule: the key file comes last, so a command that dies before is taken up by the next one, with yet another key. A directory that
still holds the node's key, whose it is, or a replica is left alone: whoever misses a file there puts it back. Where no
directory is left, nobody could fill the new ones.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final

from meshnode.auth.identity import IDENTITY_FILE
from meshnode.auth.keys import PrivateKey, write_private_file
from meshnode.base.errors import CatalogUnavailable, NotFound, OutcomeUnknown
from meshnode.base.ids import NodeId
from meshnode.catalog.open import open_catalog
from meshnode.cli.command_audit import AuditedCommand, recorded
from meshnode.cli.launch import catalog_settings
from meshnode.cli.layout import ClusterFile, Layout, write_cluster_file
from meshnode.cli.outcome import CommandError, ExitCode
from meshnode.cli.output import print_note
from meshnode.cli.process import ENDING_MS, check_ports_free
from meshnode.config import CatalogSettings
from meshnode.core.keys import node_key
from meshnode.core.nodes import decode_node, encode_node
from meshnode.core.rotation import rotation_key
from meshnode.ports import Catalog, Compare, Delete, Put
from meshnode.presence import is_directory, is_there

_PASSES_MAX: Final = 8
"""Reads and writes again after an unknown outcome or a race."""


def is_lost(layout: Layout, node: NodeId) -> bool:
    """Whether a node's directory is gone, or holds nothing that only this node had."""
    directory = layout.node_directory(node)
    repositories = directory / "repositories"
    return not (
        is_there(layout.key_file(node))
        or is_there(directory / IDENTITY_FILE)
        or (is_directory(repositories) and any(repositories.iterdir()))
    )


def replace_lost_nodes(layout: Layout, cluster: ClusterFile, nodes: Collection[NodeId], *, command: str) -> ClusterFile:
    """Give those of `nodes` that are lost a new key; what `cluster.json` says then. The caller holds the directory's lock.

    Takes up to half a second for each key that is made. What `command` writes is on record in the audit log.

    Raises:
        CommandError: no node's directory is left, or something listens on a lost node's ports.
        MeshError: as `open_catalog` and `Catalog.get`.
    """
    lost = [entry for entry in cluster.nodes if entry.node in nodes and is_lost(layout, entry.node)]
    if not lost:
        return cluster
    if all(is_lost(layout, entry.node) for entry in cluster.nodes):
        raise CommandError(
            "nothing is left of any node of this cluster",
            data=str(layout.data),
            advice="bring one node's directory back, or remove the data directory and make a new cluster with `meshnode up`",
            exit_code=ExitCode.REFUSED,
        )
    check_ports_free(lost, wait_ms=ENDING_MS)
    keys = {entry.node: PrivateKey.generate() for entry in lost}
    asyncio.run(_list_keys(catalog_settings(layout, cluster), keys, command))
    replaced = replace(
        cluster,
        nodes=tuple(
            replace(entry, public_key=keys[entry.node].public_pem, other_keys=()) if entry.node in keys else entry
            for entry in cluster.nodes
        ),
    )
    write_cluster_file(layout, replaced)
    for node, key in keys.items():
        write_private_file(layout.key_file(node), key.private_pem())
        print_note(f"{node} had lost its directory: it gets a new one, and its replicas from the other nodes")
    return replaced


async def _list_keys(settings: CatalogSettings, keys: Mapping[NodeId, PrivateKey], command: str) -> None:
    catalog = await open_catalog(settings)
    try:
        async with recorded(catalog, command, {"lost_nodes": ", ".join(keys)}) as action:
            for node, key in keys.items():
                await _list_key(catalog, action, node, key.public_pem)
    finally:
        await catalog.close()


async def _list_key(catalog: Catalog, action: AuditedCommand, node: NodeId, public_pem: str) -> None:
    """Let the catalog believe this key of the node and no other."""
    for _ in range(_PASSES_MAX):
        entry, rotation = await catalog.get([node_key(node), rotation_key(node)])
        if entry is None:
            raise NotFound("the node was removed from the cluster", node=node)
        listed = decode_node(entry.value)
        if listed.public_keys == (public_pem,):
            return
        await action.begin()
        writes = [Put(entry.key, encode_node(replace(listed, public_keys=(public_pem,))))]
        with suppress(OutcomeUnknown):
            await catalog.transact(
                [Compare(entry.key, entry.revision)], [*writes, *([] if rotation is None else [Delete(rotation.key)])]
            )
    raise CatalogUnavailable("the catalog did not keep the node's new key", node=node, passes=_PASSES_MAX)
