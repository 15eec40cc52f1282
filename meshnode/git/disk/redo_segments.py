"""The files of the redo log: entries are appended to the newest, and those that come together share a sync.

While steps keep coming, a file that is done with is the next one under a new name: a sync of blocks that a file has already takes half
the time, and waits for no journal of the file system. What it held does not pass for entries, whose checksums are of the name.

Source: fsync(2), which tells only once of bytes that a disk did not take.
"""

from __future__ import annotations

import errno
import os
import re
import secrets
import threading
from collections.abc import Container, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Self

from meshnode.base.errors import Corrupt
from meshnode.base.structs import struct
from meshnode.core.round import ReplicaKey
from meshnode.git.disk import durable
from meshnode.git.disk.files import sync_directory
from meshnode.git.disk.layout import Layout
from meshnode.git.disk.redo_entries import Entry, Files, FileState, fold_entries, format_entry, parse_entries
from meshnode.presence import paths_in

_NAME: Final = re.compile(r"\d{12}-[0-9a-f]{32}")
SPARE: Final = "spare"
UNREADABLE: Final = (
    "the redo log cannot be read, and may hold acknowledged writes; unmount and check its file system, then start again"
)


@dataclass(eq=False)
class Segment:
    """One file of the log."""

    path: Path
    descriptor: int = -1
    """-1: it is of the run before."""
    end: int = 0
    synced: int = 0
    owed: int = 0
    """Where the last entry ends that was acted on without a sync."""
    has_failed: bool = False
    """A sync has: a later one may succeed without having written what that one was to."""
    is_closed: bool = False
    """A checkpoint has come to it. It may be gone, and what it said of a replica carried over."""
    steps: int = 0
    """How many that it has entries of are not at their end."""
    names: dict[ReplicaKey, set[str]] = field(default_factory=dict)
    """The files that its entries name, unless those are void."""
    entries: list[tuple[Entry, int]] = field(default_factory=list)
    """Each with how far the file must be synced before it is acted on. After a sync has failed, the file may not be readable."""
    syncing: threading.Lock = field(default_factory=threading.Lock)

    def __post_init__(self) -> None:
        self.name = self.path.name

    def acted_on(self) -> list[Entry]:
        """Its entries but those whose sync has failed, oldest first, once all steps have ended."""
        return [entry for entry, synced_min in self.entries if synced_min <= self.synced]


@struct()
class Step:
    """An entry whose files are being dealt with inside."""

    segments: Segments
    segment: Segment
    end: int

    def sync(self) -> None:
        """Return when the entry is durable. Raises as `Segments.sync`."""
        if self.segment.synced < self.end:
            self.segments.sync(self.segment, self.end)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.segments.leave(self.segment)


