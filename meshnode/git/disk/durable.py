"""Every change that this adapter makes to its data directory: one function for each kind, and no other way.

    create write truncate begin_sync sync sync_all rename swap link unlink make_directory remove_directory remove_tree by_git

The rule: nothing else in `meshnode.git` changes a file or a name (`tests/adapters/git/disk/test_durable.py` reads the code).
So whoever sees these calls has seen every state that a crash can leave on disk; what lies in a workshop is no state,
it goes whole with the next start. An observer sees each of them before and after it is done; a test's observer ends
the process there, or checks the order of syncs (`tests/crash`).

Production cannot be armed: nothing in this package calls `observe`, and no setting, argument or variable of the
environment leads to it. Without an observer a call costs 0.5 us more than the system call it makes.

Source: fsync(2), sync_file_range(2), syncfs(2), rename(2), unlink(2).
"""

from __future__ import annotations

import ctypes
import errno
import os
import shutil
import tempfile
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import Final, TypeAlias

from meshnode.base.quick_dataclass import dataclass
from meshnode.presence import is_directory


@dataclass(frozen=True, slots=True)
class Change:
    """One change that is about to be made."""

    kind: str
    """The name of the function of this module, or git's command."""
    path: Path
    target: Path | None = None
    """Where a rename leads."""
    descriptor: int = -1
    data: bytes = b""
    """What is written, or what git is told."""
    offset: int = 0


class NotTaken(OSError):
    """The disk did not take something new, which says nothing of what was durable before. The number is the system's: a thin volume
    whose pool is empty says ENOSPC, and has lost the bytes just as one that says EIO.
    """


Place: TypeAlias = Path | str
"""What every write passes through names its files by texts: to make a `Path` and spell it out costs more than the system call."""

Observer: TypeAlias = Callable[[Change], AbstractContextManager[None]]
"""Entered before the change and left after it; may not return at all."""

_SYNC_FILE_RANGE_WAIT_BEFORE: Final = 1
_SYNC_FILE_RANGE_WRITE: Final = 2
_NOT_OFFERED: Final = frozenset({errno.ENOSYS, errno.EINVAL, errno.ESPIPE, errno.EPERM, errno.EOPNOTSUPP})
_sync_file_range = ctypes.CDLL(None, use_errno=True).sync_file_range
_sync_file_range.argtypes = (ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint)
_syncfs = ctypes.CDLL(None, use_errno=True).syncfs
_AT_FDCWD: Final = -100
_RENAME_EXCHANGE: Final = 2
_renameat2 = getattr(ctypes.CDLL(None), "renameat2", None)

_observer: Observer | None = None
_UNOBSERVED: Final = nullcontext()


def observe(observer: Observer | None) -> None:
    """Have every change of this process seen by `observer`. For test processes only."""
    global _observer  # noqa: PLW0603 - threads of the disk have no other way in common that costs nothing
    _observer = observer


def create(path: Place, flags: int, mode: int = 0o644) -> int:
    """Open a file that may come into being by it; the descriptor. `flags` are added to O_CREAT and O_CLOEXEC."""
    with _seen("create", path):
        return os.open(path, flags | os.O_CREAT | os.O_CLOEXEC, mode)


def write(descriptor: int, path: Place, data: bytes, offset: int = 0) -> None:
    """Write all of `data` at an offset."""
    with _seen("write", path, descriptor=descriptor, data=data, offset=offset):
        rest = memoryview(data)
        while rest:
            written = os.pwrite(descriptor, rest, offset)
            rest = rest[written:]
            offset += written


def truncate(descriptor: int, path: Place, size: int) -> None:
    """Cut a file."""
    with _seen("truncate", path, descriptor=descriptor, offset=size):
        os.ftruncate(descriptor, size)


def begin_sync(descriptor: int, path: Place, offset: int, size: int) -> None:
    """Have the disk begin to write a range that is final; `size` 0: to the end. Promises nothing: `sync` does, and has less to wait for."""
    with _seen("begin_sync", path, descriptor=descriptor, offset=offset):
        _sync_file_range(descriptor, offset, size, _SYNC_FILE_RANGE_WRITE)


