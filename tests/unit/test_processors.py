"""A node in a container goes by the processors that it may use."""

from __future__ import annotations

import subprocess
import sys

import pytest

from meshnode.config.processors import find_limit

OLD = "9:name=systemd:/\n3:cpuset:/\n2:cpu,cpuacct:/docker/abc\n0::/\n"


def old(group, quota):
    return {f"cpu,cpuacct/{group}/cpu.cfs_quota_us": quota, f"cpu,cpuacct/{group}/cpu.cfs_period_us": "100000\n"}


@pytest.mark.parametrize(
    ("groups", "files", "limit"),
    [
        ("0::/\n", {"cpu.max": "200000 100000\n"}, 2),
        ("0::/\n", {"cpu.max": "25000 10000\n"}, 3),
        ("0::/\n", {"cpu.max": "10000 100000\n"}, 1),
        ("0::/\n", {"cpu.max": "max 100000\n"}, None),
        ("0::/a/b:c\n", {"a/b:c/cpu.max": "800000 100000\n"}, 8),
        ("0::/a/b\n", {"a/cpu.max": "400000 100000\n", "a/b/cpu.max": "800000 100000\n"}, 4),
        ("0::/a/b\n", {"a/cpu.max": "400000 100000\n", "a/b/cpu.max": "max 100000\n"}, 4),
        (OLD, old("docker/abc", "300000\n"), 3),
        (OLD, old(".", "300000\n"), 3),
        (OLD, old("docker/abc", "-1\n"), None),
        (OLD, {}, None),
        ("0::/\n", {"cpu.max": "100000 0\n"}, None),
        ("0::/\n", {"cpu.max": ""}, None),
        ("nonsense", {}, None),
    ],
)
def test_the_tightest_group_decides(groups, files, limit, tmp_path):
    for name, text in {"groups": groups, **files}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert find_limit(tmp_path / "groups", tmp_path) == limit


def test_a_machine_that_tells_of_no_groups_has_no_limit(tmp_path):
    assert find_limit(tmp_path / "groups", tmp_path) is None


IN_A_CONTAINER = """
import asyncio, os, pathlib, sys
files = {"/proc/self/cgroup": b"0::/", "/sys/fs/cgroup/cpu.max": b"%d 1" % int(sys.argv[1])}
read = pathlib.Path.read_bytes
pathlib.Path.read_bytes = lambda path: files.get(str(path)) or read(path)
os.sched_getaffinity = lambda _: range(int(sys.argv[2]))
os.cpu_count = lambda: int(sys.argv[3])
from meshnode.git.process import command, input_turns
threads = asyncio.run(command.GitCommands().run(["config", "pack.threads"], git_dir=None))
print(input_turns.AT_ONCE, threads.stdout.decode())
"""


@pytest.mark.parametrize(
    ("limit_affinity_machine", "packs_threads"),
    [("3 64 64", "3 3"), ("-1 3 64", "3 3"), ("32 64 64", "32 20"), ("6 8 8", "6 4"), ("-1 8 8", "8")],
)
def test_packs_at_once_and_threads_of_git_go_by_the_part_of_the_machine(limit_affinity_machine, packs_threads):
    command = [sys.executable, "-c", IN_A_CONTAINER, *limit_affinity_machine.split()]
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=120)
    assert done.stdout.split() == packs_threads.split()
