"""`meshnode catalog`: make a lost catalog again from what the nodes' disks say, or bring a restored one up to them.

    every node is stopped -> each disk describes itself (here, or by `export` on its machine) -> `rebuild`

Rule: nothing is written before every node has been heard or given up by name, because the one that is missing may
hold the highest generation; and of a catalog that is there nothing changes but what the disks know better.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import replace
from pathlib import Path
from statistics import median_low
from typing import Final, TypeVar

import click

from meshnode.base.ids import NodeId, parse_node_id
from meshnode.catalog.open import open_catalog
from meshnode.cli.blueprint import nodes_of, operator_of, settings_of
from meshnode.cli.catalog_accounts import describe_node, read_accounts
from meshnode.cli.catalog_plan import Outcome, print_plan
from meshnode.cli.catalog_update import CatalogNow, plan_writes, read_now, write_changes
from meshnode.cli.command_audit import recorded
from meshnode.cli.launch import catalog_settings
from meshnode.cli.layout import ClusterFile, Layout, require_cluster_file
from meshnode.cli.local import plan_partitions
from meshnode.cli.not_restored import list_missing, list_missing_since_backup, newest_settings
from meshnode.cli.outcome import CommandError, ExitCode
from meshnode.cli.output import progress
from meshnode.cli.refill import check_catalog_empty, entries_of, write_catalog
from meshnode.cli.target import data_option, json_option
from meshnode.cli.utf8_paths import use_utf8_paths
from meshnode.config import load_config
from meshnode.core.accounts import NodeAccount, encode_node_account
from meshnode.core.keys import CLUSTER
from meshnode.core.nodes import Node, NodeState
from meshnode.core.rebuild import RebuildPlan, plan_rebuild
from meshnode.git.replica.description import holds_replicas
from meshnode.ports import Catalog

_SETTINGS: Final = "meshnode.toml"

T = TypeVar("T")


@click.group()
def catalog() -> None:
    """Make a lost catalog again, or bring a restored one up to date. The nodes must be stopped."""
    use_utf8_paths()


@catalog.command()
@click.option(
    "--data",
    type=click.Path(file_okay=False, exists=True, path_type=Path),
    required=True,
    help="Data directory of one node that is stopped.",
)
@click.option(
    "--config",
    "config_file",
    type=click.Path(dir_okay=False, path_type=Path),
    help=f"The node's settings.  [default: {_SETTINGS} in its data directory]",
)
def export(data: Path, config_file: Path | None) -> None:
    """Print what one node's disk says of itself, as JSON for `catalog rebuild --export`. Changes nothing."""
    config = load_config(config_file or data / _SETTINGS, os.environ)
    click.echo(encode_node_account(describe_node(config, data.absolute())), nl=False)


@catalog.command()
@click.option(
    "--export",
    "exports",
    multiple=True,
    type=click.Path(dir_okay=False, exists=True, path_type=Path),
    help="What `catalog export` printed on a node's machine. Repeat for each node that is not on this one.",
)
@click.option(
    "--without", "given_up", multiple=True, metavar="NODE", help="Go on without this node: its disk is gone for good."
)
@click.option("--dry-run", is_flag=True, help="Say what would be decided and why; write nothing.")
@data_option
@json_option
def rebuild(
    *, layout: Layout, exports: tuple[Path, ...], given_up: tuple[str, ...], dry_run: bool, is_json: bool
) -> None:
    """Make the catalog again from the disks of all nodes, or bring one that was restored up to what they have.

    For each repository the highest published generation that any disk proves becomes the truth, never a head
    count; replicas that do not have it are listed and repair themselves once the nodes run.
    """
    with layout.lock():
        cluster = require_cluster_file(layout)
        now = _on_catalog(layout, cluster, lambda opened: read_now(opened, cluster.cluster_id))
        with progress("reading what the nodes' disks say"):
            lost = {parse_node_id(node) for node in given_up}
            nodes = dict.fromkeys([*(entry.node for entry in cluster.nodes), *(() if now is None else now.nodes)])
            accounts = read_accounts(layout, cluster, list(nodes), exports, lost)
            cluster = replace(cluster, replication_factor=_factor(cluster, accounts, now))
            plan = _plan(cluster, accounts, now, lost)
        shared = newest_settings(accounts)
        if now is None:
            changes = None
            _on_catalog(layout, cluster, lambda opened: check_catalog_empty(opened, entries_of(plan, shared)))
        else:
            changes = plan_writes(now, plan, nodes=[_node_of(account) for account in accounts], shared=shared)

        async def write(opened: Catalog) -> int:
            request = {"cluster_id": cluster.cluster_id, "without": ", ".join(given_up)}
            async with recorded(opened, "catalog rebuild", request) as action:
                if now is not None and changes is not None:
                    written = await write_changes(opened, now, changes, begin=action.begin)
                else:
                    written = await write_catalog(
                        opened,
                        plan,
                        settings=replace(settings_of(cluster), format_level=plan.format_level),
                        nodes=_nodes(cluster, accounts),
                        applications=[operator_of(layout)],
                        shared=shared,
                        begin=action.begin,
                    )
                action.facts.update(repositories=len(plan.decisions), keys_written=written)
            return written

        written = None if dry_run else _on_catalog(layout, cluster, write)
    print_plan(
        Outcome(
            plan=plan,
            nodes=[account.node for account in accounts],
            given_up=given_up,
            changed=None if changes is None else {one.key for one in changes},
            written=written,
            shared=shared,
            missing=list_missing(cluster, shared) if now is None else list_missing_since_backup(),
        ),
        is_json=is_json,
    )