def wait_for_begun(descriptor: int, path: Place) -> None:
    """Wait until the disk has ended what it has begun of a file, where the system can tell. Promises nothing either.

    After `NotTaken` the file is to be given up: its sync might not tell of that again.
    """
    if _sync_file_range(descriptor, 0, 0, _SYNC_FILE_RANGE_WAIT_BEFORE):
        number = ctypes.get_errno()
        if number not in _NOT_OFFERED:
            raise NotTaken(number, os.strerror(number), os.fspath(path))


def sync(descriptor: int, path: Place) -> None:
    """Make a file's bytes, or the names in a directory, durable.

    After `NotTaken` the file shows bytes that the disk lacks, and a second sync succeeds: the caller takes them back.
    """
    with telling_not_taken(path), _seen("sync", path, descriptor=descriptor):
        os.fsync(descriptor)


def sync_bytes(descriptor: int, path: Place) -> None:
    """Make a file's bytes and length durable, not its times: where it was only overwritten, the file system has nothing to note."""
    with telling_not_taken(path), _seen("sync", path, descriptor=descriptor):
        os.fdatasync(descriptor)


def sync_all(descriptor: int, path: Place) -> None:
    """Make everything durable on the file system that has this file."""
    with telling_not_taken(path), _seen("sync_all", path, descriptor=descriptor):
        if _syncfs(descriptor):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), os.fspath(path))


class telling_not_taken:  # noqa: N801 - used as a function is, for each sync
    """Raise `NotTaken` in the place of any error of the system."""

    def __init__(self, path: Place) -> None:
        self._path = path

    def __enter__(self) -> None:
        return

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if isinstance(error, OSError):
            raise NotTaken(error.errno, error.strerror, os.fspath(self._path)) from error


def rename(source: Place, target: Place) -> None:
    """Give a file or directory another name, in place of what has it."""
    with _seen("rename", source, target):
        os.rename(source, target)


def swap(one: Place, other: Place) -> bool:
    """Have two files change names at once; False, and nothing is done, where one is missing or the system cannot.

    A rename in the place of a file has ext4 write the bytes out there and then (`auto_da_alloc`); this does not.
    """
    with _seen("swap", one, other):
        names = _AT_FDCWD, os.fsencode(one), _AT_FDCWD, os.fsencode(other)
        return _renameat2 is not None and not _renameat2(*names, _RENAME_EXCHANGE)


def link(source: Place, target: Place) -> None:
    """Give a file a second name."""
    with _seen("link", target, source):
        os.link(source, target)


def unlink(path: Place, *, is_missing_fine: bool = False) -> None:
    """Remove a file's name."""
    with _seen("unlink", path):
        try:
            os.unlink(path)
        except FileNotFoundError:
            if not is_missing_fine:
                raise


def make_directory(path: Place) -> None:
    """Make a directory and, one by one, those above it that are missing; nothing happens where it is there.

    Other users of the machine can look into none of them, whatever the umask.
    """
    if not is_directory(path):
        make_directory(os.path.dirname(path) or os.curdir)
        add_directory(path)


def add_directory(path: Place) -> None:
    """Make a directory in one that is there: a single system call. Nothing happens where it is there itself."""
    with _seen("make_directory", path):
        try:
            os.mkdir(path, 0o700)
        except FileExistsError:
            if not is_directory(path):
                raise


def make_unique_directory(parent: Path, prefix: str = "") -> Path:
    """Make a directory whose name nothing else has."""
    with _seen("make_directory", parent / prefix):
        return Path(tempfile.mkdtemp(dir=parent, prefix=prefix))


def remove_directory(path: Path) -> None:
    """Remove an empty directory."""
    with _seen("remove_directory", path):
        path.rmdir()


def remove_tree(path: Path) -> None:
    """Remove a directory with all below it, as far as it can be."""
    with _seen("remove_tree", path):
        shutil.rmtree(path, ignore_errors=True)


def by_git(command: str, place: Path, stdin: bytes = b"") -> AbstractContextManager[None]:
    """Around what a git process changes: `command` is told `stdin` and works on `place`."""
    return _seen(command, place, data=stdin)


def _seen(
    kind: str, path: Place, target: Place | None = None, *, descriptor: int = -1, data: bytes = b"", offset: int = 0
) -> AbstractContextManager[None]:
    if _observer is None:
        return _UNOBSERVED
    return _observer(Change(kind, Path(path), None if target is None else Path(target), descriptor, data, offset))
