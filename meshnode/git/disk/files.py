"""Durable steps on files, and how slow disk work stays off the event loop.

The rule: a name is durable when its directory was synced after the change, bytes when their file was. Every step
that must survive a power cut says so by calling one of these. Work that was begun is finished even where the caller
is cancelled, so nothing runs on behind a caller's back and no lock file is left by a killed git.

Source: fsync(2), rename(2).
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from contextvars import copy_context
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Final, ParamSpec, TypeVar

from meshnode.base.errors import FILE_FAILED, NO_SPACE, NOT_TAKEN, Corrupt, Fact, Hindered, MeshError, Overloaded
from meshnode.git.disk import durable
from meshnode.git.disk.durable import Place
from meshnode.git.disk.threads import in_thread
from meshnode.presence import is_directory, is_link, is_there

P = ParamSpec("P")
T = TypeVar("T")

RETRY_FULL_MS: Final = 10_000
"""A full disk needs a person or a repack: retrying sooner only adds load."""

_SHORT_BYTES: Final = 16 << 10
_COPIED_BYTES: Final = 1 << 20
_LISTED_MIN: Final = 8
"""Names in one directory from which on to list it is quicker than to try each."""
_FULL: Final = {errno.ENOSPC, errno.EDQUOT}


def disk_full(**fields: Fact) -> Overloaded:
    """The error of a write that found no space."""
    return Overloaded(NO_SPACE, retry_after_ms=RETRY_FULL_MS, **fields)


class disk_errors:  # noqa: N801 - used as a function is, six times for a write
    """Turn the system's errors into this project's: full, a write that was not taken, damaged, anything else."""

    def __enter__(self) -> None:
        return

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if isinstance(error, OSError):
            raise _translated(error) from error


def is_unreadable(error: OSError) -> bool:
    """Whether the disk did not give what it had, which is damage."""
    return error.errno == errno.EIO and not isinstance(error, durable.NotTaken)


@contextmanager
def unless_unreadable() -> Iterator[None]:
    """Leave undone what meets such damage inside."""
    try:
        yield
    except OSError as error:
        if not is_unreadable(error):
            raise


def _translated(error: OSError) -> MeshError:
    if error.errno in _FULL:
        return disk_full()
    if isinstance(error, durable.NotTaken):
        return Hindered(NOT_TAKEN, cause=error.strerror)
    kind = Corrupt if is_unreadable(error) else MeshError
    return kind(FILE_FAILED, cause=error.strerror, path=str(error.filename or ""))


async def on_disk(work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run `work` in a thread, to its end even where the caller is cancelled; system errors are translated."""
    try:
        return await in_thread(partial(copy_context().run, work, *args, **kwargs))
    except OSError as error:
        raise _translated(error) from error


