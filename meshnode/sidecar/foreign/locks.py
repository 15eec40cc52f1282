"""The locks by which a foreign repository's references are held (`hold.py`).

A lock is a symbolic link: it is there or not, a crash leaves no half of it, and where it leads tells ours from those of others. Locks
are names of one link where the file system allows, so they take no inodes.

Rule: a link below `refs/` leads somewhere. Libgit2 ends its listing of references at one that does not, and says nothing.
Source: gitrepository-layout(5), lockfile.h; open(2) "O_EXCL" for links.
"""

from __future__ import annotations

import errno
import os
import time
from pathlib import Path
from typing import Final

from meshnode.base.errors import Overloaded

_TELLING: Final = "meshnode:moved-to-a-cluster"
_BELOW_REFS: Final = "/dev/./null"
_PAUSE_S: Final = 0.005


class Locks:
    """Takes locks in one repository, in which others are at work. Blocks."""

    def __init__(self, git_dir: Path, wait_s: float) -> None:
        """`wait_s`: how long the others are waited for, in all."""
        self._git_dir = git_dir
        self._wait_s = wait_s
        self._models: dict[str, str] = {}
        """For each target, the lock that the next ones are further names of."""

    def take(self, name: str) -> None:
        """Keep others from changing a file of references. Raises Overloaded: they hold it for too long (field `lock`)."""
        while not self._try(f"{self._git_dir}/{name}.lock", _BELOW_REFS if name.startswith("refs/") else _TELLING):
            if self._wait_s <= 0:
                raise Overloaded(
                    "another program holds a lock; if none is at work, it was left by a crash: remove it",
                    lock=f"{name.rpartition('/')[2]}.lock",
                )
            self._wait_s -= _PAUSE_S
            time.sleep(_PAUSE_S)

    def _try(self, lock: str, target: str) -> bool:
        try:
            try:
                self._link(lock, target)
            except FileNotFoundError:  # git removes the folders of what it packs
                Path(lock).parent.mkdir(parents=True, exist_ok=True)
                self._link(lock, target)
        except (FileExistsError, FileNotFoundError):
            return is_ours(lock)
        except OSError as error:
            if error.errno != errno.ENAMETOOLONG:  # then nobody else can lock it either
                raise
        return True

    def _link(self, lock: str, target: str) -> None:
        if target in self._models:
            try:
                os.link(self._models[target], lock, follow_symlinks=False)
            except FileExistsError:
                raise
            except OSError:  # it has as many names as it can have, or can have but one
                pass
            else:
                return
        Path(lock).symlink_to(target)
        self._models[target] = lock


def is_ours(path: str | os.PathLike[str]) -> bool:
    """Whether there is a lock of ours. Raises OSError where that cannot be told."""
    try:
        return os.readlink(path) in {_TELLING, _BELOW_REFS}  # noqa: PTH115 - a path would drop the dot
    except OSError as error:
        if error.errno not in {errno.ENOENT, errno.ENOTDIR, errno.ENAMETOOLONG, errno.EINVAL}:  # none, or a file
            raise
        return False
