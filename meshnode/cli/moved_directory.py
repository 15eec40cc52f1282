"""Brings what a local cluster's files say of their own place to where they are, after the data directory was moved or copied.

    <data>/catalog.db is here, and cluster.json names the one of another directory
        --> node.data and catalog.url of each node's settings --> cluster.json

Rule: `cluster.json` comes last, so what was interrupted is taken up by the next command. Settings that somebody led elsewhere stay.
Without it a copy would work on the original's repositories.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from meshnode.cli.layout import ClusterFile, Layout, replace_file, write_cluster_file
from meshnode.cli.output import print_note
from meshnode.config import load_config, render_config
from meshnode.config.paths import SQLITE, catalog_file_of, catalog_url_of
from meshnode.presence import is_there


def sqlite_url(layout: Layout) -> str:
    """The URL of the directory's own catalog."""
    return catalog_url_of(layout.sqlite_file)


def follow_directory(layout: Layout, cluster: ClusterFile) -> ClusterFile:
    """What `cluster.json` says when it is right about its own place. The caller holds the directory's lock.

    Raises:
        ConfigError: a node's settings cannot be read.
    """
    if not cluster.catalog_url.startswith(SQLITE) or not is_there(layout.sqlite_file):
        return cluster
    named = Path(catalog_file_of(cluster.catalog_url))
    if named.name != layout.sqlite_file.name or (is_there(named) and named.samefile(layout.sqlite_file)):
        return cluster
    url = sqlite_url(layout)
    for entry in cluster.nodes:
        file = layout.config_file(entry.node)
        if not is_there(file):
            continue
        config = load_config(file, {})
        if config.node.data == named.parent / entry.node:
            config = replace(config, node=replace(config.node, data=layout.node_directory(entry.node)))
        if config.catalog.url == cluster.catalog_url:
            config = replace(config, catalog=replace(config.catalog, url=url))
        replace_file(file, render_config(config))
    followed = replace(cluster, catalog_url=url)
    write_cluster_file(layout, followed)
    print_note(f"the cluster of {named.parent} is in {layout.data} now; its settings say so")
    return followed
