"""Makes a replica's files what the redo log says.

Source: posix_fadvise(2).
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.core.round import ReplicaKey
from meshnode.git.disk import durable
from meshnode.git.disk.files import add_synced_directory, read_at, sync_file, write_new
from meshnode.git.disk.layout import Layout
from meshnode.git.disk.redo_entries import Files, FileState
from meshnode.presence import is_directory, is_file, is_link, is_there, paths_in

STATE: Final = "mesh/state.json"
"""Entries that have this file make their replica."""
_TEMPORARY: Final = "mesh/redo.tmp"
_DAMAGE: Final = frozenset({errno.ENOTDIR, errno.EISDIR, errno.ENOTEMPTY, errno.EEXIST, errno.ENAMETOOLONG})
"""After these an entry is given up. Others pass, and may be met by all replicas at once: no room, no descriptors, no right, no way to the disk."""

Put = Callable[[bytes], None]


def write_files(top: Path, files: Files, locks: Mapping[str, Put]) -> None:
    """Make files as they are to be, one after the other and each as a whole; nothing is synced.

    `locks` has what puts those in place whose lock the caller holds. Raises OSError: some may have been written.
    """
    for one in files.values():
        path = f"{top}/{one.name}"
        if one.data is None:
            durable.unlink(path, is_missing_fine=True)
        elif one.name.endswith("/"):
            durable.make_directory(path[:-1])
        elif one.offset:
            _write_end(path, one.data, one.offset)
        elif one.name in locks:
            locks[one.name](one.data)
        else:
            _replace(top, path, one.data)


def write_replica(top: Path, files: Files) -> None:
    """`write_files` where there is no directory yet. It is no replica until its last file is there."""
    add_synced_directory(os.path.dirname(top))  # other replicas will lean on it, which the log may know nothing of
    durable.add_directory(top)
    for name, one in files.items():
        if name.endswith("/"):
            durable.add_directory(f"{top}/{name[:-1]}")
        elif one.data is not None and name != STATE:
            write_new(f"{top}/{name}", one.data, _mode_of(name))
    _replace(top, f"{top}/{STATE}", files[STATE].data or b"")


def redo_files(top: Path, files: Files, *, is_anew: bool = False) -> None:
    """`write_files` where anything may have become of them: write those that are not as they are to be.

    `is_anew`: write all, whatever they seem to hold, and sync each before it gets its name. A file that some process has mapped keeps
    showing bytes that the disk did not take.

    Raises:
        Corrupt: it is not the replica that they were said of, and nothing was changed; or it is so damaged that they never
            will be written, and some may have been.
        OSError: for a reason that may pass; some may have been written.
    """
    try:
        _redo_files(top, files, is_anew=is_anew)
    except OSError as error:
        if error.errno not in _DAMAGE or isinstance(error, durable.NotTaken):
            raise
        raise Corrupt(
            "a file cannot be made what the log says", cause=error.strerror, path=str(error.filename or "")
        ) from error


def redo_replica(layout: Layout, key: ReplicaKey, files: Files, *, is_anew: bool = False) -> None:
    """`redo_files` of a running node, for which a replica is damaged only in the data directory that has the log."""
    layout.check_place()
    try:
        redo_files(layout.repository(key), files, is_anew=is_anew)
    finally:
        layout.check_place()


def _redo_files(top: Path, files: Files, *, is_anew: bool) -> None:
    if STATE in files:
        add_synced_directory(top.parent)
    elif not is_directory(top):
        raise Corrupt("the replica's directory is gone")
    for one in files.values():
        if one.offset and (not is_there(top / one.name) or (top / one.name).stat().st_size < one.offset):
            raise Corrupt("the replica is older than what the log goes on from")
    wrong = [one for one in files.values() if is_anew or not _is_so(top / one.name, one)]
    for one in sorted(wrong, key=lambda one: one.name == STATE):
        if one.data is not None:
            durable.make_directory(top / "mesh")
            durable.make_directory((top / one.name).parent)
            durable.unlink(top / _TEMPORARY, is_missing_fine=True)  # that of a pack cannot be written to
        if not one.name.endswith("/") and is_directory(top / one.name):
            _remove_empty(top / one.name)
        if is_anew and one.data is not None and not one.name.endswith("/"):
            _replace_synced(top, one.name, one.data, one.offset)
        else:
            write_files(top, {one.name: one}, {})


def _remove_empty(directory: Path) -> None:
    """Remove a directory that references which were deleted have left empty, and such ones in it."""
    for path in paths_in(directory):
        if is_directory(path) and not is_link(path):
            _remove_empty(path)
    durable.remove_directory(directory)


def _is_so(path: Path, wanted: FileState) -> bool:
    if wanted.name.endswith("/"):
        return is_directory(path)
    if wanted.data is None or not is_file(path):
        return wanted.data is None and not is_there(path)
    with path.open("rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)  # memory keeps what the disk has failed to take
        with suppress(OSError):  # the log has what cannot be read
            return read_at(file.fileno(), len(wanted.data) + 1, wanted.offset) == wanted.data
    return False


def _replace(top: Path, path: str, data: bytes) -> None:
    temporary = f"{top}/{_TEMPORARY}"
    write_new(temporary, data, _mode_of(path))
    durable.rename(temporary, path)


def _replace_synced(top: Path, name: str, data: bytes, offset: int) -> None:
    """Put a new file in the place of one whose first `offset` bytes are sound."""
    if offset:
        with (top / name).open("rb") as file:
            data = read_at(file.fileno(), offset, 0) + data
    write_new(top / _TEMPORARY, data, _mode_of(name))
    sync_file(top / _TEMPORARY)
    durable.rename(top / _TEMPORARY, top / name)


def _write_end(path: str, data: bytes, offset: int) -> None:
    descriptor = durable.create(path, os.O_WRONLY)
    try:
        if os.fstat(descriptor).st_size != offset:
            durable.truncate(descriptor, path, offset)
        durable.write(descriptor, path, data, offset)
    finally:
        os.close(descriptor)


def _mode_of(name: str) -> int:
    return 0o444 if name.endswith((".pack", ".idx")) else 0o644
