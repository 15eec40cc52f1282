"""Makes the files durable that the redo log names: a few one by one, many by one sync of their file system, or else in several threads.

A slow disk has them from the threads too: a sync of the file system fills its queue at once, and every vote would wait behind all of that.

Rule: the system tells only once of bytes that a disk did not take, so after such an error no sync is believed until all files were written anew.
Source: fsync(2), syncfs(2), proc_pid_mountinfo(5).
"""

from __future__ import annotations

import os
import re
import threading
import time
import weakref
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import chain
from pathlib import Path
from typing import Final

from meshnode.core.round import ReplicaKey
from meshnode.git.disk import durable
from meshnode.git.disk.files import not_gone, read_file, sync_directory, sync_file
from meshnode.git.disk.layout import Layout
from meshnode.git.disk.redo_files import STATE

SYNCS_AT_ONCE: Final = 16
TOGETHER_MIN: Final = 16
"""Files and directories that are worth threads. One after the other, each waits for a commit of the file system."""
SLOW_FILE_S: Final = 0.002
_LOCKS: Final = 64
_SYNCED_AS_A_WHOLE: Final = frozenset({"ext4", "xfs", "tmpfs"})
"""File systems whose syncfs is known to wait for the device; that of FUSE does nothing."""
_KERNEL_MIN: Final = (5, 8)
"""From here on syncfs tells of what could not be written."""

Named = Sequence[tuple[ReplicaKey, Collection[str]]]
"""Replicas, each with names of files in it."""


class FileSyncs:
    """Those of one data directory, for several threads. They wait for the disk, and raise OSError."""

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self.one_by_one_max = 64
        """For more names than these the whole file system is synced, and with it what others have written there."""
        self.failure: OSError | None = None
        """Why files could not be synced."""
        self.at_once = SYNCS_AT_ONCE
        self.slow_s = 0.4
        self._is_slow = False
        """Whether the last sync of many files took longer than that, and than `SLOW_FILE_S` for each."""
        self._file_system = -1
        """Open since the start: syncfs tells of what has failed since then. -1: it is not used."""
        self._syncing_all = threading.Lock()
        """Of two at once, syncfs would tell only one of a failure."""
        self._syncing = [threading.Lock() for _ in range(_LOCKS)]
        """The same for the files of a replica."""

    def open(self) -> None:
        """Begin to watch the file system, before anything is written that `sync` is to vouch for."""
        if can_sync_all(self._layout.redo):
            self._file_system = os.open(self._layout.redo, os.O_RDONLY | os.O_CLOEXEC)
            weakref.finalize(self, os.close, self._file_system)

    def sync(self, named: Named, *, is_urgent: bool = False) -> None:
        """Make files durable as they are now, there or not. `is_urgent`: in the quickest way, whatever has to wait for that."""
        places = [(self._layout.repository(key), names) for key, names in named]
        are_many = sum(len(names) for _, names in named) > self.one_by_one_max
        if are_many and self._file_system >= 0 and (is_urgent or not self._is_slow):
            with self._syncing_all, self._noting_failure(), self._timing(places):
                durable.sync_all(self._file_system, self._layout.redo)
            return
        with ExitStack() as held:
            for number in sorted({hash(key) % _LOCKS for key, _ in named}):
                held.enter_context(self._syncing[number])
            held.enter_context(self._noting_failure())
            if are_many:
                with self._timing(places):
                    sync_names_together(places, self.at_once)
            elif _count_paths(places) >= TOGETHER_MIN:
                sync_names_together(places, self.at_once)
            else:
                for top, names in places:
                    sync_names(top, names)

    def sync_ways(self, key: ReplicaKey, names: Iterable[str]) -> None:
        """Make the directories durable that files of a replica lie in, its own too."""
        top = self._layout.repository(key)
        ways = {top / above for name in names for above in Path(name).parents} | {top.parent}
        with self._noting_failure():
            for path in sorted(ways, reverse=True):
                sync_directory(path)

    def pass_over_errors(self) -> None:
        """Have the file system forget what has failed so far. All that was logged until now must be written anew."""
        if self._file_system >= 0:
            with self._syncing_all, suppress(OSError):
                durable.sync_all(self._file_system, self._layout.redo)

    def end_failure(self, named: Named) -> None:
        """Make the names of files durable that were written anew, and believe in syncs again."""
        sync_names_together([(self._layout.repository(key), names) for key, names in named], self.at_once)
        self.failure = None

    @contextmanager
    def _timing(self, places: Iterable[tuple[Path, Iterable[str]]]) -> Iterator[None]:
        began_s = time.monotonic()
        yield
        took_s = time.monotonic() - began_s
        self._is_slow = took_s > self.slow_s and took_s > SLOW_FILE_S * _count_paths(places)

    @contextmanager
    def _noting_failure(self) -> Iterator[None]:
        if (failure := self.failure) is not None:
            raise durable.NotTaken(failure.errno, failure.strerror, failure.filename)
        try:
            yield
            self._layout.check_place()
        except durable.NotTaken as error:
            self.failure = error
            raise