def _factor(cluster: ClusterFile, accounts: Sequence[NodeAccount], now: CatalogNow | None) -> int:
    """The cluster's factor: the highest that a node has noted. That of a catalog is only raised, and by the word of most."""
    noted = [account.cluster.replication_factor for account in accounts if account.cluster is not None]
    if now is not None:
        return max(now.settings.replication_factor, median_low(noted) if noted else 1)
    return min(max(noted, default=cluster.replication_factor), len(_nodes(cluster, accounts)))


def _plan(
    cluster: ClusterFile, accounts: Sequence[NodeAccount], now: CatalogNow | None, lost: Collection[NodeId]
) -> RebuildPlan:
    """Partitions are planned for nodes that are there, unless that leaves too few; or as a catalog that is there says."""
    if now is not None:
        return plan_rebuild(accounts, now.restored.partitions, factor=cluster.replication_factor, restored=now.restored)
    nodes = _nodes(cluster, accounts)
    left = [node for node in nodes if node.node not in lost]
    hosts = left if len(left) >= cluster.replication_factor else nodes
    return plan_rebuild(accounts, plan_partitions(settings_of(cluster), hosts), factor=cluster.replication_factor)


def check_catalog_not_lost(layout: Layout, cluster: ClusterFile) -> None:
    """Check that nodes with replicas are not about to be given an empty catalog. Raises CommandError."""
    if not any(holds_replicas(layout.node_directory(entry.node)) for entry in cluster.nodes):
        return

    async def has_settings(opened: Catalog) -> bool:
        (entry,) = await opened.get([CLUSTER])
        return entry is not None

    if not _on_catalog(layout, cluster, has_settings):
        check_no_replicas(layout, [entry.node for entry in cluster.nodes], cluster.catalog_url)


def check_no_replicas(layout: Layout, nodes: Sequence[NodeId], catalog_url: str) -> None:
    """Check that none of the nodes, as far as their directories are here, holds replicas. Raises CommandError."""
    if any(holds_replicas(layout.node_directory(node)) for node in nodes):
        raise CommandError(
            "the catalog is empty, and the nodes hold repositories",
            catalog=catalog_url,
            advice="bring the catalog back from its backup, if there is one; then `meshnode catalog rebuild --dry-run`",
            exit_code=ExitCode.REFUSED,
        )


def _nodes(cluster: ClusterFile, accounts: Sequence[NodeAccount]) -> list[Node]:
    """The nodes of `cluster.json` and those that joined later; who was heard, with the key that it has now and no other."""
    nodes = {node.node: node for node in nodes_of(cluster)}
    for heard in map(_node_of, accounts):
        nodes[heard.node] = replace(nodes.get(heard.node, heard), public_keys=heard.public_keys)
    return list(nodes.values())


def _node_of(account: NodeAccount) -> Node:
    return Node(
        node=account.node,
        grpc_url=account.grpc_url,
        http_url=account.http_url,
        zone=account.zone,
        weight=account.weight,
        state=NodeState.AVAILABLE,
        public_keys=(account.public_key,),
    )


def _on_catalog(layout: Layout, cluster: ClusterFile, work: Callable[[Catalog], Awaitable[T]]) -> T:
    """Do something on the cluster's catalog."""
    settings = catalog_settings(layout, cluster)

    async def run() -> T:
        opened = await open_catalog(settings)
        try:
            return await work(opened)
        finally:
            await opened.close()

    return asyncio.run(run())
