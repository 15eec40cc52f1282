"""Folds the write-ahead log into the catalog's file, never while anybody commits.

    every write: shared lock ... COMMIT ... unlock        each 256th of a process: exclusive lock, checkpoint, unlock

SQLite before 3.51.3 can lose a transaction where a checkpoint runs beside the commit that begins the log anew ("WAL-reset
bug"). Distributions have such versions for years to come, and our processes share one file. So no connection checkpoints by
itself; the last one to close does, alone.

Source: https://www.sqlite.org/wal.html, flock(2)
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import sqlite3
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from meshnode.base.errors import CatalogUnavailable

EVERY: Final = 256
"""Writes of a process, of some six pages each: as often as SQLite would by itself."""
LOCK_WAIT_S: Final = 0.1
"""How long a checkpoint waits for the writers; then the next write tries again."""
_POLL_S: Final = 0.001


class Checkpoints:
    """One connection's part in it."""

    def __init__(self, path: Path, connection: sqlite3.Connection) -> None:
        """Raises CatalogUnavailable, and closes the connection then."""
        self._path = path
        self._connection = connection
        connection.execute("PRAGMA wal_autocheckpoint = 0")
        try:
            place = path.with_name(path.name + "-checkpoint")
            self._lock = os.fdopen(os.open(place, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600), "rb")
        except OSError as error:
            connection.close()
            raise CatalogUnavailable(
                "the catalog's file cannot be opened for writing", path=str(path), detail=error.strerror or ""
            ) from error
        self._writes = 0

    def close(self) -> None:
        """Let the lock go. Idempotent."""
        self._lock.close()

    @contextlib.contextmanager
    def kept_away(self, deadline_s: float) -> Iterator[None]:
        """Let nobody checkpoint inside. `deadline_s` of `time.monotonic()`. Raises CatalogUnavailable: one takes longer."""
        if not self._take(fcntl.LOCK_SH, deadline_s):
            raise CatalogUnavailable("the catalog's file is locked by another process", path=str(self._path))
        try:
            yield
        finally:
            fcntl.flock(self._lock, fcntl.LOCK_UN)

    def note_write(self) -> None:
        """Count a write that is committed; checkpoint where it is time."""
        self._writes += 1
        if self._writes < EVERY or not self._take(fcntl.LOCK_EX, time.monotonic() + LOCK_WAIT_S):
            return
        try:
            self._connection.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchone()
            self._writes = 0
        except sqlite3.Error:  # the write is done all the same; the next one tries again, and tells of the disk
            return
        finally:
            fcntl.flock(self._lock, fcntl.LOCK_UN)

    def _take(self, kind: int, deadline_s: float) -> bool:
        while True:
            try:
                fcntl.flock(self._lock, kind | fcntl.LOCK_NB)
            except BlockingIOError:
                if time.monotonic() >= deadline_s:
                    return False
                time.sleep(_POLL_S)
            else:
                return True
