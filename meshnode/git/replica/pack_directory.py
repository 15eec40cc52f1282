"""Tells which packs a directory has, how large and how new they are, and whether one has all that others have."""

from __future__ import annotations

import os
from collections.abc import Collection, Sequence
from contextlib import suppress
from heapq import merge
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.core.upkeep import PackFacts
from meshnode.git.disk.durable import Place
from meshnode.git.replica.packs import pack_names

_INDEXES_AT_ONCE: Final = 64
"""Indexes that are open together while a new pack is held against them."""
_MAGIC: Final = b"\377tOc\0\0\0\2"
_COUNT_AT: Final = 8 + 255 * 4
_NAMES_AT: Final = 8 + 256 * 4


def files_in(directory: Path) -> set[str]:
    """The names in a directory; none where it is not there."""
    try:
        return set(os.listdir(directory))
    except (FileNotFoundError, NotADirectoryError):
        return set()


def names_in(files: Collection[str]) -> set[str]:
    """The packs that have both of their files."""
    indexed = (file.removesuffix(".idx") for file in files if file.startswith("pack-") and file.endswith(".idx"))
    return {name for name in indexed if f"{name}.pack" in files}


def list_packs(directory: Path) -> list[PackFacts]:
    """A busy replica is asked for these several times a second: no `Path` is made for a pack, and no file is looked for twice."""
    files, found = files_in(directory), []
    graph_ns = _changed_ns(graph_of(directory.parent)) if files else 0
    for name in sorted(names_in(files)):
        try:
            objects, pack = _count_in(f"{directory}/{name}.idx"), os.stat(f"{directory}/{name}.pack")
        except FileNotFoundError:
            continue
        is_kept = f"{name}.keep" in files or f"{name}.promisor" in files
        found.append(PackFacts(name, objects, is_kept, pack.st_size, pack.st_mtime_ns > graph_ns))
    return found


def _count_in(index: str) -> int:
    """How many objects an index names. Raises Corrupt."""
    descriptor = os.open(index, os.O_RDONLY | os.O_CLOEXEC)
    try:
        head = os.read(descriptor, _NAMES_AT)
    finally:
        os.close(descriptor)
    if len(head) < _NAMES_AT or not head.startswith(_MAGIC):
        raise Corrupt("pack index is damaged", path=os.path.basename(index))
    return int.from_bytes(head[_COUNT_AT:], "big")


def graph_of(objects: Path) -> Path:
    """The file that names the layers of the commit graph."""
    return objects / "info" / "commit-graphs" / "commit-graph-chain"


def touch_graph(graph: Path) -> None:
    """Note that the graph is up to date: git leaves it alone where no commit is new, and the next look would ask for it again."""
    with suppress(FileNotFoundError):
        os.utime(graph)


def _changed_ns(path: Path) -> int:
    """When a file was changed last; 0 where there is none."""
    try:
        return path.stat().st_mtime_ns
    except FileNotFoundError:
        return 0


def first_missing(made: Place, old: Sequence[Place], hash_bytes: int) -> str:
    """An object of the old packs' indexes that the new one lacks, in hex; "" for none.

    All of them are in order, so they are read side by side: of ten million objects none is held in memory.
    """
    beyond = b"\xff" * (hash_bytes + 1)
    for start in range(0, len(old), _INDEXES_AT_ONCE):
        have, found = pack_names(made, hash_bytes), b""
        for oid in merge(*(pack_names(index, hash_bytes) for index in old[start : start + _INDEXES_AT_ONCE])):
            while found < oid:
                found = next(have, beyond)
            if found != oid:
                return oid.hex()
    return ""
