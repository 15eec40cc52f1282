"""How a replica's directory comes into being: whole, or not at all.

It is made in `incoming/`, synced with all that is in it, and renamed into place. What a set-aside replica left for its
forks (a directory that only passes on its objects) becomes a replica where it stands.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from pathlib import Path

from meshnode.base.ids import parse_repository_id
from meshnode.core.round import ReplicaKey
from meshnode.git.disk import durable
from meshnode.git.disk.durable import Place
from meshnode.git.disk.files import (
    add_synced_directory,
    remove_tree,
    sync_directory,
    sync_new,
    write_durable,
    write_new,
)
from meshnode.git.disk.layout import Layout, write_skeleton
from meshnode.git.replica.state import encode_state
from meshnode.ports import ReplicaState
from meshnode.presence import is_taken, is_there

Fill = Callable[[str], Sequence[str]]
"""Puts files into a replica's `mesh` directory or its journal; those whose bytes are not durable yet."""


def create_replica(layout: Layout, state: ReplicaState, fill: Fill) -> None:
    """Make a replica that says `state` of itself and has no references yet, durably.

    `fill` is called before anyone can see the replica. The caller holds the replica's lock.
    """
    target = layout.repository(state.key)
    if is_there(target):
        sync_new(_fill_mesh(target, fill), [target / "mesh" / "journal", target / "mesh", target])
        write_durable(target / "mesh" / "state.json", encode_state(state))
        return
    staging = f"{layout.incoming}/{state.key.repository}.new"
    if is_taken(staging):
        remove_tree(Path(staging))
    try:
        alternate = _alternate(layout, state)
        files = write_skeleton(staging, state.object_format, alternate)
        files += [*_fill_mesh(staging, fill), f"{staging}/mesh/state.json"]
        write_new(files[-1], encode_state(state))
        filled = ("objects", "refs", "mesh/journal", "mesh", "")  # what else there is has nothing in it
        sync_new(files, [f"{staging}/{name}" for name in (("objects/info", *filled) if alternate else filled)])
        install(staging, target)
    except OSError:
        remove_tree(Path(staging))
        raise


def install(staging: Place, target: Path) -> None:
    """Rename a finished directory into place, durably, making the partition's directory where it is missing."""
    partition = os.path.dirname(target)
    add_synced_directory(partition)
    durable.rename(staging, target)
    sync_directory(partition)


def _fill_mesh(repository: Place, fill: Fill) -> Sequence[str]:
    mesh = f"{repository}/mesh"
    for directory in (mesh, f"{mesh}/journal"):
        durable.add_directory(directory)
    return fill(mesh)


def _alternate(layout: Layout, state: ReplicaState) -> str:
    """The alternates of a fork whose parent lives beside it; "" for others, which then hold all their objects."""
    if state.fork_parent is None:
        return ""
    parent = layout.repository(ReplicaKey(state.key.home, parse_repository_id(state.fork_parent)))
    return layout.alternate_lines(state.key, parent) if is_there(parent) else ""
