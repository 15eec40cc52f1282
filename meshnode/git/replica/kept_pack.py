"""A pack as it came, read from the file that git has made of it. The file is held open, so it outlasts its name."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.git.disk.files import on_disk

CHUNK_BYTES: Final = 512 << 10


class KeptFile:
    """Implements `ports.KeptPack`. Without a file it is a pack of no objects."""

    def __init__(self, header: bytes, checksum: bytes) -> None:
        """Both as they came: git changes them where it completes a thin pack."""
        self._header = header
        self._checksum = checksum
        self._descriptor = -1
        self._body_end = 0

    async def open(self, path: Path, body_end: int) -> None:
        """Hold the file, which is as it came from its header up to `body_end`."""

        def hold() -> None:
            self._descriptor, self._body_end = os.open(path, os.O_RDONLY | os.O_CLOEXEC), body_end

        try:
            await on_disk(hold)
        except BaseException:
            await self.close()
            raise

    async def read(self) -> AsyncIterator[bytes]:
        """The bytes that came. Raises Corrupt where the file has lost some."""
        yield self._header
        for start in range(len(self._header), self._body_end, CHUNK_BYTES):
            length = min(CHUNK_BYTES, self._body_end - start)
            chunk = await on_disk(os.pread, self._descriptor, length, start)
            if len(chunk) != length:
                raise Corrupt("a pack in a quarantine is shorter than it was")
            yield chunk
        yield self._checksum

    async def close(self) -> None:
        """Close the file, which takes long where that frees its room. Idempotent."""
        descriptor, self._descriptor = self._descriptor, -1
        if descriptor >= 0:
            await on_disk(os.close, descriptor)
