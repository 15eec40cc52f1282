"""Has a process of this program prepare packs that git is to combine (`git/versions/`). Git does without wherever that fails."""

from __future__ import annotations

import logging
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from meshnode.base.errors import DeadlineExceeded
from meshnode.core.upkeep import PackFacts, size_of
from meshnode.git.process.priority import standing_back
from meshnode.git.process.python_module import start_module
from meshnode.git.process.running import GitProcess

log = logging.getLogger("meshnode.git")

MODULE: Final = "meshnode.git.versions.main"
BYTES_MIN: Final = 4 << 20
"""With less in packs of long objects, git is done before the process has saved what it costs."""
BYTES_MAX: Final = 1 << 30
OBJECTS_MAX: Final = 200_000
MEMORY_BYTES_MAX: Final = 512 << 20
"""So many objects take less than half of it. Objects that were made to take more end the process."""
DEADLINE_MS: Final = 600_000
_MEMORY: Final = {"MALLOC_MMAP_THRESHOLD_": str(32 << 20), "MALLOC_TRIM_THRESHOLD_": str(64 << 20)}
"""Else glibc gets fresh pages from the system for each version of a file, which is a quarter of the work."""


def is_worth_preparing(packs: Sequence[PackFacts]) -> bool:
    """Whether these packs have enough long objects for it, and are not too much."""
    long = [pack for pack in packs if pack.has_long_objects]
    is_within = size_of(packs) <= BYTES_MAX and sum(pack.objects for pack in packs) <= OBJECTS_MAX
    return is_within and size_of(long) >= BYTES_MIN


async def prepare_packs(directory: Path, names: Sequence[str], object_format: str, niceness: int) -> bytes:
    """What `git pack-objects` is to be told of some packs in a directory of second names; nothing where it failed.

    The directory has all of their objects afterwards either way, but not under these names.
    """
    try:
        given = map(str, (directory, object_format, os.getpid(), MEMORY_BYTES_MAX))
        started = start_module(MODULE, *given, environment=_MEMORY)
        async with GitProcess(started, name="versions", deadline_ms=DEADLINE_MS, on_exit=lambda: None) as process:
            process.feed("\n".join(names).encode())
            chunks = []
            with standing_back(process, niceness):
                while chunk := await process.read():
                    chunks.append(chunk)
            if await process.wait_for_exit() == 0:
                return b"".join(chunks)
            cause = f"exit {process.returncode}: {process.stderr_tail.strip()[-300:]}"
    except (OSError, DeadlineExceeded) as error:
        cause = str(error)
    log.warning("packs_not_prepared", extra={"cause": cause})
    return b""
