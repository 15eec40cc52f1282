"""Remembers on disk which repositories were deleted: their directories are gone, and the catalog may be lost too.

    <data>/deleted/<partition>-<repository>.json     the replica's last words: generation and round of the delete

Without it a node that slept through a delete would bring the repository back when the catalog is rebuilt. Written
before the directory goes, about 400 bytes each, and kept as long as the catalog's tombstone is (`engine/replica/forgetting.py`).
"""

from __future__ import annotations

from collections.abc import Iterable

from meshnode.base.errors import Corrupt, MeshError
from meshnode.base.ids import parse_partition_id, parse_repository_id
from meshnode.core.round import ReplicaKey
from meshnode.git.disk import durable
from meshnode.git.disk.files import add_synced_directory, read_file, sync_directory, write_file
from meshnode.git.disk.layout import Layout
from meshnode.git.replica.state import decode_state, encode_state
from meshnode.ports import ReplicaState
from meshnode.presence import is_directory, paths_in


def write_tombstone(layout: Layout, state: ReplicaState) -> None:
    """Keep `state`, which is that after the delete, durably. Repeatable."""
    directory = layout.data / "deleted"
    add_synced_directory(directory)
    path = directory / _name_of(state.key)
    if read_file(path) != encode_state(state):
        write_file(path, encode_state(state))
    sync_directory(directory)


def remove_tombstones(layout: Layout, keys: Iterable[ReplicaKey]) -> None:
    """Remove those that are there, durably."""
    directory = layout.data / "deleted"
    if is_directory(directory):
        for key in keys:
            durable.unlink(directory / _name_of(key), is_missing_fine=True)
        sync_directory(directory)


def read_tombstones(layout: Layout) -> list[ReplicaState]:
    """Every tombstone of a node. Raises Corrupt where one cannot be read."""
    directory = layout.data / "deleted"
    return [
        decode_state(data, _key_of(path.stem))
        for path in paths_in(directory, "*.json")
        if (data := read_file(path)) is not None
    ]


def _name_of(key: ReplicaKey) -> str:
    return f"{key.home}-{key.repository}.json"


def _key_of(stem: str) -> ReplicaKey:
    partition, _, repository = stem.partition("-")
    try:
        return ReplicaKey(parse_partition_id(int(partition)), parse_repository_id(repository))
    except (ValueError, MeshError) as error:
        raise Corrupt("tombstone has a strange name", path=stem[:100]) from error
