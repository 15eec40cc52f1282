"""Hears the nodes for `meshnode catalog`: what their disks say, here or by exports."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

import click

from meshnode.auth.identity import check_belonging, read_belonging
from meshnode.auth.keys import load_private_key
from meshnode.base.errors import Corrupt
from meshnode.base.ids import NodeId, parse_node_id
from meshnode.base.texts import read_text
from meshnode.cli.layout import ClusterFile, Layout
from meshnode.cli.outcome import CommandError, ExitCode
from meshnode.cli.output import print_note
from meshnode.config import Config, load_config
from meshnode.config.checks import advertised_http_url
from meshnode.core.accounts import NodeAccount, decode_node_account
from meshnode.core.formats import LEVEL_FIRST
from meshnode.git.disk.cluster_note import read_cluster_note
from meshnode.git.disk.family_marks import read_family_marks
from meshnode.git.disk.read_replica_marks import read_read_replica_marks
from meshnode.git.disk.settings_note import read_settings_note
from meshnode.git.replica.description import describe_disk
from meshnode.presence import is_directory, is_there

T = TypeVar("T")


def read_accounts(
    layout: Layout, cluster: ClusterFile, nodes: Sequence[NodeId], exports: Sequence[Path], given_up: set[NodeId]
) -> list[NodeAccount]:
    """An account of each of the nodes, and of those that they know. Raises CommandError: one is missing, given twice, or another cluster's."""
    accounts: dict[NodeId, NodeAccount] = {}
    for file in exports:
        account = decode_node_account(read_text(file))
        if account.node in accounts:
            raise click.UsageError(f"two exports are of {account.node}")
        accounts[account.node] = account
    wanted = list(dict.fromkeys([*nodes, *accounts]))
    removed = {entry.node for entry in cluster.removed}
    for node in wanted:  # which grows by the nodes that each has noted
        data, settings = layout.node_directory(node), layout.config_file(node)
        if node not in {*accounts, *given_up} and is_there(settings) and is_directory(data / "repositories"):
            accounts[node] = describe_node(load_config(settings, os.environ), data)
        if node in accounts and (note := accounts[node].cluster) is not None:
            wanted.extend(sorted(note.nodes - {*wanted, *removed}))
    if foreign := [node for node, one in accounts.items() if one.cluster_id not in {"", cluster.cluster_id}]:
        raise CommandError(
            "a node's disk belongs to another cluster",
            nodes=", ".join(foreign),
            found=accounts[foreign[0]].cluster_id,
            wanted=cluster.cluster_id,
            advice="give the exports of this cluster's nodes, or name the other cluster's directory with --data",
            exit_code=ExitCode.REFUSED,
        )
    missing = [node for node in wanted if node not in accounts and node not in given_up]
    if missing:
        raise CommandError(
            "not every node's disk has been heard",
            missing=", ".join(missing),
            advice="run `meshnode catalog export --data NODE_DATA` there and give the files with --export, or give"
            " those whose disks are gone for good, or that were removed, up with --without NODE",
            exit_code=ExitCode.REFUSED,
        )
    return [accounts[node] for node in sorted(accounts)]


def describe_node(config: Config, data: Path) -> NodeAccount:
    """What a stopped node's disk says. Raises Forbidden: it is another node's; else as `describe_disk`."""
    node, belonging = parse_node_id(config.node.id), read_belonging(data)
    if belonging is not None:
        check_belonging(belonging, replace(belonging, node=node), data)
    replicas, unreadable = describe_disk(data)
    key_file = Path(config.auth.key_file) if config.auth.key_file else data / "node.pem"
    return NodeAccount(
        node=node,
        cluster_id="" if belonging is None else belonging.cluster_id,
        grpc_url=config.listen.grpc_url or config.listen.grpc,
        http_url=advertised_http_url(config.listen),
        zone=config.node.zone,
        weight=config.node.weight,
        public_key=load_private_key(key_file).public_pem,
        replicas=tuple(replicas),
        unreadable=tuple(unreadable),
        read_replica_of=read_read_replica_marks(data),
        families=read_family_marks(data),
        settings=_noted(read_settings_note, data, "settings"),
        cluster=_noted(read_cluster_note, data, "nodes"),
        format_level=LEVEL_FIRST if belonging is None else belonging.format_level,
    )


def _noted(read: Callable[[Path], T | None], data: Path, what: str) -> T | None:
    """The node's note, which is a hint: one that cannot be read is told and left out."""
    try:
        return read(data)
    except Corrupt as error:
        print_note(f"doubt: {data}: the note of the cluster's {what} cannot be read: {error}")
        return None
