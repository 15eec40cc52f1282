"""A replica as it is at one moment, for checks that take long: writes and housekeeping go on meanwhile.

    <data>/incoming/<repository>.check.<n>/    its references as they were, its objects by names of their own (hard links)
                                   shared/<name>/   those of the repositories it was forked from

Only files of another user are copied, and nothing that is removed meanwhile is missed here: the space is free when the check is over. The
directory is worth as little after a restart as everything beside it.

Source: link(2), gitrepository-layout(5).
"""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

from meshnode.base.ids import HEAD, RefName, RefValue, symbolic, symbolic_target
from meshnode.git.disk import durable
from meshnode.git.disk.files import link_or_copy, on_disk, remove_tree, write_new
from meshnode.git.disk.layout import write_skeleton
from meshnode.git.disk.object_stores import shared_objects
from meshnode.git.replica.replica_files import ReplicaFiles
from meshnode.ports import ReplicaState

SHARED: Final = "shared"
_UNBORN: Final = RefName("refs/heads/main")
"""Stands for the branch that HEAD names where it names none: git wants to see one."""


@asynccontextmanager
async def frozen(replicas: ReplicaFiles, state: ReplicaState, refs: Mapping[RefName, RefValue]) -> AsyncIterator[Path]:
    """A git directory with what the replica's has now; `refs` are its references. Raises Overloaded: no space left.

    The caller holds the replica's lock on entry, and may let go of it inside.
    """
    path = replicas.new_check(state.key)
    try:
        await freeze(replicas, state, refs, path)
        yield path
    finally:
        replicas.end_workshop(path)
        await on_disk(remove_tree, path)


async def freeze(replicas: ReplicaFiles, state: ReplicaState, refs: Mapping[RefName, RefValue], path: Path) -> None:
    """The same at a path that the caller removes."""
    async with replicas.lock(state.key.home):  # the objects that forks share stay for as long
        await on_disk(_freeze, replicas.layout.repository(state.key), path, state.object_format, refs)


def _freeze(git_dir: Path, path: Path, object_format: str, refs: Mapping[RefName, RefValue]) -> None:
    shared = shared_objects(git_dir)
    places = [path / SHARED / name for name in shared]
    write_skeleton(path, object_format, "".join(f"{place}\n" for place in places))
    for objects, place in zip([git_dir / "objects", *shared.values()], [path / "objects", *places], strict=True):
        _link_objects(objects, place)
    lines = [
        f"{value} {name}\n" for name, value in sorted(refs.items()) if symbolic_target(value) is None and name != HEAD
    ]
    write_new(path / "packed-refs", "".join(lines).encode())
    head = refs.get(HEAD, symbolic(_UNBORN))
    target = symbolic_target(head)
    durable.unlink(path / HEAD)  # the skeleton's
    write_new(path / HEAD, f"{head}\n".encode() if target is None else f"ref: {target}\n".encode())


def _link_objects(objects: Path, place: Path) -> None:
    """Give every pack and loose object a second name."""
    for directory in os.scandir(objects):
        if directory.name != "pack" and len(directory.name) != 2:
            continue
        durable.make_directory(place / directory.name)
        for file in os.scandir(directory.path):
            if directory.name != "pack" or file.name.endswith((".pack", ".idx")):
                link_or_copy(file.path, place / directory.name / file.name)
