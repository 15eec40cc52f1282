"""Limits the memory of a process that is running already: a preexec_fn would cost the vfork. Packs that git maps do not count.

Source: getrlimit(2) RLIMIT_DATA; proc_tid_children(5); proc_pid_oom_score_adj(5).
"""

from __future__ import annotations

import resource
from contextlib import suppress
from pathlib import Path


def set_limit(pid: int, bytes_max: int) -> bool:
    """Limit a process that is not reaped, and those that it will start; False where it has a lower limit, which stays."""
    with suppress(OSError):
        soft, hard = resource.prlimit(pid, resource.RLIMIT_DATA)
        if not 0 <= soft < bytes_max:
            resource.prlimit(pid, resource.RLIMIT_DATA, (bytes_max, hard))
            return True
    return False


def kill_first(pid: int) -> None:
    """Where memory runs out, have the kernel end this process or its children before the node, which is larger than most of them."""
    with suppress(OSError), open(f"/proc/{pid}/oom_score_adj", "wb", buffering=0) as file:  # noqa: PTH123 - for each spawn
        file.write(b"1000")


def limit_children(pid: int, bytes_max: int) -> None:
    """Limit those that it had started before, where the kernel names them."""
    with suppress(OSError):
        for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            set_limit(int(child), bytes_max)
