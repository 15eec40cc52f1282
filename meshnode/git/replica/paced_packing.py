"""Keeps `git pack-objects` from writing faster than the disk does: it copies gigabytes into memory, and syncs them in one go at its end.

    git writes for a moment --> it is stopped --> what it wrote is handed over (`git/disk/pacing.py`) --> it goes on

A git that is stopped when its node is killed stays so, until the next start ends it (`git/process/orphans.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from meshnode.git.disk.pacing import PIECE_BYTES, hand_over, in_bulk
from meshnode.git.process.running import GitProcess
from meshnode.presence import paths_in

WRITING_S: Final = 0.01
"""Git writes some MiB in this time."""
SEARCHING_S: Final = 0.05
"""Between two looks while it has written nothing yet, which may be for minutes."""
PIECES_AT_ONCE: Final = 16
"""Nothing breaks them off; but a busy loop takes longer to come round than a quick disk for a piece."""


async def keep_pace(directory: Path, do_others_write: Callable[[], bool], process: GitProcess) -> None:
    """Return when a process has ended that makes one pack in a directory of its own. Raises what the disk does."""
    handed = 0
    while process.returncode is None:
        await asyncio.sleep(WRITING_S if handed else SEARCHING_S)
        path, size = await in_bulk(partial(_find_pack, directory))
        if size - handed >= PIECE_BYTES:
            with process.stopped():
                while ends := range(handed + PIECE_BYTES, size + 1, PIECE_BYTES)[:PIECES_AT_ONCE]:
                    await in_bulk(partial(_hand_over, path, ends, do_others_write))
                    handed = ends[-1]


def _find_pack(directory: Path) -> tuple[Path, int]:
    """The file that git writes, and its size; 0 before and after."""
    for path in paths_in(directory, "tmp_pack_*"):
        with suppress(FileNotFoundError):
            return path, path.stat().st_size
    return directory, 0


def _hand_over(path: Path, ends: Sequence[int], do_others_write: Callable[[], bool]) -> None:
    with suppress(FileNotFoundError):
        for end in ends:
            hand_over(path, end, do_others_write)
