"""Checks the objects of a bundle before it is made. Git copies them as they lie, rotten or not, and seals that with a new checksum.

    a whole history, or a small repository --> do all packs and indexes have their checksums? --no--> git reads each object that is wanted
    a part of a large repository -------------------------------------------------------------------^

A clone's client finds such damage at once; whoever keeps a bundle finds it when it is needed.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt, InvalidRequest
from meshnode.core.round import ReplicaKey
from meshnode.git.disk.checksums import is_sound
from meshnode.git.disk.files import on_disk
from meshnode.git.disk.object_stores import find_packs
from meshnode.git.process.failure import has_met_damage
from meshnode.git.process.queries import FROM_OBJECTS_ALONE, VERIFY_OBJECTS, Queries

FEW_BYTES: Final = 4 << 20
"""Packs that are hashed in the time that a process of git takes."""
CHECK_MS: Final = 3_600_000


async def check_bundled(
    queries: Queries, key: ReplicaKey, wanted: bytes, object_format: str, *, is_part: bool, niceness: int
) -> None:
    """Raises Corrupt where an object is damaged that `wanted`, lines for `git rev-list`, lead to. `is_part`: they exclude some."""
    packs = await on_disk(find_packs, queries.path(key))
    is_cheap = not is_part or sum(found.st_size for found in packs.values()) <= FEW_BYTES
    if is_cheap and await _are_sound([*packs, *(pack.with_suffix(".idx") for pack in packs)], object_format):
        return
    try:
        async with queries.running(
            key,
            VERIFY_OBJECTS,
            what="read what is to be bundled",
            deadline_ms=CHECK_MS,
            stdin=wanted,
            config=FROM_OBJECTS_ALONE,
            niceness=niceness,
            is_failure=has_met_damage,
        ) as nothing:
            await anext(nothing, None)
    except InvalidRequest as failure:  # no caller's words are in it
        raise Corrupt("an object that is to be bundled is missing or damaged") from failure


async def _are_sound(files: list[Path], object_format: str) -> bool:
    for path in files:
        if not await is_sound(path, object_format):
            return False
    return True
