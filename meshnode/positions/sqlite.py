"""The embedded position store: a file that all nodes of one machine share.

    get    --> the loop, in pages that the machine has in memory; where it advances an entry, or another process is in the way, the thread
    others --> one thread, where writes queue before they queue at the file

Nothing is synced: an epoch is known with the machine's boot it was begun in, so a file that lost its end with the power is one
that knows no epoch.
"""

from __future__ import annotations

import asyncio
import sqlite3
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Final, TypeVar

from meshnode.core.positions import Seen, entry_advanced
from meshnode.ports.positions import ENTRY_MS, PositionsUnavailable

LOCK_S: Final = 0.2
"""How long a write waits for other processes; one holds the file for some 50 microseconds."""
QUEUE_MAX: Final = 1_000
SWEEP_EVERY: Final = 1_000
"""Writes from one removal of what has expired to the next."""

_BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")
_TABLES: Final = (
    "CREATE TABLE IF NOT EXISTS epochs(epoch TEXT PRIMARY KEY, boot TEXT NOT NULL) WITHOUT ROWID",
    """CREATE TABLE IF NOT EXISTS entries(
        epoch TEXT NOT NULL, key TEXT NOT NULL, value BLOB NOT NULL, ends_at_ms INTEGER NOT NULL, PRIMARY KEY (epoch, key)
    ) WITHOUT ROWID""",
)
_UPDATE: Final = "UPDATE entries SET value = ? WHERE epoch = ? AND key = ?"
_FIND: Final = (
    "SELECT (SELECT value FROM entries WHERE epoch = epochs.epoch AND key = :key AND ends_at_ms > :now)"
    " FROM epochs WHERE epoch = :epoch AND boot = :boot"
)
_SWAP: Final = (
    "UPDATE entries SET value = ? WHERE epoch = ? AND key = ? AND value = ? AND ends_at_ms > ?"
    " AND (SELECT boot FROM epochs WHERE epoch = entries.epoch) = ?"
)
"""The usual change. In a transaction of several statements, other processes would wait while this thread waits for the interpreter."""

T = TypeVar("T")


class SqlitePositions:
    """Port `PositionStore` on an SQLite file."""

    def __init__(self, path: Path) -> None:
        """Nothing is opened before it is used."""
        self._path = path
        self._executor = ThreadPoolExecutor(1, thread_name_prefix="positions")
        self._waiting = 0
        self._writer: sqlite3.Connection | None = None
        self._reader: sqlite3.Connection | None = None
        self._boot = ""
        self._writes = 0

    async def check(self) -> None:
        """Open the file, making it where it does not exist."""
        await self._run(lambda: None)

    async def begin(self, epoch: str) -> None:
        """Make an epoch known, and forget the others. See `ports.positions`."""
        await self._run(lambda: self._begin(epoch))

    async def get(self, epoch: str, keys: Sequence[str], reached: Seen | None = None) -> list[bytes | None]:
        """Entries. See `ports.positions`."""
        if self._reader is not None:
            with suppress(sqlite3.Error):  # locked for a moment; or the thread finds the same, and says it
                found = [self._find(self._reader, epoch, key) for key in keys]
                if entry_advanced(found[-1], reached) == found[-1]:
                    return found
        return await self._run(lambda: self._advance(epoch, keys, reached))

    async def swap(self, epoch: str, key: str, before: bytes | None, after: bytes | None) -> bytes | None:
        """Change an entry. See `ports.positions`."""
        return await self._run(lambda: self._swap(epoch, key, before, after))

    async def close(self) -> None:
        """Take back what waits, and close the file."""
        self._executor.shutdown(wait=False, cancel_futures=True)
        await asyncio.to_thread(self._executor.shutdown, wait=True)
        for connection in (self._reader, self._writer):
            if connection is not None:
                connection.close()
        self._reader = self._writer = None

    async def _run(self, job: Callable[[], T]) -> T:
        if self._waiting >= QUEUE_MAX:
            raise PositionsUnavailable("too many requests wait for the file of positions")
        self._waiting += 1
        try:
            return await asyncio.wrap_future(self._executor.submit(self._work, job))
        except RuntimeError as error:
            raise PositionsUnavailable("the store is closed") from error
        finally:
            self._waiting -= 1

    def _work(self, job: Callable[[], T]) -> T:
        try:
            self._opened()
            return job()
        except (sqlite3.Error, OSError) as error:
            raise PositionsUnavailable(f"the file of positions cannot be used: {error}") from error

    def _opened(self) -> sqlite3.Connection:
        """The writer's connection."""
        if self._writer is None:
            self._boot = _BOOT_ID.read_text(encoding="ascii").strip()
            writer = _connect(self._path, LOCK_S)
            try:
                writer.execute("PRAGMA journal_mode=WAL")
                for statement in _TABLES:
                    writer.execute(statement)
                self._reader = _connect(self._path, 0)
            except sqlite3.Error:
                writer.close()
                raise
            self._writer = writer
        return self._writer

    def _find(self, connection: sqlite3.Connection, epoch: str, key: str) -> bytes | None:
        wanted = {"epoch": epoch, "key": key, "boot": self._boot, "now": _now_ms()}
        found = connection.execute(_FIND, wanted).fetchone()
        if found is None:
            raise PositionsUnavailable("the store does not know the epoch")
        value: bytes | None = found[0]
        return value

    def _begin(self, epoch: str) -> None:
        with _Transaction(self._opened()) as file:
            file.execute("DELETE FROM entries")
            file.execute("DELETE FROM epochs")
            file.execute("INSERT INTO epochs VALUES (?, ?)", (epoch, self._boot))

    def _advance(self, epoch: str, keys: Sequence[str], reached: Seen | None) -> list[bytes | None]:
        with _Transaction(self._opened()) as file:
            found = [self._find(file, epoch, key) for key in keys]
            if (after := entry_advanced(found[-1], reached)) != found[-1]:
                file.execute(_UPDATE, (after, epoch, keys[-1]))
            return found

    def _swap(self, epoch: str, key: str, before: bytes | None, after: bytes | None) -> bytes | None:
        if (
            before
            and after
            and self._opened().execute(_SWAP, (after, epoch, key, before, _now_ms(), self._boot)).rowcount
        ):
            return after
        with _Transaction(self._opened()) as file:
            found = self._find(file, epoch, key)
            if found != before:
                return found
            if after is None:
                file.execute("DELETE FROM entries WHERE epoch = ? AND key = ?", (epoch, key))
            elif before is None:
                file.execute("REPLACE INTO entries VALUES (?, ?, ?, ?)", (epoch, key, after, _now_ms() + ENTRY_MS))
            else:
                file.execute(_UPDATE, (after, epoch, key))
            self._writes += 1
            if self._writes % SWEEP_EVERY == 0:
                file.execute("DELETE FROM entries WHERE ends_at_ms <= ?", (_now_ms(),))
            return after


class _Transaction:
    """One transaction that writes; what raises inside takes it back."""

    def __init__(self, file: sqlite3.Connection) -> None:
        self._file = file

    def __enter__(self) -> sqlite3.Connection:
        self._file.execute("BEGIN IMMEDIATE")
        return self._file

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._file.execute("COMMIT" if kind is None else "ROLLBACK")


def _connect(path: Path, wait_s: float) -> sqlite3.Connection:
    connection = sqlite3.connect(path, timeout=wait_s, isolation_level=None, check_same_thread=False)
    connection.execute("PRAGMA synchronous=OFF")
    return connection


def _now_ms() -> int:
    """Milliseconds since this machine booted; the same for every process on it."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1_000_000
