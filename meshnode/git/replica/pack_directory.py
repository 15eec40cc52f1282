"""Tells which packs a directory has, and how large and how new they are."""

from __future__ import annotations

import os
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from meshnode.core.upkeep import PackFacts
from meshnode.git.disk.durable import Place
from meshnode.git.replica.pack_names import HEAD_BYTES, count_in


def files_in(directory: Place) -> set[str]:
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
        return count_in(os.read(descriptor, HEAD_BYTES), index)
    finally:
        os.close(descriptor)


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
