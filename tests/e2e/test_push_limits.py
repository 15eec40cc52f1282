"""The limits of a push hold for a push, and not for what many of them have brought."""

from __future__ import annotations

from pathlib import Path
from random import Random

from tests.e2e.cluster import git, running_cluster

NAME = "team/grown"


def test_a_replica_is_repaired_that_missed_more_than_a_push_may_bring(work: Path, tmp_path: Path) -> None:
    with running_cluster(tmp_path / "mesh", environment={"MESHNODE_PUSH__PACK_BYTES_MAX": "400000"}) as cluster:
        cluster.meshnode("repo", "create", NAME)
        cluster.stop(3)
        for number in range(3):
            (work / "noise").write_bytes(Random(number).randbytes(300_000))
            git("add", "noise", cwd=work)
            git("commit", "--quiet", "-m", "noise", cwd=work)
            git("push", "--quiet", cluster.url(1, NAME), "main", cwd=work)
        cluster.start(3)
        cluster.wait_consistent(NAME)
        git("fsck", "--connectivity-only", cwd=cluster.replica_path(3, NAME))
