"""A flood fills the equal disks of all nodes at once: pushes are refused, and all else that people need goes on."""

from __future__ import annotations

import os
import shutil
import subprocess
from contextlib import ExitStack

import pytest

from tests.bench.push_load import PushLoad
from tests.e2e.cluster import git, running_cluster
from tests.e2e.filling import count_pushed, flood_until_refused
from tests.e2e.waiting import wait_until

SLUGS = [f"flood/{number}" for number in range(8)]
DISK = "size=48m,mode=700"
OLD_BYTES, NEW_BYTES = 28 << 20, 16 << 20
"""Two repositories that a disk has room for only one after the other."""
TURNS_MAX = 40


@pytest.fixture
def cluster(tmp_path):
    """With a small disk for each node."""
    with ExitStack() as mounts, running_cluster(tmp_path / "mesh") as made:
        made.down()
        for node in made.numbers:
            place = made.node_path(node)
            kept = place.rename(tmp_path / place.name)
            place.mkdir()
            subprocess.run(["mount", "-t", "tmpfs", "-o", DISK, "meshnode-test", str(place)], check=True)
            mounts.callback(subprocess.run, ["umount", "--lazy", str(place)], check=True)
            shutil.copytree(kept, place, dirs_exist_ok=True)
        made.up()
        yield made


def commit_noise(work, size_bytes: int) -> None:
    git("init", "--quiet", "--initial-branch=main", str(work))
    (work / "noise").write_bytes(os.urandom(size_bytes))
    git("add", "noise", cwd=work)
    git("commit", "--quiet", "-m", "noise", cwd=work)


def test_full_disks_are_read_from_also_after_a_kill_and_a_deletion_makes_room(cluster, tmp_path):
    ports = [cluster.http_port(node) for node in cluster.numbers]
    commit_noise(tmp_path / "old", OLD_BYTES)
    git("push", "--quiet", cluster.url(1, "old/large"), "main", cwd=tmp_path / "old")
    load = PushLoad(SLUGS, len(SLUGS), has_pictures=True)
    load.begin(ports)
    pushed = flood_until_refused(load, ports, reason="no space left on device", turns_max=TURNS_MAX)
    assert count_pushed(cluster, SLUGS, tmp_path / "full") == pushed
    commit_noise(tmp_path / "new", NEW_BYTES)
    push = ("push", "--quiet", cluster.url(1, "new/one"), "main")
    assert "no space left on device" in git(*push, cwd=tmp_path / "new", check=False).stderr
    for node in cluster.numbers:
        cluster.kill(node)
    cluster.up()
    assert count_pushed(cluster, SLUGS, tmp_path / "killed") == pushed

    cluster.meshnode("repo", "delete", "old/large", "--yes", "--purge")
    wait_until(
        lambda: git(*push, cwd=tmp_path / "new", check=False).returncode == 0, deadline_s=60, what="there is room"
    )
    for slug in SLUGS:
        cluster.wait_consistent(slug)
