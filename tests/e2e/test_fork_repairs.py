"""Forks take no more room on a node that was filled anew than on those where they were made."""

from __future__ import annotations

import shutil
from pathlib import Path

from tests.e2e.cluster import git, list_refs, running_cluster

FORKS = ("task/behind", "task/ahead", "task/same", "task/of-a-fork")


def packed_bytes(replica: Path) -> int:
    return sum(pack.stat().st_size for pack in replica.glob("objects/pack/*.pack"))


def test_forks_share_their_parents_objects_on_a_new_disk(tmp_path: Path, source: Path) -> None:
    work = tmp_path / "work"
    git("clone", "--quiet", "--branch", "main", str(source), str(work))
    with running_cluster(tmp_path / "mesh") as cluster:

        def commit_to(name: str) -> None:
            git("commit", "--quiet", "--allow-empty", "-m", name, cwd=work)
            git("push", "--quiet", cluster.url(1, name), "HEAD:refs/heads/main", cwd=work)

        git("push", "--quiet", "--mirror", cluster.url(1, "team/app"), cwd=source)
        cluster.meshnode("repo", "fork", "team/app", "task/behind")
        commit_to("team/app")
        for name in ("task/ahead", "task/same"):
            cluster.meshnode("repo", "fork", "team/app", name)
        commit_to("task/ahead")
        cluster.meshnode("repo", "fork", "task/ahead", "task/of-a-fork")

        cluster.stop(3)
        shutil.rmtree(cluster.node_path(3) / "repositories")
        cluster.start(3)
        for name in FORKS:
            cluster.wait_consistent(name)
            replica = cluster.replica_path(3, name)
            assert packed_bytes(replica) < 1_000 < packed_bytes(cluster.replica_path(3, "team/app")) / 10
            assert list_refs(replica) == list_refs(cluster.url(1, name))
            git("fsck", "--no-dangling", cwd=replica)
