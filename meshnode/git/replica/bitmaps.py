"""Removes a bitmap of reachable objects that a disk has damaged: git does not check one that it uses, and would send clones what it says.

Source: gitformat-bitmap(5); the file ends with the hash of what is before.
"""

from __future__ import annotations

import errno
import hashlib
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from meshnode.git.disk import durable
from meshnode.git.disk.names import find_names

_CHUNK_BYTES: Final = 1 << 20


def remove_damaged_bitmaps(git_dir: Path, object_format: str) -> list[str]:
    """Remove those that do not have their checksum, or cannot be read; their names. Clones do without until the next one is written."""
    removed = []
    for path in find_names(git_dir / "objects/pack", ["pack-*.bitmap"]):
        with suppress(FileNotFoundError):  # it has gone with its pack
            if not _is_sound(path, object_format):
                durable.unlink(path)
                removed.append(path.name)
    return removed


def _is_sound(path: Path, object_format: str) -> bool:
    digest = hashlib.new(object_format, usedforsecurity=False)
    try:
        with path.open("rb") as file:
            left = os.fstat(file.fileno()).st_size - digest.digest_size
            while left > 0 and (chunk := file.read(min(left, _CHUNK_BYTES))):
                digest.update(chunk)
                left -= len(chunk)
            return file.read() == digest.digest()
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        return False  # else the replica would be set aside for a file that it can do without
