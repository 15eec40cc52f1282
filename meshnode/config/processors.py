"""How many processors this process can keep busy. A container with a limit sees all of its machine's, and may use a few.

Source: cgroups(7); the kernel's cgroup-v2.rst (cpu.max) and sched-bwc.rst (version 1).
"""

from __future__ import annotations

import math
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Final


def find_limit(groups: Path = Path("/proc/self/cgroup"), mounts: Path = Path("/sys/fs/cgroup")) -> int | None:
    """The least that a control group of this process allows, rounded up to whole processors; None where none can be read."""
    try:
        lines = os.fsdecode(groups.read_bytes()).splitlines()
    except OSError:
        return None
    return min((limit for line in lines for limit in _limits(line, mounts)), default=None)


def _limits(line: str, mounts: Path) -> Iterator[int]:
    """Those of a group and all above it. A container may have its own group mounted as the topmost, under whatever name it is told."""
    controllers, _, name = line.partition(":")[2].partition(":")
    if not controllers:
        top, files = mounts, ["cpu.max"]
    elif "cpu" in controllers.split(","):
        top, files = mounts / controllers, ["cpu.cfs_quota_us", "cpu.cfs_period_us"]
    else:
        return
    group = PurePosixPath(name.lstrip("/"))
    for one in (group, *group.parents):
        with suppress(OSError, ValueError):  # no such group, or "max"
            quota_us, period_us = map(int, b" ".join((top / one / file).read_bytes() for file in files).split())
            if quota_us > 0 and period_us > 0:
                yield math.ceil(quota_us / period_us)


MACHINE: Final = os.cpu_count() or 1
"""All that there are, as git counts them."""
PROCESSORS: Final = min(len(os.sched_getaffinity(0)), find_limit() or MACHINE)
"""Those that it may run on and has time for, as it was when the process began."""
