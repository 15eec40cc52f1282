"""Every push leaves a pack; `repo optimize` makes few of many while clients clone, on every replica."""

from __future__ import annotations

import os
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from meshnode.git.replica.upkeep import LOOSE_MIN
from tests.e2e.cluster import Cluster, git, list_refs
from tests.e2e.history import Shape, make_repository
from tests.e2e.waiting import wait_until

PUSHES = 12


def test_packs_are_combined_on_every_replica_while_clients_clone(
    cluster: Cluster, name: str, work: Path, tmp_path: Path
) -> None:
    for number in range(PUSHES):
        (work / "file.txt").write_text(f"{number}\n")
        git("commit", "--quiet", "--all", "-m", f"change {number}", cwd=work)
        git("push", "--quiet", cluster.url(1, name), "HEAD:refs/heads/main", cwd=work)
        for node in cluster.numbers:
            list_refs(cluster.url(node, name))  # packs that nobody reads may become one before they are files

    cluster.wait_consistent(name)

    def clone(number: int) -> None:
        git("clone", "--quiet", "--mirror", cluster.url(1 + number % 3, name), str(tmp_path / f"clone{number}"))
        git("fsck", "--full", cwd=tmp_path / f"clone{number}")

    with ThreadPoolExecutor() as pool:
        clones = [pool.submit(clone, number) for number in range(6)]
        answer = cluster.json("repo", "optimize", name)
        for one in clones:
            one.result()
    assert answer["ok"], answer
    assert [replica["packs_after"] for replica in answer["replicas"]] == [1, 1, 1]
    assert all(replica["packs_before"] > PUSHES // 2 for replica in answer["replicas"])
    assert cluster.json("repo", "verify", name)["ok"]
    git("clone", "--quiet", "--mirror", cluster.url(2, name), str(tmp_path / "after"))
    assert list_refs(tmp_path / "after") == list_refs(cluster.url(3, name))
    again = cluster.json("repo", "optimize", name)
    assert [replica["packs_before"] for replica in again["replicas"]] == [1, 1, 1]


def test_a_branch_for_each_push_leaves_no_file_for_each(cluster: Cluster, name: str, work: Path) -> None:
    def loose(node: int) -> int:
        return sum(len(files) for _, _, files in os.walk(cluster.replica_path(node, name) / "refs"))

    for number in range(2 * LOOSE_MIN // 3):  # fewer than four references of a push are files of their own
        commit = git("commit-tree", "HEAD^{tree}", "-p", "HEAD", "-m", str(number), cwd=work).stdout.strip()
        branches = [f"{commit}:refs/heads/task/{number}/{part}" for part in range(3)]
        git("push", "--quiet", cluster.url(1, name), *branches, cwd=work)
    cluster.wait_consistent(name)
    wait_until(lambda: max(map(loose, cluster.numbers)) <= LOOSE_MIN, deadline_s=120, what="references are packed")
    assert cluster.json("repo", "optimize", name)["ok"]
    for node in cluster.numbers:
        assert loose(node) == 0
        assert list_refs(cluster.replica_path(node, name)) == list_refs(cluster.url(node, name))
    assert cluster.json("repo", "verify", name)["ok"]


def test_clones_of_a_repository_in_one_large_pack_go_by_its_bitmap_and_get_no_more_than_they_asked_for(
    cluster: Cluster, name: str, tmp_path: Path
) -> None:
    source = make_repository(tmp_path / "source.git", Shape(commits=2_000, branches=0, tags=0))
    url, fork = cluster.url(1, name), cluster.url(2, f"{name}-fork")

    def get(*arguments: str, cwd: Path = tmp_path) -> bool:
        """Whether the server sent a stretch of its pack as it is, which takes a bitmap."""
        said = git(arguments[0], "--progress", *arguments[1:], cwd=cwd).stderr
        assert "warning" not in said
        return re.search(r"pack-reused [1-9]", said) is not None

    def count(place: str) -> int:
        git("fsck", "--full", cwd=tmp_path / place)
        return len(git("cat-file", "--batch-all-objects", "--batch-check", cwd=tmp_path / place).stdout.splitlines())

    def reachable(tip: str) -> int:
        return len(git("rev-list", "--objects", tip, cwd=source).stdout.splitlines())

    commits = git("rev-list", "--first-parent", "main", cwd=source).stdout.split()
    half = commits[len(commits) // 2]
    git("push", "--quiet", url, f"{half}:refs/heads/main", cwd=source)
    cluster.meshnode("repo", "fork", name, f"{name}-fork")
    get("clone", "--bare", url, "early")
    git("push", "--quiet", url, "main", cwd=source)
    cluster.wait_consistent(name)
    assert cluster.json("repo", "optimize", name)["ok"]

    assert get("clone", "--bare", url, "whole")
    assert get("clone", "--bare", fork, "fork")
    assert not get("fetch", url, "main:main", cwd=tmp_path / "early")
    assert not get("clone", "--bare", "--filter=blob:none", url, "partial")
    assert not get("clone", "--bare", "--depth=1", url, "shallow")
    assert [count("whole"), count("early"), count("fork")] == [reachable("main"), reachable("main"), reachable(half)]

    later = git("commit-tree", "main^{tree}", "-p", "main", "-m", "later", cwd=source).stdout.strip()
    git("push", "--quiet", url, f"{later}:refs/heads/main", cwd=source)
    assert get("clone", "--bare", url, "later")
    assert count("later") == reachable(later)
    assert cluster.json("repo", "verify", name)["ok"]
