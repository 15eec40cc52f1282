"""One connection to the catalog's file: its tables, and each operation as one SQLite transaction. Blocking.

    state    revision (of the last change), trimmed (changes up to this revision are forgotten)
    entries  key -> value, the revision that wrote it, the lease it hangs on (0: none)
    leases   lease -> life, and when it ends on CLOCK_BOOTTIME, which all processes of a machine share
    changes  (revision, key): what watches read; the last 10,000 revisions

Rule: a change, its revision and its line in `changes` are one `BEGIN IMMEDIATE` transaction with synchronous=FULL.
A lease that is over is invisible to reads from that moment and removed by the next write, whoever writes it. A
lease that ends further ahead than its life comes from before a reboot: it is over too.

Python's sqlite3 lets go of the interpreter lock for each named value, row and column, and waits to have it back where another thread
computes. So values have numbers, and a statement gives all that it finds as one text.

Source: https://www.sqlite.org/wal.html
"""

from __future__ import annotations

import contextlib
import os
import sqlite3
import time
from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from operator import attrgetter
from pathlib import Path
from typing import Any, Final, Self, TypeVar

from meshnode.base.errors import CatalogUnavailable, NotFound
from meshnode.base.structs import struct
from meshnode.catalog.checks import KEYS_MAX
from meshnode.catalog.sqlite_batch import Batch, Transaction, keys_to_know
from meshnode.catalog.sqlite_checkpoints import Checkpoints
from meshnode.catalog.sqlite_schema import NO_SPACE, facts, open_connection
from meshnode.ports import Delete, Entry, Put

T = TypeVar("T")

CHANGES_MAX: Final = 10_000
"""Revisions a watch may be behind: a minute of a busy cluster; further behind it is told to read everything."""
TRIM_EVERY: Final = 256
"""Forgetting changes one by one would touch two more pages in every write."""
CHANGES_PAGE: Final = 1_000
LOCK_POLL_S: Final = 0.001
"""Time between two attempts to take the file's lock: about as long as another process holds it for one write."""

_KEYS_END: Final = "\U0010ffff" * 257
"""Sorts after every key: 257 times four bytes are more than a key may have."""
# In every statement ?1 is the time.
_IS_LIVE: Final = (
    "(lease = 0 OR lease IN (SELECT lease FROM leases WHERE ends_at_ms > ?1 AND ends_at_ms <= ?1 + ttl_ms))"
)
_ENTRIES: Final = "SELECT group_concat(hex(key) || ' ' || hex(value) || ' ' || revision) FROM"
_FIND: Final = f"SELECT key, value, revision FROM entries WHERE {_IS_LIVE} AND key "  # noqa: S608 - constants
_RANGE_FROM: Final = f"{_ENTRIES} ({_FIND} >= ?2 AND key < ?3 AND revision > ?4 ORDER BY key LIMIT ?5)"
_RANGE_AFTER: Final = _RANGE_FROM.replace(">= ?2", "> ?2")
_IS_AMONG_CHANGES: Final = "AND key IN (SELECT key FROM changes WHERE revision > ?4) AND revision > ?4"
"""No index goes by revisions: without this, what was written since one is found by reading all that is below the prefix."""
_IF_NOT_FORGOTTEN: Final = "SELECT CASE WHEN trimmed <= ?4 THEN coalesce(({}), '') END FROM state"

_ENDED: Final = "FROM leases WHERE ends_at_ms <= ?1 OR ends_at_ms > ?1 + ttl_ms"
_CHANGES: Final = (
    f"SELECT revision || ' ' || trimmed || ' ' || EXISTS (SELECT 1 {_ENDED}) || ' ' || coalesce(("  # noqa: S608 - constants
    "SELECT group_concat(revision || ':' || hex(key)) FROM"
    " (SELECT revision, key FROM changes WHERE revision > ?2 ORDER BY revision, key LIMIT ?3)), '') FROM state"
)
_REVISIONS: Final = (
    "SELECT revision || ' ' || coalesce(("
    "SELECT group_concat(hex(key) || ':' || revision) FROM entries WHERE key IN ({})), '') FROM state"
)
_PUT: Final = (
    "INSERT INTO entries(key, value, revision, lease) VALUES {} ON CONFLICT(key) DO UPDATE"
    " SET value = excluded.value, revision = excluded.revision, lease = excluded.lease"
)