def sync_names(top: Path, names: Iterable[str]) -> None:
    """Make files of a replica durable as they are now, there or not: their bytes, then the directories that name them."""
    for path in chain(*_paths_of(top, names)):
        _sync_if_there(path)


def sync_names_together(named: Iterable[tuple[Path, Iterable[str]]], at_once: int = SYNCS_AT_ONCE) -> None:
    """`sync_names` of several replicas in several threads: a file system commits once for all syncs that wait together."""
    found = [_paths_of(top, names) for top, names in named]
    _sync_together([path for files, _ in found for path in files], at_once)
    _sync_together([path for _, directories in found for path in directories], at_once)


def _sync_together(paths: Sequence[str], at_once: int) -> None:
    left, errors = iter(paths), list[Exception]()

    def work() -> None:
        try:
            for path in left:
                _sync_if_there(path)
        except Exception as error:  # noqa: BLE001 - goes to the caller, who must not believe in the sync
            errors.append(error)

    helpers = []
    with suppress(RuntimeError):  # at a container's limit of processes, those that are there do the work
        for _ in range(min(at_once, len(paths)) - 1):
            helper = threading.Thread(target=work, name="disk-sync", daemon=True)
            helper.start()
            helpers.append(helper)
    work()
    for helper in helpers:
        helper.join()
    if errors:
        raise max(errors, key=lambda error: isinstance(error, durable.NotTaken))  # that is told only once


def _paths_of(top: Path, names: Iterable[str]) -> tuple[list[str], list[str]]:
    """The files among some names that may be there; and their directories, inner ones first."""
    paths = {f"{top}/{name}".rstrip("/") for name in names}
    directories = {os.path.dirname(path) for path in paths}
    if f"{top}/{STATE}" in paths:
        directories.add(str(top.parent))
    return sorted(not_gone(paths) - directories), sorted(directories, reverse=True)


def _count_paths(places: Iterable[tuple[Path, Iterable[str]]]) -> int:
    return sum([len(paths) for top, names in places for paths in _paths_of(top, names)])


def _sync_if_there(path: str) -> None:
    with suppress(FileNotFoundError, NotADirectoryError):
        sync_file(path)


def can_sync_all(place: Path) -> bool:
    """Whether `durable.sync_all` of the file system that has `place` promises what a sync of each file does."""
    kernel = tuple(map(int, re.findall(r"\d+", os.uname().release)[:2]))
    device = place.stat().st_dev
    line = rf"(?m)^\d+ \d+ {os.major(device)}:{os.minor(device)} .* - (\S+) "
    found = re.search(line, os.fsdecode(read_file("/proc/self/mountinfo") or b""))
    return kernel >= _KERNEL_MIN and found is not None and found[1] in _SYNCED_AS_A_WHOLE
