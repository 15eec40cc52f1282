"""Removes lock files that nobody holds any more, so that a crash of somebody's git keeps no write away for good.

    a lock file in a replica --> old enough? --> no git of others at work there? --> removed, and told in the log

Rule: no process of this node may hold the locks that are looked for: the caller has the replica's lock, or for those of
housekeeping is the only one at it. That the file is empty and closed says nothing (`git/process/at_work.py`), nor does its
age alone: it keeps this from looking at processes for a lock that goes by itself.

Source: gitrepository-layout(5); names as git's refs/files-backend.c, shallow.c, commit-graph.c, midx.c and builtin/gc.c give them.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from meshnode.git.disk import durable
from meshnode.git.disk.names import find_names
from meshnode.git.process.at_work import git_at_work
from meshnode.presence import is_directory

log = logging.getLogger("meshnode.git")

LEFT_AFTER_S: Final = 10.0
"""Age from which on a lock is taken for left behind: longer than git holds any of these locks, since packing 50,000
references takes 0.1 s."""
CHANGES: Final = (
    "HEAD.lock",
    "packed-refs.lock",
    "packed-refs.new",
    "config.lock",
    "index.lock",
    "shallow.lock",
    "gc.pid",
    "gc.pid.lock",
    "refs/**/*.lock",
)
"""Locks that keep references from being changed, and those that nobody here needs."""
HOUSEKEEPING: Final = (
    "objects/info/commit-graph.lock",
    "objects/info/commit-graphs/*.lock",
    "objects/pack/multi-pack-index.lock",
    "objects/maintenance.lock",
)
"""Locks that keep packs from being looked after."""


def remove_left_locks(
    git_dir: Path, node_lock: Path, places: Sequence[str] = CHANGES, *, left_after_s: float = LEFT_AFTER_S
) -> list[str]:
    """Remove what nobody holds; the names, relative to the repository. `node_lock` as of `git_at_work`.

    Raises OSError: one cannot be removed.
    """
    left = [path for path in find_names(git_dir, places) if _age_s(path) >= left_after_s]
    if not left:
        return []
    names = sorted(str(path.relative_to(git_dir)) for path in left)
    if pid := git_at_work(git_dir, node_lock):
        log.warning("locks_in_use", extra={"repository": git_dir.name, "locks": names, "pid": pid})
        return []
    for path in left:
        if is_directory(path):  # nobody's lock, and in the way of one
            durable.remove_directory(path)
        else:
            durable.unlink(path, is_missing_fine=True)
    log.warning("left_locks_removed", extra={"repository": git_dir.name, "locks": names})
    return names


def _age_s(path: Path) -> float:
    try:
        return time.time() - path.lstat().st_mtime
    except FileNotFoundError:
        return 0.0
