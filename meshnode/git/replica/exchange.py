"""Puts one pack in the place of several, so that a crash at any moment leaves all of their objects, and no half pack.

    mesh/upkeep/<n>/   git writes the new pack here -> `replaces` names it and the old ones, durably
                       -> moved in, synced -> old ones removed, index first, synced -> the directory goes

What `replaces` says is done again by the next start; without it the directory is worth nothing. So a pack without an index
among the replica's packs was never left by this: somebody took the index away.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final

from meshnode.git.disk import durable
from meshnode.git.disk.files import read_file, remove_tree, sync_directory, write_durable
from meshnode.presence import is_there

UPKEEP: Final = "upkeep"
"""Directory in which packs are combined, below a replica's `mesh` directory."""
_REPLACES: Final = "replaces"
_SUFFIXES: Final = (".idx", ".rev", ".bitmap", ".mtimes", ".pack")
"""Files of a pack in the order of removal: no reader may see an index whose pack is gone."""


def exchange(place: Path, made: str, old: Sequence[str]) -> None:
    """Put the pack `made` of a place among the replica's, and take away `old`. Every object of those is in it.

    The caller holds the replica's lock.
    """
    write_durable(place / _REPLACES, "\n".join([made, *old]).encode())
    sync_directory(place.parent)
    sync_directory(place.parent.parent)
    end_exchange(place)


def end_exchanges(git_dir: Path, running: Collection[Path] = ()) -> None:
    """Bring what was begun to its end, or back, but for what is `running`. The caller holds the replica's lock."""
    upkeep = git_dir / "mesh" / UPKEEP
    if is_there(upkeep):
        for place in sorted(upkeep.iterdir()):
            if place not in running:
                end_exchange(place)


def end_exchange(place: Path) -> None:
    """Do what `replaces` says, and remove the place. Repeatable."""
    packs = place.parents[2] / "objects" / "pack"
    replaces = read_file(place / _REPLACES)
    if replaces is not None:
        made, *old = replaces.decode("ascii", "replace").split("\n")
        for suffix in (".pack", ".bitmap", ".idx"):
            if is_there(place / f"{made}{suffix}"):
                durable.rename(place / f"{made}{suffix}", packs / f"{made}{suffix}")
        sync_directory(packs)
        there = set(os.listdir(packs))  # writes wait meanwhile: no system call for a file that never was
        gone = [f"{name}{suffix}" for name in old for suffix in _SUFFIXES]
        gone += sorted(file for file in there if file.startswith("multi-pack-index"))  # somebody's; it names those
        for file in filter(there.__contains__, gone):
            durable.unlink(f"{packs}/{file}", is_missing_fine=True)
        sync_directory(packs)
        durable.unlink(place / _REPLACES)
    remove_tree(place)
