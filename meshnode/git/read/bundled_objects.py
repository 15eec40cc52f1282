"""Checks the objects of a bundle before it is made. Git copies them as they lie, rotten or not, and seals that with a new checksum.

    a whole history, or a small repository --> do all packs and indexes have their checksums? --no--> git reads each object that is wanted
    a part of a large repository -------------------------------------------------------------------^

A clone's client finds such damage at once; whoever keeps a bundle finds it when it is needed.
"""

from __future__ import annotations

from contextlib import nullcontext
from typing import Final

from meshnode.base.errors import Corrupt, InvalidRequest
from meshnode.base.turns import Turns
from meshnode.core.round import ReplicaKey
from meshnode.git.disk.checksums import is_sound
from meshnode.git.disk.files import on_disk
from meshnode.git.disk.object_stores import find_packs
from meshnode.git.process.failure import has_met_damage
from meshnode.git.process.queries import FROM_OBJECTS_ALONE, VERIFY_OBJECTS, Queries
from meshnode.telemetry.access import notes_here

FEW_BYTES: Final = 4 << 20
"""Packs that are hashed in the time that a process of git takes."""
LARGE_AT_ONCE: Final = 2
"""Larger repositories that are hashed at once: it is done by the threads that votes need for the disk."""
CHECK_MS: Final = 3_600_000


class BundledObjects:
    """The checks of one node. Those that wait are calls, which are bounded and have deadlines; their callers take turns."""

    def __init__(self, queries: Queries) -> None:
        self._queries = queries
        self.large_places: Final = Turns(at_once=LARGE_AT_ONCE, turn_ms=None)

    async def check(self, key: ReplicaKey, wanted: bytes, object_format: str, *, is_part: bool, niceness: int) -> None:
        """Raises Corrupt where an object is damaged that `wanted`, lines for `git rev-list`, lead to. `is_part`: they exclude some."""
        packs = await on_disk(find_packs, self._queries.path(key))
        is_small = sum(found.st_size for found in packs.values()) <= FEW_BYTES
        if is_small or not is_part:
            async with nullcontext() if is_small else self.large_places.take(None, notes_here().actor):
                if await self._has_sound_packs(key, object_format):
                    return
        try:
            async with self._queries.running(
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

    async def _has_sound_packs(self, key: ReplicaKey, object_format: str) -> bool:
        for pack in await on_disk(find_packs, self._queries.path(key)):
            if not (await is_sound(pack, object_format) and await is_sound(pack.with_suffix(".idx"), object_format)):
                return False
        return True
