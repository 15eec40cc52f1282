"""Removes what git has derived from objects, where a disk has damaged it: commit graphs, bitmaps, further indexes.

Git checks none of them when it uses them: a clone fails, or gets what they say. It does without any of them, so the replica stays.

Source: gitformat-commit-graph(5), gitformat-pack(5); each file ends with the hash of what is before.
"""

from __future__ import annotations

import errno
import hashlib
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from meshnode.git.disk import durable
from meshnode.git.disk.layout import alternates_of
from meshnode.git.disk.names import find_names
from meshnode.git.replica.pack_directory import graph_of

_CHUNK_BYTES: Final = 1 << 20
_DERIVED: Final = (
    "info/commit-graphs/graph-*.graph",
    "info/commit-graph",
    "pack/pack-*.bitmap",
    "pack/pack-*.rev",
    "pack/multi-pack-index",
    "pack/multi-pack-index-*.bitmap",
)
"""Some come only of stock git, where somebody has run it in a replica."""


def remove_damaged_derived_files(git_dir: Path, object_format: str) -> list[str]:
    """Remove those that lack their checksum or cannot be read, also those that a fork reads of its parents; their names."""
    removed = []
    for objects in (git_dir / "objects", *alternates_of(git_dir)):
        for path in find_names(objects, _DERIVED):
            with suppress(FileNotFoundError):  # upkeep has replaced it
                if _is_sound(path, object_format):
                    continue
                if path.suffix == ".graph":  # later layers stand on it; without the chain a new graph is due
                    durable.unlink(graph_of(objects), is_missing_fine=True)
                durable.unlink(path)
                removed.append(path.name)
    return removed


def _is_sound(path: Path, object_format: str) -> bool:
    digest = hashlib.new(object_format, usedforsecurity=False)
    try:
        with path.open("rb") as file:
            left = os.fstat(file.fileno()).st_size - digest.digest_size
            while left > 0 and (chunk := file.read(min(left, _CHUNK_BYTES))):
                digest.update(chunk)
                left -= len(chunk)
            return file.read() == digest.digest()
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        return False  # else the replica would be set aside for a file that it can do without
