"""Whether a file of git's is as it was written, by its own checksum.

Source: gitformat-pack(5), gitformat-commit-graph(5): each file ends with the hash of what is before; RFC 1950 for loose objects.
"""

from __future__ import annotations

import errno
import hashlib
import os
import zlib
from collections.abc import Generator, Iterator
from contextlib import closing
from io import BufferedReader
from pathlib import Path
from typing import Final

from meshnode.git.disk.files import on_disk

_CHUNK_BYTES: Final = 1 << 20
"""What one step on the disk reads: a pack of gigabytes holds no thread, and its check can be given up."""


async def is_sound(path: Path, object_format: str) -> bool:
    """Whether a file can be read and has its checksum; True too where upkeep has removed it."""
    with closing(_read(path, object_format)) as steps:
        while (verdict := await on_disk(steps.__next__)) is None:
            pass
    return verdict


def _read(path: Path, object_format: str) -> Generator[bool | None, None, None]:
    """None after each chunk, then the verdict."""
    try:
        with path.open("rb") as file:
            is_loose = len(path.parent.name) == 2
            yield from _inflate(file) if is_loose else _hash(file, object_format)
    except FileNotFoundError:
        yield True
    except zlib.error:
        yield False
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        yield False


def _hash(file: BufferedReader, object_format: str) -> Iterator[bool | None]:
    digest = hashlib.new(object_format, usedforsecurity=False)
    left = os.fstat(file.fileno()).st_size - digest.digest_size
    while left > 0 and (chunk := file.read(min(left, _CHUNK_BYTES))):
        digest.update(chunk)
        left -= len(chunk)
        yield None
    yield file.read() == digest.digest()


def _inflate(file: BufferedReader) -> Iterator[bool | None]:
    reader = zlib.decompressobj()
    while not reader.eof and (chunk := reader.unconsumed_tail or file.read(_CHUNK_BYTES)):
        reader.decompress(chunk, _CHUNK_BYTES)
        yield None
    yield reader.eof