class Segments:
    """The files in one directory, for several threads."""

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self._directory = layout.redo
        self._all: tuple[Segment, ...] = ()
        self._current: Segment | None = None
        self._has_spare = False
        self._has_failed = False
        """Whether any sync has: each step asks, and mostly none ever does."""
        self._size_bytes = 0
        self._lock = threading.Lock()
        self._step_ended = threading.Condition(self._lock)

    def adopt(self, said: Mapping[ReplicaKey, Files]) -> None:
        """Take over the files of the run before, whose entries have said this."""
        names = {key: set(files) for key, files in said.items()}
        self._all = tuple(Segment(path, names=dict(names)) for path in _files_in(self._directory))
        for last in self._all[-1:]:  # which goes last
            last.entries = [((key, [*files.values()]), 0) for key, files in said.items()]

    def size_bytes(self) -> int:
        """What this run has appended and not removed."""
        return self._size_bytes

    def count_names(self) -> int:
        """How many files its entries name; one that several of its files name counts for each."""
        with self._lock:
            return sum([len(names) for segment in self._all for names in segment.names.values()])

    def open_bytes(self) -> int:
        """What was appended since `close`."""
        current = self._current
        return 0 if current is None else current.end

    def holds(self, key: ReplicaKey | None) -> bool:
        """Whether there are entries of a replica that are not void; of None: any file at all."""
        return any(key is None or key in segment.names for segment in self._all)

    def holds_beyond(self, key: ReplicaKey, closed: Container[Segment]) -> bool:
        """Whether other files than these have entries of a replica."""
        return any(key in segment.names for segment in self._all if segment not in closed)

    def has_name(self, key: ReplicaKey, name: str) -> bool:
        """Whether one of those entries names this file."""
        return any(name in segment.names.get(key, ()) for segment in reversed(self._all))

    def names_of(self, key: ReplicaKey) -> set[str]:
        """The files that those entries name."""
        with self._lock:
            return {name for segment in self._all for name in segment.names.get(key, ())}

    def entries_of(self, key: ReplicaKey) -> list[Entry]:
        """Those of a replica that were acted on, oldest first, while it has no step."""
        with self._lock:
            return [entry for segment in self._all for entry in segment.acted_on() if entry[0] == key]

    def has_gap(self) -> bool:
        """Whether an entry that was acted on may never be durable. None is taken then, until its file is removed."""
        return self._has_failed and any(segment.has_failed and segment.synced < segment.owed for segment in self._all)

    def enter(self, key: ReplicaKey, files: Sequence[FileState], *, is_lazy: bool = False) -> Step:
        """Append an entry. `closed` waits with its file until the step is left. `is_lazy`: it is acted on without a sync."""
        with self._lock:
            if self._current is not None and self._current.has_failed:
                self._current = None
            segment = self._current = self._current or self._begin()
            entry = format_entry(key, files, segment.name, segment.names.get(key, ()), segment.synced)
            try:
                durable.write(segment.descriptor, segment.path, entry, segment.end)
            except OSError:
                self._current = None  # nothing is read behind half an entry
                with durable.telling_not_taken(segment.path):
                    raise
            end = segment.end = segment.end + len(entry)
            segment.owed = end if is_lazy else segment.owed
            segment.entries.append(((key, files), 0 if is_lazy else end))
            self._size_bytes += len(entry)
            if files:
                segment.names.setdefault(key, set()).update([one.name for one in files])
            segment.steps += 1
        return Step(self, segment, end)

    def leave(self, segment: Segment) -> None:
        """End a step."""
        with self._lock:
            segment.steps -= 1
            if segment is not self._current:
                self._step_ended.notify()

    def void(self, key: ReplicaKey) -> None:
        """Have a start pass over all entries of a replica so far."""
        with self.enter(key, ()) as step:
            step.sync()
            with self._lock:
                for segment in self._all:
                    segment.names.pop(key, None)

    def close(self) -> None:
        """Have later entries go to a new file."""
        with self._lock:
            self._current = None

    def closed(self) -> tuple[Sequence[Segment], list[tuple[ReplicaKey, set[str]]]]:
        """The files that take no more entries and what they name, once all their steps have ended."""
        with self._lock:
            closed = [segment for segment in self._all if segment is not self._current]
            for segment in closed:
                segment.is_closed = True
            self._step_ended.wait_for(lambda: not any(segment.steps for segment in closed))
            return closed, [(key, set(names)) for segment in closed for key, names in segment.names.items()]

    def carry_over(self, closed: Sequence[Segment], keys: Container[ReplicaKey]) -> bool:
        """Have a new file say what `closed` ones say of some replicas, so that those can go; False where it would be over half as long.

        It comes first in the log: whatever a power cut leaves of it, and of the others, ends in the same files.
        """
        said = fold_entries(entry for segment in closed for entry in segment.acted_on() if entry[0] in keys)
        carried = [(key, [*files.values()]) for key, files in said.items()]
        size = sum([len(one.data or b"") for _, files in carried for one in files])
        if 2 * size > sum([segment.end for segment in closed]):
            return False
        self._layout.check_place()
        path = self._directory / _new_name(0)
        data = b"".join([format_entry(key, files, path.name) for key, files in carried])
        segment = Segment(path, durable.create(path, os.O_WRONLY, 0o600), end=len(data))
        segment.entries = [(entry, len(data)) for entry in carried]
        with self._lock:
            named = {key for one in closed for key in one.names}  # the others are void by now
            segment.names = {key: {one.name for one in files} for key, files in carried if key in named}
            self._all = (segment, *self._all)
            self._size_bytes += len(data)
        try:
            durable.write(segment.descriptor, path, data)
            self.sync(segment, len(data))
            sync_directory(self._directory)
        except OSError:
            self.remove([segment])
            raise
        return True

    def remove(self, closed: Sequence[Segment]) -> None:
        """Remove what `closed` has given, durably."""
        for segment in closed:
            is_kept = self._take_out(segment)
            sync_directory(self._directory)  # for each: one that came back alone would say what is past
            with self._lock:
                self._all = tuple([one for one in self._all if one is not segment])
                self._size_bytes -= segment.end
                self._has_spare |= is_kept
            with segment.syncing:
                segment.synced = segment.end  # for whoever is about to sync it
                if segment.descriptor >= 0:
                    os.close(segment.descriptor)
        with self._lock:
            if not self._all:
                self._has_spare = False
                durable.unlink(self._directory / SPARE, is_missing_fine=True)

    def _take_out(self, segment: Segment) -> bool:
        """Take a file out of the log; whether it is kept to be written again."""
        if self._current is not None and not self._has_spare and not segment.has_failed:
            with suppress(OSError):
                durable.rename(segment.path, self._directory / SPARE)
                return True
        durable.unlink(segment.path, is_missing_fine=True)
        return False

    def sync(self, segment: Segment, end: int) -> None:
        """Return when a file is durable up to `end`: by this thread's sync, or by one that began after its write.

        Raises OSError: it may be durable all the same.
        """
        with segment.syncing:
            if segment.synced >= end:
                return
            if segment.has_failed:
                raise durable.NotTaken(errno.EIO, os.strerror(errno.EIO), str(segment.path))
            written = segment.end
            try:
                durable.sync_bytes(segment.descriptor, segment.path)
            except OSError:
                segment.has_failed = self._has_failed = True
                raise
            segment.synced = written

    def sync_lazy(self, *, but: Container[Segment] = ()) -> None:
        """Make all entries durable that were acted on. Raises as `sync`."""
        for segment in self._all:
            if segment.synced < segment.owed and segment not in but:
                self.sync(segment, segment.owed)

    def _begin(self) -> Segment:
        self._layout.check_place()
        self.sync_lazy()  # or the disk might keep an entry and lose the one that it goes on from
        number = int(self._all[-1].path.name.partition("-")[0]) + 1 if self._all else 1
        path = self._directory / _new_name(number)
        if self._has_spare:
            self._has_spare = False
            with suppress(OSError):
                durable.rename(self._directory / SPARE, path)
        segment = Segment(path, durable.create(path, os.O_WRONLY, 0o600))
        self._all += (segment,)
        sync_directory(self._directory)
        return segment


def read_entries(directory: Path) -> Iterator[Entry]:
    """All entries of a log, oldest first. Raises Corrupt, OSError."""
    for path in _files_in(directory):
        try:
            data = path.read_bytes()
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            raise Corrupt(UNREADABLE, cause=error.strerror, path=str(path)) from error
        yield from parse_entries(data, path.name)


def _new_name(number: int) -> str:
    return f"{number:012}-{secrets.token_hex(16)}"


def _files_in(directory: Path) -> list[Path]:
    return [path for path in paths_in(directory) if _NAME.fullmatch(path.name)]
