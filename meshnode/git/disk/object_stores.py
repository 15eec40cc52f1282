"""Lists where a repository's objects lie: its own directory, those that it borrows, and the packs in all of them."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from meshnode.git.disk.layout import alternates_of
from meshnode.git.disk.names import find_names
from meshnode.presence import is_directory

SHARED_MAX: Final = 64
"""Object directories; forks of forks are flat (`Layout.alternate_lines`), and each may lead to copies that were set aside."""


def shared_objects(git_dir: Path) -> dict[str, Path]:
    """Object directories of others that the replica reads, those that they share in turn included, by their lenders."""
    found: dict[str, Path] = {}
    waiting = [git_dir]
    while waiting and len(found) < SHARED_MAX:
        for objects in alternates_of(waiting.pop()):
            if objects.parent.name not in found and is_directory(objects):
                found[objects.parent.name] = objects
                waiting.append(objects.parent)
    return found


def find_packs(git_dir: Path) -> dict[Path, os.stat_result]:
    """A repository's own packs and those that it borrows."""
    packs = {}
    for objects in (git_dir / "objects", *shared_objects(git_dir).values()):
        for path in find_names(objects / "pack", ["pack-*.pack"]):
            with suppress(FileNotFoundError):
                packs[path] = path.stat()
    return packs
