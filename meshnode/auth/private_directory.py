"""Data directories that nobody else on the machine can look into: made so, or told of where they are not.

Who can read a data directory can read every repository, whoever may read it over the network. What is made is 0700. What is
there already may be a volume that belongs to somebody else, or open on purpose: it stays as it is, and `find_exposure` says
what would close it.
"""

from __future__ import annotations

import os
import shlex
import stat
from pathlib import Path
from typing import Final

from meshnode.presence import is_directory

PRIVATE: Final = 0o700
_GROUP: Final = stat.S_IRGRP | stat.S_IXGRP
_OTHERS: Final = stat.S_IROTH | stat.S_IXOTH


def make_private_directory(path: Path) -> None:
    """Make a directory of mode 0700, whatever the umask; nothing happens where it is there.

    Directories above it that are missing are made as usual: other things may come to lie there.
    """
    if not is_directory(path):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.mkdir(mode=PRIVATE, exist_ok=True)


def find_exposure(path: Path) -> str:
    """The command that keeps other users out of a directory; "" where they are out, or the directory cannot be looked at."""
    try:
        found = path.stat()
    except OSError:
        return ""
    name = shlex.quote(str(path))
    if found.st_uid == os.geteuid():
        return f"chmod 700 {name}" if found.st_mode & (_GROUP | _OTHERS) else ""
    if not found.st_mode & _OTHERS:
        return ""  # the group is how this process gets in
    is_group_enough = found.st_gid in {os.getegid(), *os.getgroups()} and found.st_mode & _GROUP
    return f"chmod o= {name}" if is_group_enough else f"chown {os.geteuid()} {name} && chmod 700 {name}"
