"""Gives each node of a cluster its share of one machine's processors and no more, as `docker run --cpus` does.

Source: cgroups(7); the kernel's sched-bwc.rst (version 1) and cgroup-v2.rst.
"""

import os
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

_ROOT = Path("/sys/fs/cgroup")
_PERIOD_US = 100_000


@contextmanager
def limited(cluster):
    """Limit every node, with the processes that it starts from now on; gives words for what was done. Only root can."""
    cores = os.cpu_count() / len(cluster.numbers)
    with ExitStack() as stack:
        try:
            for node in cluster.numbers:
                stack.enter_context(_group(cluster.pid(node), cores))
            told = f"{cores:.2f} cores each"
        except OSError as error:
            stack.close()
            told = f"none ({error.strerror})"
        yield told


@contextmanager
def _group(pid, cores):
    is_v1 = (_ROOT / "cpu" / "cpu.cfs_quota_us").exists()
    parent = _ROOT / "cpu" if is_v1 else _ROOT
    group, quota_us = parent / f"meshnode-bench-{pid}", round(cores * _PERIOD_US)
    group.mkdir()
    try:
        if is_v1:
            (group / "cpu.cfs_period_us").write_text(str(_PERIOD_US))
            (group / "cpu.cfs_quota_us").write_text(str(quota_us))
        else:
            (group / "cpu.max").write_text(f"{quota_us} {_PERIOD_US}")
        (group / "cgroup.procs").write_text(str(pid))
        yield
    finally:
        while members := (group / "cgroup.procs").read_text().split():
            for member in members:
                with suppress(ProcessLookupError):
                    (parent / "cgroup.procs").write_text(member)
        group.rmdir()
