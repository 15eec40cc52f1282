"""Keeps the last room of a node's disk for what the node has promised, and for making room.

    |   used   |   free: objects and new references   |   owed to the redo log   |   reserve   |

A vote promises that a round can be applied, which takes room again. Nodes with equal disks run out together: without a reserve
no replica could apply what is published, so none would be read, and nothing could be deleted.

Rule: what makes replicas grow asks first, and is refused only after a fresh look. Applies, deletions and upkeep do not ask.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from meshnode.core.round import Round, WriteKind
from meshnode.git.disk.files import disk_full
from meshnode.git.disk.threads import in_thread

PARTS: Final = 10
"""The reserve is at most this part of a file system, of its bytes and of its inodes."""
RESERVED_FILES: Final = 10_000
FILES_MIN: Final = 100
"""A file system that can make fewer files has no room, even with no reserve."""
ROUND_BYTES: Final = 32 << 10
"""What a round takes besides its objects: a few files, and the rest of their blocks."""
LOOK_BYTES: Final = 4 << 20
"""How much may be taken between two looks; others write to the disk too."""


def adds_references(round_: Round) -> bool:
    """Whether a round makes a repository or a reference."""
    return round_.kind is WriteKind.CREATE or any(edit.old is None for edit in round_.edits)


class DiskReserve:
    """The room of the file system that a data directory lies on."""

    def __init__(self, path: Path, owed: Callable[[], tuple[int, int]]) -> None:
        """`owed` tells how many bytes and files are yet to be written for rounds that were voted for."""
        self._path = path
        self._owed = owed
        self.wanted_bytes: Callable[[], int] = lambda: 0
        """How large the reserve is to be; 0: there is none, and nothing is refused here."""
        self.free_bytes: int | None = None
        """As of the last look; None where there was none, or the file system tells no sizes."""
        self._credit_bytes = 0
        self._looking = asyncio.Lock()

    def look(self) -> tuple[int, int]:
        """Return the size of the file system, and what is free of it for replicas, in bytes. Blocking. Raises OSError."""
        found, wanted = os.statvfs(self._path), self.wanted_bytes()
        total, free, files_min = found.f_blocks * found.f_frsize, found.f_bavail * found.f_frsize, FILES_MIN
        if wanted:
            owed_bytes, owed_files = self._owed()
            free = max(0, free - min(wanted, total // PARTS) - owed_bytes)
            files_min = max(FILES_MIN, min(RESERVED_FILES, found.f_files // PARTS)) + owed_files
        if found.f_files > 0 and 0 <= found.f_favail < files_min:  # some count none, or say -1
            free = 0
        self.free_bytes = free if total else None
        self._credit_bytes = min(free, LOOK_BYTES) if total else LOOK_BYTES
        return total, free

    async def take(self, size_bytes: int) -> None:
        """Count bytes that are about to be written. Raises Overloaded where they would reach into the reserve."""
        if size_bytes > self._credit_bytes and self.wanted_bytes():
            async with self._looking:
                if size_bytes > self._credit_bytes and not await in_thread(lambda: self._has_room(size_bytes)):
                    raise disk_full(setting="limits.disk_reserve_bytes")
        self._credit_bytes -= size_bytes

    def _has_room(self, size_bytes: int) -> bool:
        with suppress(OSError):  # the write will tell what is wrong
            total, free = self.look()
            return not total or size_bytes <= free
        return True