def sync_file(path: Place) -> None:
    """Make a file's bytes durable."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        durable.sync(descriptor, path)
    finally:
        os.close(descriptor)


sync_directory = sync_file
"""Make the names in a directory durable."""


def add_synced_directory(path: Place) -> None:
    """Make a directory in one that is there, durably; nothing happens where it is there itself."""
    if not is_there(path):
        durable.make_directory(path)
        try:
            sync_directory(os.path.dirname(path))
        except OSError:
            with suppress(OSError):
                durable.remove_directory(Path(path))  # or the next call would take it for durable
            raise


def sync_tree(path: Path) -> None:
    """Make a small directory durable with all that is in it, itself last."""
    for entry in os.scandir(path):
        if entry.is_dir(follow_symlinks=False):
            sync_tree(Path(entry.path))
        else:
            sync_file(Path(entry.path))
    sync_directory(path)


def sync_new(files: Sequence[Place], directories: Sequence[Place]) -> None:
    """Make durable what was just made: the bytes of small files, then the names in directories.

    The disk begins with every file before one is waited for. So the file system has found a place for all of them when the
    first one is synced, and writes its own journal once and not for each.
    """
    descriptors: list[int] = []
    try:
        for path in files:
            descriptors.append(os.open(path, os.O_RDONLY | os.O_CLOEXEC))
            durable.begin_sync(descriptors[-1], path, 0, 0)
        for descriptor, path in zip(descriptors, files, strict=True):
            durable.sync(descriptor, path)
    finally:
        for descriptor in descriptors:
            os.close(descriptor)
    for path in directories:
        sync_directory(path)


def write_new(path: Place, data: bytes, mode: int = 0o644) -> None:
    """Put `data` into a file where nobody looks yet; nothing is synced."""
    descriptor = durable.create(path, os.O_WRONLY | os.O_TRUNC, mode)
    try:
        durable.write(descriptor, path, data)
    finally:
        os.close(descriptor)


def write_file(path: Path, data: bytes | Iterable[bytes], *, mode: int = 0o644) -> None:
    """Put `data` at `path` as a whole: durable bytes under another name, then renamed. The name is not synced."""
    temporary = path.with_name(path.name + ".tmp")
    descriptor = durable.create(temporary, os.O_WRONLY | os.O_TRUNC, mode)
    try:
        offset = 0
        for piece in (data,) if isinstance(data, bytes) else data:
            durable.write(descriptor, temporary, piece, offset)
            offset += len(piece)
        durable.sync(descriptor, temporary)
    except BaseException:
        durable.unlink(temporary, is_missing_fine=True)
        raise
    finally:
        os.close(descriptor)
    durable.rename(temporary, path)


def write_durable(path: Path, data: bytes | Iterable[bytes]) -> None:
    """`write_file`, and the name is durable too: two fsyncs."""
    write_file(path, data)
    sync_directory(path.parent)


def link_or_copy(source: Place, target: Place) -> None:
    """Have a file that never changes under a second name; nothing is synced. Linux lets nobody link another user's pack."""
    try:
        durable.link(source, target)
    except OSError as error:
        if error.errno != errno.EPERM:
            raise
        with Path(source).open("rb") as file:
            descriptor = durable.create(target, os.O_WRONLY | os.O_EXCL, 0o444)
            try:
                while piece := file.read(_COPIED_BYTES):
                    durable.write(descriptor, target, piece, file.tell() - len(piece))
            finally:
                os.close(descriptor)


def remove_tree(path: Path) -> None:
    """Remove a directory or file with all below it; nothing happens where it does not exist."""
    if is_directory(path) and not is_link(path):
        durable.remove_tree(path)
    else:
        durable.unlink(path, is_missing_fine=True)


def not_gone(paths: Iterable[str]) -> set[str]:
    """Those of some files that may be there, where most are not: a directory that many are in, and few others, is listed."""
    named: dict[str, set[str]] = {}
    for path in paths:
        directory, _, name = path.rpartition("/")
        named.setdefault(directory, set()).add(name)
    for directory, names in named.items():
        if len(names) >= _LISTED_MIN:
            try:
                with os.scandir(directory) as entries:
                    listed = [entry.name for entry in islice(entries, 2 * len(names))]
            except (FileNotFoundError, NotADirectoryError):
                listed = []
            if len(listed) < 2 * len(names):
                names.intersection_update(listed)
    return {f"{directory}/{name}" for directory, names in named.items() for name in names}


def read_at(descriptor: int, size: int, offset: int) -> bytes:
    """So many bytes of a file, fewer only at its end. One read stops short of a block that the disk cannot give, and tells no error."""
    data = os.pread(descriptor, size, offset)
    while len(data) < size and (more := os.pread(descriptor, size - len(data), offset + len(data))):
        data += more
    return data


def read_file(path: Place) -> bytes | None:
    """The bytes of a file, None where it does not exist. A short one takes half the system calls of `Path.read_bytes`."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except (FileNotFoundError, NotADirectoryError):
        return None
    try:
        pieces = [os.read(descriptor, _SHORT_BYTES)]
        while pieces[-1]:
            pieces.append(os.read(descriptor, len(pieces[-1]) * 4))
    except OSError as error:
        error.filename = path
        raise
    finally:
        os.close(descriptor)
    return b"".join(pieces)