def boottime_ms() -> int:
    """Milliseconds since this machine booted, time asleep included; the same for every process on it."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1_000_000


@struct(kw_only=True)
class Changes:
    """What happened after a revision, oldest first."""

    revision: int
    """Everything up to here is in `keys`."""
    keys: tuple[tuple[int, str], ...]
    """(revision, key), put or deleted."""
    is_whole: bool = True
    """Nothing came after `revision`."""
    is_gap: bool = False
    """Some of it is forgotten; anything may have changed."""
    has_ended_lease: bool = False
    """A lease is over whose keys are still to be removed."""


class CatalogFile:
    """A connection. To be used by one thread at a time."""

    def __init__(self, path: Path, connection: sqlite3.Connection, now_ms: Callable[[], int]) -> None:
        self._path = path
        self._place = str(path)
        self._connection = connection
        self._now_ms = now_ms
        self._lock_deadline_s = 0.0
        self.is_full = False
        """Whether the last write found no room."""
        self._checkpoints = Checkpoints(path, connection)
        status = path.stat()
        self._inode = (status.st_dev, status.st_ino)

    @classmethod
    def open(
        cls, path: Path, wait_ms: int, now_ms: Callable[[], int] = boottime_ms, *, is_known_sound: bool = False
    ) -> Self:
        """Open the file as `open_connection` does, with its errors. `now_ms` is what leases are measured by."""
        return cls(path, open_connection(path, wait_ms, is_known_sound=is_known_sound), now_ms)

    def close(self) -> None:
        """Close the connection; the last one of the machine folds the write-ahead log into the file."""
        self._connection.close()
        self._checkpoints.close()

    def wait_for_locks_until(self, deadline_s: float) -> None:
        """Give up waiting for other processes' locks at this moment of `time.monotonic()`."""
        self._lock_deadline_s = deadline_s

    def read(self, keys: Sequence[str]) -> list[Entry | None]:
        """The entries of `keys` in one snapshot."""
        text = self._ask(f"{_ENTRIES} ({_FIND} IN ({_marks('?', len(keys))}))", self._now_ms(), *keys)
        found = {entry.key: entry for entry in _parse_entries(text)}
        return [found.get(key) for key in keys]

    def range(self, prefix: str, after: str, limit: int, since: int = 0) -> list[Entry]:
        """A page of entries below `prefix` and after `after`, written after the revision `since`."""
        statement = _RANGE_AFTER if after >= prefix else _RANGE_FROM
        values = (self._now_ms(), max(after, prefix), _prefix_end(prefix), since, limit)
        text = None
        if since:
            among_changes = statement.replace("AND revision > ?4", _IS_AMONG_CHANGES)
            text = self._ask(_IF_NOT_FORGOTTEN.format(among_changes), *values)
        if text is None:
            text = self._ask(statement, *values)
        return sorted(_parse_entries(text), key=attrgetter("key"))

    def changes(self, after_revision: int) -> Changes:
        """What changed after a revision; at most 1,000 keys, then `revision` is the last one's."""
        *numbers, found = self._ask(_CHANGES, self._now_ms(), after_revision, CHANGES_PAGE).split(" ")
        revision, trimmed, has_ended = map(int, numbers)
        if not trimmed <= after_revision <= revision:
            return Changes(revision=revision, keys=(), is_gap=True, has_ended_lease=bool(has_ended))
        pairs = (change.split(":") for change in found.split(",") if change)
        rows = sorted((int(changed_at), bytes.fromhex(key).decode(errors="replace")) for changed_at, key in pairs)
        is_whole = len(rows) < CHANGES_PAGE
        if not is_whole:
            # One revision has at most 64 keys, so a page always holds a whole revision before the last.
            revision = rows[-1][0] - 1
            rows = [row for row in rows if row[0] <= revision]
        return Changes(revision=revision, keys=tuple(rows), is_whole=is_whole, has_ended_lease=bool(has_ended))

    def revision(self) -> int:
        """Revision of the last change."""
        return int(self._ask("SELECT revision FROM state"))

    def transact(self, transactions: Sequence[Transaction]) -> list[int | NotFound | None]:
        """Apply the writes of each whose compares hold, one after the other and with one sync for all.

        Of each: its revision; None where a compare does not hold; NotFound where it names a lease that has ended.
        """
        with self._writing():
            return self._transact(transactions)

    def _transact(self, transactions: Sequence[Transaction]) -> list[int | NotFound | None]:
        batch = self._begin_batch(keys_to_know(transactions))
        before = batch.revision
        outcomes = [
            (self._ended_lease_of(writes) or batch.apply(writes)) if batch.holds(compares) else None
            for compares, writes in transactions
        ]
        if batch.revision != before:
            self._write(batch, is_trimming=batch.revision // TRIM_EVERY != before // TRIM_EVERY)
        return outcomes

    def _ended_lease_of(self, writes: Sequence[Put | Delete]) -> NotFound | None:
        for lease in {write.lease for write in writes if isinstance(write, Put) and write.lease}:
            if not self._connection.execute("SELECT 1 FROM leases WHERE lease = ?", (lease,)).fetchone():
                return NotFound("the lease has ended", lease=lease)
        return None

    def open_lease(self, ttl_ms: int) -> int:
        """Start a lease."""
        with self._writing():
            cursor = self._connection.execute(
                "INSERT INTO leases(ttl_ms, ends_at_ms) VALUES (?, ?)", (ttl_ms, self._now_ms() + ttl_ms)
            )
            assert cursor.lastrowid is not None
            return cursor.lastrowid

    def keep_lease(self, lease: int) -> bool:
        """Prolong a lease; False where it is over."""
        with self._writing():
            cursor = self._connection.execute(
                "UPDATE leases SET ends_at_ms = ? + ttl_ms WHERE lease = ?", (self._now_ms(), lease)
            )
            return cursor.rowcount == 1

    def close_lease(self, lease: int) -> None:
        """End a lease and remove its keys."""
        with self._writing():
            self._end_leases([lease])

    def expire(self) -> None:
        """Remove the keys of leases that are over."""
        with self._writing():
            pass

    def _begin_batch(self, keys: Sequence[str]) -> Batch:
        revision, revisions = "", {}
        for some in _pieces(keys) or [()]:
            revision, _, found = self._value(_REVISIONS.format(_marks("?", len(some))), *some).partition(" ")
            pairs = (pair.split(":") for pair in found.split(",") if pair)
            revisions.update({bytes.fromhex(key).decode(): int(number) for key, number in pairs})
        return Batch(int(revision), revisions)

    def _write(self, batch: Batch, *, is_trimming: bool) -> None:
        puts = [(put.key, put.value, revision, put.lease) for put, revision in batch.puts.values()]
        self._for_rows(_PUT, "(?, ?, ?, ?)", puts)
        self._for_rows("DELETE FROM entries WHERE key IN ({})", "?", [(key,) for key in batch.deleted])
        self._for_rows("INSERT INTO changes VALUES {}", "(?, ?)", batch.changes)
        self._connection.execute("UPDATE state SET revision = ?", (batch.revision,))
        if is_trimming:
            trimmed = max(0, batch.revision - CHANGES_MAX)
            self._connection.execute("DELETE FROM changes WHERE revision <= ?", (trimmed,))
            self._connection.execute("UPDATE state SET trimmed = ?", (trimmed,))

    def _for_rows(self, statement: str, mark: str, rows: Sequence[tuple[object, ...]]) -> None:
        for some in _pieces(rows):
            self._connection.execute(statement.format(_marks(mark, len(some))), list(chain.from_iterable(some)))

    def _ended_leases(self) -> list[int]:
        return [
            lease for (lease,) in self._connection.execute(f"SELECT lease {_ENDED} ORDER BY lease", (self._now_ms(),))
        ]

    def _end_leases(self, leases: Sequence[int]) -> None:
        for lease in leases:
            rows = self._connection.execute("SELECT key FROM entries WHERE lease = ?", (lease,)).fetchall()
            self._transact([((), [Delete(key) for (key,) in some]) for some in _pieces(rows)])
            self._connection.execute("DELETE FROM leases WHERE lease = ?", (lease,))

    def _ask(self, statement: str, *values: object) -> Any:
        """`_value` outside of a transaction: the statement is a snapshot of its own."""
        with facts(self._path):
            self._check_place()
            return self._retrying(lambda: self._value(statement, *values))

    def _value(self, statement: str, *values: object) -> Any:
        """What a statement finds that has one row of one column."""
        ((value,),) = self._connection.execute(statement, values).fetchall()
        return value

    @contextlib.contextmanager
    def _writing(self) -> Iterator[None]:
        """A write transaction that begins by removing what leases that are over leave behind."""
        with self._minding_room(), facts(self._path), self._checkpoints.kept_away(self._lock_deadline_s):
            self._check_place()
            self._retrying(lambda: self._connection.execute("BEGIN IMMEDIATE"))
            try:
                self._end_leases(self._ended_leases())
                yield
                with facts(self._path, is_committing=True):
                    self._connection.execute("COMMIT")
            finally:
                if self._connection.in_transaction:
                    self._connection.execute("ROLLBACK")
        self._checkpoints.note_write()

    @contextlib.contextmanager
    def _minding_room(self) -> Iterator[None]:
        changes = self._connection.total_changes
        try:
            yield
        except CatalogUnavailable as error:
            self.is_full |= error.message == NO_SPACE
            raise
        self.is_full &= self._connection.total_changes == changes  # what changes nothing needs no room

    def _retrying(self, work: Callable[[], T]) -> T:
        """Do what needs a lock, waiting for it in short, even steps.

        SQLite's own waiting backs off to 100 ms a step: three writing processes then wait up to 335 ms for a lock
        that each holds for less than one (measured).
        """
        while True:
            try:
                return work()
            except sqlite3.OperationalError as error:
                if self._connection.in_transaction:
                    self._connection.execute("ROLLBACK")
                is_busy = error.sqlite_errorcode & 0xFF == sqlite3.SQLITE_BUSY
                if not is_busy or time.monotonic() >= self._lock_deadline_s:
                    raise
                time.sleep(LOCK_POLL_S)

    def _check_place(self) -> None:
        """Check that the path still leads to the open file: others would open another one, and both would answer."""
        try:
            status = os.stat(self._place)  # noqa: PTH116 - once for each read; a path's methods take twice as long
        except FileNotFoundError as error:
            raise CatalogUnavailable("the catalog's file is gone", path=str(self._path)) from error
        except OSError as error:
            facts = {"path": str(self._path), "detail": error.strerror}
            raise CatalogUnavailable("the catalog's file cannot be used", **facts) from error
        if (status.st_dev, status.st_ino) != self._inode:
            raise CatalogUnavailable("the catalog's file was replaced; restart this node", path=str(self._path))


def _pieces(items: Sequence[T]) -> list[Sequence[T]]:
    """As many as one revision has keys: so there are few different statements, and none has more values than SQLite takes."""
    return [items[start : start + KEYS_MAX] for start in range(0, len(items), KEYS_MAX)]


def _marks(mark: str, count: int) -> str:
    return ", ".join([mark] * count)


def _parse_entries(text: str | None) -> list[Entry]:
    """The entries in an answer to `_ENTRIES`, which promises no order."""
    rows = (row.split(" ") for row in text.split(",")) if text else ()
    return [
        Entry(bytes.fromhex(key).decode(errors="replace"), bytes.fromhex(value), int(revision))
        for key, value, revision in rows
    ]


def _prefix_end(prefix: str) -> str:
    """A string after every key that starts with `prefix`, and before every other key that sorts after those."""
    stem = prefix.rstrip("\U0010ffff")
    if not stem:
        return _KEYS_END
    last = ord(stem[-1]) + 1
    return stem[:-1] + chr(0xE000 if 0xD800 <= last <= 0xDFFF else last)
