"""A file that is sliced as bytes are, and read as that is done: a bad sector is an error, where a map would end the node."""

from __future__ import annotations

import os
from typing import Final, Protocol, Self, overload

from meshnode.git.disk.files import read_at

BLOCK_BYTES: Final = 16 << 10
"""Read at once: the entries of a small push, or the whole index of 500 objects."""


class Sliceable(Protocol):
    """Bytes, wherever they are. Places count from the beginning."""

    def __len__(self) -> int: ...
    @overload
    def __getitem__(self, place: int, /) -> int: ...
    @overload
    def __getitem__(self, place: slice, /) -> bytes: ...


class FileBytes:
    """`Sliceable` of a file that never changes, open inside a `with`. Waits for the disk, and raises OSError."""

    def __init__(self, path: str) -> None:
        self._descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        self._size: int | None = None
        self._start = 0
        self._block = b""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_ending: object) -> None:
        os.close(self._descriptor)

    def whole(self) -> bytes | None:
        """All of a file that is shorter than a block, else None."""
        first = self[:BLOCK_BYTES]
        return first if len(first) < BLOCK_BYTES else None

    def __len__(self) -> int:
        if self._size is None:
            self._size = os.fstat(self._descriptor).st_size
        return self._size

    @overload
    def __getitem__(self, place: int, /) -> int: ...
    @overload
    def __getitem__(self, place: slice, /) -> bytes: ...
    def __getitem__(self, place: int | slice, /) -> int | bytes:
        if isinstance(place, int):
            return self[place : place + 1][0]
        start, end = place.start or 0, len(self) if place.stop is None else place.stop
        if start < self._start or end > self._start + len(self._block):
            block = os.pread(self._descriptor, max(BLOCK_BYTES, end - start), start)
            if len(block) < end - start and start + len(block) < len(self):
                block = read_at(self._descriptor, end - start, start)
            self._block, self._start = block, start
        return self._block[start - self._start : end - self._start]
