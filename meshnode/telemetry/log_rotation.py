"""Keeps a log file below a size: a full `node.log` becomes `node.log.1`, in place of the one before, and a new one begins.

Rule: only the file that this process writes to is renamed, and after a step that failed the lines still have a file.
Not `RotatingFileHandler`: the file may be standard error, which libraries and the interpreter write to by its number.
"""

from __future__ import annotations

import os
import stat
from pathlib import Path
from typing import Final

_STANDARD_STREAMS: Final = (1, 2)
_NEW: Final = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK
"""A link or a pipe that somebody left under the name is neither followed nor waited for."""


class LogRotation:
    """For the one thread that writes to `fd`, a regular file."""

    def __init__(self, fd: int, bytes_max: int) -> None:
        self._fd = fd
        self._bytes_max = bytes_max
        self._path: Path | None = None

    def make_room(self, size_bytes: int) -> bool:
        """Begin a new file unless this one is empty or has room for so much more; whether it did. Raises OSError."""
        old = os.fstat(self._fd)
        path = self._path = self._path or self._find_path(old)
        if not old.st_size or old.st_size + size_bytes <= self._bytes_max:
            return False
        if _is_at(path, old):
            path.replace(f"{path}.1")
        new = os.open(path, _NEW, stat.S_IMODE(old.st_mode))
        try:
            for fd in (*[one for one in _STANDARD_STREAMS if _is_open_as(one, old)], self._fd):
                os.dup2(new, fd, inheritable=os.get_inheritable(fd))
        finally:
            os.close(new)
        return True

    def _find_path(self, file: os.stat_result) -> Path:
        """The file's own name, whatever links it was opened by: `/dev/stderr` is one."""
        path = Path(f"/proc/self/fd/{self._fd}").readlink()
        if not _is_at(path, file):
            raise FileNotFoundError("the file has no name here")
        return path


def _is_open_as(fd: int, file: os.stat_result) -> bool:
    try:
        return os.path.samestat(os.fstat(fd), file)
    except OSError:  # a process may be started without it
        return False


def _is_at(path: Path, file: os.stat_result) -> bool:
    try:
        return os.path.samestat(path.lstat(), file)
    except FileNotFoundError:
        return False
