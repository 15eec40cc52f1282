"""Whether a file is there. Where the system will not say, that is an OSError and no "no".

`os.path` answers "no" to any error, and so does `pathlib` from Python 3.14 on. Its `glob` finds nothing in a directory that may
not be read, and from 3.13 on after any error. A node that believed them would start without what it has promised.
"""

from __future__ import annotations

import errno
import os
import stat
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

_NOTHING: Final = frozenset({errno.ENOENT, errno.ENOTDIR, errno.ELOOP})


def is_there(path: str | Path) -> bool:
    """Whether the path leads to anything."""
    return _mode(path) != 0


def is_taken(path: str | Path) -> bool:
    """Whether anything has the name, if only a link that leads nowhere."""
    return _mode(path, follow_symlinks=False) != 0


def is_directory(path: str | Path) -> bool:
    """Whether the path leads to a directory."""
    return stat.S_ISDIR(_mode(path))


def is_file(path: str | Path) -> bool:
    """Whether the path leads to a regular file."""
    return stat.S_ISREG(_mode(path))


def is_link(path: str | Path) -> bool:
    """Whether the path is a symbolic link."""
    return stat.S_ISLNK(_mode(path, follow_symlinks=False))


def paths_in(directory: Path, pattern: str = "*") -> list[Path]:
    """What a directory has with such a name, sorted; nothing where there is no directory."""
    try:
        names = os.listdir(directory)  # noqa: PTH208 - most may not match
    except OSError as error:
        if error.errno not in _NOTHING:
            raise
        return []
    return [directory / name for name in sorted(names) if fnmatchcase(name, pattern)]


def _mode(path: str | Path, *, follow_symlinks: bool = True) -> int:
    try:
        return os.stat(path, follow_symlinks=follow_symlinks).st_mode  # noqa: PTH116 - a `Path` takes longer than the call
    except ValueError:  # no file can have that name
        return 0
    except OSError as error:
        if error.errno not in _NOTHING:
            raise
        return 0
