"""Whether somebody's git is at work in a repository: the only sign that a lock file there means something.

Git holds packed-refs.lock closed and empty while it writes packed-refs.new, so nothing about a lock file tells whether
its owner lives. What tells is a git process, with this repository as its directory, among its arguments or in its
environment, or any process that has a file of the repository open under a lock's name. One that cannot be looked at
(another user's) counts as being there. Processes that this node started do not count: they touch references only for
whoever holds the replica's lock.

Source: proc(5); git's lockfile.h and refs/packed-backend.c (`packed_refs_lock`).
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from meshnode.git.process.orphans import has_open
from meshnode.presence import paths_in

_PROC: Final = Path("/proc")
_LOCK_ENDS: Final = (".lock", ".new", "gc.pid")


def git_at_work(git_dir: Path, node_lock: Path) -> int:
    """The id of a process of somebody else that may hold a lock in `git_dir`, 0 for none. Blocking: a look at every
    process of the machine.

    `node_lock` is the file that every git process of this node has open.
    """
    try:
        ours = node_lock.stat()
    except FileNotFoundError:
        ours = None
    for process in paths_in(_PROC, "[0-9]*"):
        if int(process.name) == os.getpid():
            continue
        try:
            if _is_there(process, git_dir) and not (ours is not None and has_open(int(process.name), ours)):
                return int(process.name)
        except (FileNotFoundError, ProcessLookupError):
            continue  # it has ended
    return 0


def _is_there(process: Path, git_dir: Path) -> bool:
    if any(path.startswith(f"{git_dir}/") and path.endswith(_LOCK_ENDS) for path in _open_paths(process)):
        return True
    if not (process / "comm").read_bytes().startswith(b"git"):
        return False
    try:
        place = (process / "cwd").readlink()
        settings = (process / "environ").read_bytes().split(b"\0")
        told = (process / "cmdline").read_bytes() + b"\0".join(one for one in settings if one.startswith(b"GIT_"))
    except PermissionError:
        return True
    if place.is_relative_to(git_dir):
        return True
    name = os.fsencode(git_dir.name)
    paths = (
        Path(os.fsdecode(path[: path.index(name) + len(name)])) for path in re.split(rb"[\0=:\"]", told) if name in path
    )
    return any(_is_same(path, place, git_dir) for path in paths)


def _is_same(path: Path, place: Path, git_dir: Path) -> bool:
    """Whether a path that a process was given is this repository; a copy of the data has one of the same name."""
    try:
        return (place / path).samefile(git_dir)
    except OSError:
        return not path.is_absolute()  # the process may have gone elsewhere since it was given it


def _open_paths(process: Path) -> Iterator[str]:
    try:
        descriptors = list(os.scandir(process / "fd"))
    except PermissionError:
        return
    for descriptor in descriptors:
        try:
            yield str(Path(descriptor.path).readlink())
        except (FileNotFoundError, PermissionError):
            continue
