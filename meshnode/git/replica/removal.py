"""How replicas go: deleted, dropped, and what a crash left lying about.

The rule: objects that a fork reads through its alternates stay where they are, whatever becomes of their owner.
A directory goes by one rename into `trash/`, and only then file by file.
"""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import Final

from meshnode.base.errors import MeshError
from meshnode.base.ids import parse_repository_id
from meshnode.core.round import ReplicaKey
from meshnode.git.disk import durable
from meshnode.git.disk.files import on_disk, remove_tree, sync_directory
from meshnode.git.disk.layout import Layout, alternates_of, readable_lenders_of
from meshnode.git.disk.names import find_names
from meshnode.git.replica.absent import lone_packs
from meshnode.git.replica.exchange import end_exchanges
from meshnode.git.replica.left_locks import CHANGES, HOUSEKEEPING, remove_left_locks
from meshnode.git.replica.legacy_names import rename_to_utf8
from meshnode.git.replica.replica_files import FILLING, ReplicaFiles
from meshnode.presence import is_there

_UPKEEP: Final = {
    "pack-objects": ("objects/pack/tmp_*", "objects/pack/.tmp-*"),
    "commit-graph": ("objects/info/commit-graphs/*.lock", "objects/info/commit-graphs/tmp_graph_*"),
}
"""What each command leaves that dies. One may run beside the other."""
_TEMPORARY: Final = (
    *_UPKEEP["pack-objects"],
    *_UPKEEP["commit-graph"],
    "objects/??/tmp_obj_*",
    "objects/tmp_objdir-*",
    "objects/incoming-*",
    "objects/info/alternates.tmp",
    "mesh/*.tmp",
)
"""What a process leaves that dies while it writes a file: git's names, and those of `disk.write_file`."""


def remove_replica(layout: Layout, key: ReplicaKey) -> None:
    """Remove a replica's directory, durably; nothing happens where there is none."""
    path = layout.repository(key)
    if is_there(path):
        lenders = readable_lenders_of(path) or ()
        durable.rename(path, layout.place_in_trash(path))
        sync_directory(path.parent)
        layout.borrowers.forget(key.repository, lenders)
    empty_trash(layout)


async def remove_deleted(replicas: ReplicaFiles, key: ReplicaKey) -> list[ReplicaKey]:
    """Remove a deleted replica that no fork needs, then each deleted parent that only it still needed, under that one's lock.

    The caller holds the lock of `key`. Returns what was removed, nothing where a fork needs `key`.
    """
    removed: list[ReplicaKey] = []
    parents: list[ReplicaKey] = []

    async def remove_unless_needed(one: ReplicaKey) -> None:
        async with replicas.lock(one.home):
            if await on_disk(replicas.layout.has_dependents, one):
                return
            parents.extend(await on_disk(_parents, replicas.layout, one))
            try:
                await on_disk(remove_replica, replicas.layout, one)
            finally:
                replicas.forget(one)
            removed.append(one)

    await replicas.read_borrowers(key.home)
    await remove_unless_needed(key)
    while parents:
        parent = parents.pop()
        if parent not in removed:
            async with replicas.lock(parent):
                try:
                    state = await replicas.load_locked(parent)
                except MeshError:  # no fault of the fork, which is gone; what cannot be read stays
                    continue
                if state is not None and state.is_deleted:
                    await remove_unless_needed(parent)
    return removed


def list_incoming(layout: Layout, key: ReplicaKey) -> set[Path]:
    """The replica's quarantines, workshops and the like, in use or not."""
    return set(find_names(layout.incoming, [f"{parse_repository_id(key.repository)}.*"]))


def sweep(layout: Layout, left: Collection[Path]) -> None:
    """Remove those of `list_incoming` that were `left`, and everything in the trash."""
    for path in sorted(left):
        remove_tree(path)
    empty_trash(layout)


def tidy_after_crash(layout: Layout, key: ReplicaKey) -> None:
    """Remove lock and temporary files, git's and ours, of an earlier run of this node; end what it was exchanging, and
    rename what an older program has misspelled.

    A sync that was interrupted may have moved in half a pack. Raises Corrupt.
    """
    git_dir = layout.repository(key)
    if not is_there(git_dir):
        return
    remove_left_locks(git_dir, layout.node_lock, (*CHANGES, *HOUSEKEEPING), left_after_s=0)
    for path in find_names(git_dir, _TEMPORARY):
        remove_tree(path)
    end_exchanges(git_dir)
    rename_to_utf8(git_dir)
    if is_there(git_dir / "mesh" / FILLING):
        for path in lone_packs(git_dir):
            durable.unlink(path)


def tidy_after_upkeep(git_dir: Path, command: str) -> None:
    """Remove what a git that was killed has left of a pack or a commit graph; nobody else makes those in place."""
    for path in find_names(git_dir, _UPKEEP[command]):
        remove_tree(path)


def empty_trash(layout: Layout) -> None:
    """Delete what was moved to the trash."""
    for path in layout.trash.iterdir():
        remove_tree(path)


def _parents(layout: Layout, key: ReplicaKey) -> list[ReplicaKey]:
    """The replicas of the partition whose objects this one shares."""
    return [
        ReplicaKey(key.home, parse_repository_id(objects.parent.name))
        for objects in alternates_of(layout.repository(key))
        if objects.parent.parent.name == str(key.home) and is_there(objects.parent)  # else the line may be damaged
    ]
