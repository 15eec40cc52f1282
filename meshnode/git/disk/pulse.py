"""Finds out whether the disk of the data directory takes writes: one block of a file without a name is overwritten and synced.

Nothing of it is ever read or left behind, so it does not go by `durable.py`. It has a thread to itself: the others may all be at long work.
"""

from __future__ import annotations

import asyncio
import errno
import os
import tempfile
from collections.abc import Callable
from contextlib import suppress
from typing import IO, Final

from meshnode.git.disk.layout import Layout
from meshnode.git.disk.threads import Threads

_BLOCK: Final = bytes(4096)
BROKEN: Final = frozenset({errno.EIO, errno.EROFS, errno.ESTALE})
"""What says that the disk takes no write of anybody. A lack of room or of descriptors does not."""


class Pulse:
    """One beat at a time."""

    def __init__(self, layout: Layout, failure: Callable[[], OSError | None] = lambda: None) -> None:
        """`failure` tells of other files that the disk did not take, until they were written anew."""
        self._failure = failure
        self._layout = layout
        self._threads = Threads("pulse")
        self._file: IO[bytes] | None = None

    def beat(self) -> asyncio.Future[str]:
        """Ends when the disk has answered: with "", or with why it takes no writes."""
        return self._threads.begin(self._write)

    def _write(self) -> str:
        try:
            self._layout.check_place()
            if self._file is None:
                self._file = tempfile.TemporaryFile(buffering=0, dir=self._layout.data)  # noqa: SIM115 - for all beats
            os.pwrite(self._file.fileno(), _BLOCK, 0)
            os.fdatasync(self._file.fileno())
        except OSError as error:
            self._close()  # a file system that is mended may want nothing of its old files
            if error.errno in BROKEN:
                return error.strerror or os.strerror(error.errno)
        failure = self._failure()
        return "" if failure is None else f"files could not be synced: {failure.strerror}"

    def _close(self) -> None:
        file, self._file = self._file, None
        if file is not None:
            with suppress(OSError):
                file.close()

    def __del__(self) -> None:
        self._close()  # no sooner: a beat that hangs still has the descriptor
