"""Prepares packs for `git pack-objects`: `python -m meshnode.git.versions.main DIRECTORY OBJECT_FORMAT NODE_PID MEMORY_BYTES_MAX`, started by the node.

    standard input     names of packs in the directory, one a line
    standard output    each of their objects with the end of its path, as git reads them

The directory has second names of a replica's packs, and is thrown away afterwards: some are replaced there (`rewriting.py`).
Whatever goes wrong ends the process, and git does all by itself.
"""

from __future__ import annotations

import gc
import os
import resource
import sys
from contextlib import ExitStack
from pathlib import Path

from meshnode.git.process.python_module import end_with_parent
from meshnode.git.replica.pack_format import HASHES
from meshnode.git.versions.chains import find_deltas
from meshnode.git.versions.lineage import Lineage
from meshnode.git.versions.pack_set import PackSet
from meshnode.git.versions.rewriting import rewrite


def prepare(directory: Path, names: list[str], object_format: str) -> bytes:
    """Rewrite the packs; the list for git, which keeps that order: the newest pack's objects first."""
    names = sorted(names, key=lambda name: (directory / f"{name}.pack").stat().st_mtime_ns)
    with ExitStack() as held:
        packs = PackSet(held, directory, names, HASHES[object_format](usedforsecurity=False).digest_size)
        lineage = Lineage(packs)
        rewrite(packs, find_deltas(packs, lineage), directory, names, object_format)
    oids = [one.oid for entries in reversed(packs.entries) for one in entries]
    return b"".join([b"%b %b\n" % (oid.hex().encode(), lineage.paths.get(oid, b"")) for oid in oids])


def main() -> None:
    """Do it, unless the node is gone: its next life may have a directory of that name."""
    directory, object_format, parent, bytes_max = sys.argv[1:]
    resource.setrlimit(resource.RLIMIT_DATA, (int(bytes_max), int(bytes_max)))
    end_with_parent()
    gc.disable()  # nothing here refers to itself
    if os.getppid() == int(parent):
        sys.stdout.buffer.write(prepare(Path(directory), sys.stdin.read().split(), object_format))


if __name__ == "__main__":
    main()
