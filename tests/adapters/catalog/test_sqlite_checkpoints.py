"""The catalog's log is folded into its file now and then, and never while anybody commits."""

from __future__ import annotations

import fcntl
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from meshnode.base.errors import CatalogUnavailable
from meshnode.catalog.sqlite_checkpoints import EVERY
from meshnode.catalog.sqlite_file import CatalogFile
from meshnode.ports import Put

Open = Callable[[], CatalogFile]


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "catalog.db"


@pytest.fixture
def open_file(path: Path) -> Iterator[Open]:
    """Opens one more connection, as another process would."""
    opened: list[CatalogFile] = []

    def open_one() -> CatalogFile:
        opened.append(CatalogFile.open(path, 1_000))
        opened[-1].wait_for_locks_until(time.monotonic() + 60)
        return opened[-1]

    yield open_one
    for one in opened:
        one.close()


def log_bytes(path: Path) -> int:
    return path.with_name(path.name + "-wal").stat().st_size


def write(file: CatalogFile, times: int) -> None:
    for number in range(times):
        file.transact([([], [Put("key", b"%d" % number)])])


def test_the_log_does_not_grow_for_ever_whoever_writes(path: Path, open_file: Open) -> None:
    one, other = open_file(), open_file()
    write(one, EVERY)
    first = log_bytes(path)
    lease = other.open_lease(60_000)
    for _ in range(4 * EVERY):
        other.keep_lease(lease)  # changes no revision
        write(one, 1)
    assert log_bytes(path) < 4 * first


def test_no_checkpoint_runs_beside_a_commit(path: Path, open_file: Open) -> None:
    writer, other = open_file(), open_file()
    write(writer, EVERY - 1)
    before = path.stat().st_size, path.read_bytes()
    with other._checkpoints.kept_away(time.monotonic() + 1):  # as inside its own commit
        write(writer, 1)
        assert (path.stat().st_size, path.read_bytes()) == before
    write(writer, 1)
    assert path.read_bytes() != before[1], "the next write makes up for it"


def test_a_write_waits_for_a_checkpoint_until_its_time_is_over(path: Path, open_file: Open) -> None:
    writer = open_file()
    with path.with_name(path.name + "-checkpoint").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        writer.wait_for_locks_until(time.monotonic())
        with pytest.raises(CatalogUnavailable, match="locked"):
            write(writer, 1)
        assert writer.read(["key"]) == [None], "reads go on"
    write(writer, 1)
