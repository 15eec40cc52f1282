"""Objects that a replica borrows from what is no replica any more: a deleted parent, or a copy that was set aside.

No scrub reads those for their own sake, and no repair mends them. So each borrower's check does without their damaged files:
a replica that needs one is damaged, one that does not is sound. The files stay where they are, for whoever has nothing better.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.base.ids import parse_repository_id
from meshnode.core.round import ReplicaKey
from meshnode.git.disk import durable
from meshnode.git.disk.checksums import is_sound
from meshnode.git.disk.files import on_disk
from meshnode.git.disk.names import find_names
from meshnode.git.disk.object_stores import shared_objects
from meshnode.git.replica.frozen import SHARED
from meshnode.git.replica.replica_files import ReplicaFiles
from meshnode.ports import ReplicaState

_FILES: Final = ("pack/*.pack", "pack/*.idx", "??/*")


async def former_lenders(replicas: ReplicaFiles, key: ReplicaKey) -> list[str]:
    """Names of such directories whose objects a replica reads. The caller holds no lock."""
    shared = await on_disk(shared_objects, replicas.layout.repository(key))
    return [name for name, objects in shared.items() if not await _is_replica(replicas, key, objects.parent)]


async def _is_replica(replicas: ReplicaFiles, borrower: ReplicaKey, git_dir: Path) -> bool:
    if git_dir.parent.name != str(borrower.home):
        return False
    try:
        state = await replicas.load_state(ReplicaKey(borrower.home, parse_repository_id(git_dir.name)))
    except Corrupt:
        return False
    return state is not None and not state.is_deleted


async def leave_out_damaged(replicas: ReplicaFiles, state: ReplicaState, place: Path) -> list[str]:
    """Take their damaged files out of a frozen replica (`frozen.py`); which, in words."""
    found = []
    for lender in await former_lenders(replicas, state.key):
        for path in await on_disk(find_names, place / SHARED / lender, _FILES):
            if not await is_sound(path, state.object_format):
                await on_disk(_remove, path)
                found.append(f"objects/{path.parent.name}/{path.name} of {lender} is damaged")
    return found


def _remove(path: Path) -> None:
    """Also date a pack back, under its other name too: git asks the newest first, and sends what it finds there unchecked."""
    with suppress(FileNotFoundError):
        os.utime(path.with_suffix(".pack"), (1, 1))
    for one in (path.with_suffix(".pack"), path.with_suffix(".idx")) if path.suffix else (path,):
        durable.unlink(one, is_missing_fine=True)
