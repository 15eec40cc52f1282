"""Removes what git has derived from objects, where a disk has damaged it: commit graphs, bitmaps, further indexes.

Git checks none of them when it uses them: a clone fails, or gets what they say. It does without any of them, so the replica stays.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from meshnode.git.disk import durable
from meshnode.git.disk.checksums import is_sound
from meshnode.git.disk.files import on_disk
from meshnode.git.disk.layout import alternates_of
from meshnode.git.disk.names import find_names
from meshnode.git.replica.pack_directory import graph_of

_DERIVED: Final = (
    "info/commit-graphs/graph-*.graph",
    "info/commit-graph",
    "pack/pack-*.bitmap",
    "pack/pack-*.rev",
    "pack/multi-pack-index",
    "pack/multi-pack-index-*.bitmap",
)
"""Some come only of stock git, where somebody has run it in a replica."""


async def remove_damaged_derived_files(git_dir: Path, object_format: str) -> list[str]:
    """Remove those that lack their checksum or cannot be read, also those that a fork reads of its parents; their names."""
    removed = []
    for objects in (git_dir / "objects", *await on_disk(alternates_of, git_dir)):
        for path in await on_disk(find_names, objects, _DERIVED):
            if not await is_sound(path, object_format):
                await on_disk(_remove, objects, path)
                removed.append(path.name)
    return removed


def _remove(objects: Path, path: Path) -> None:
    if path.suffix == ".graph":  # later layers stand on it; without the chain a new graph is due
        durable.unlink(graph_of(objects), is_missing_fine=True)
    durable.unlink(path, is_missing_fine=True)
