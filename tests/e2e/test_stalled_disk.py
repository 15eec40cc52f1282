"""A disk hangs, or the log does, while the node goes on answering."""

from __future__ import annotations

import fcntl
import os
from pathlib import Path

from meshnode.core.placement import leader_rank
from tests.e2e import sick_disk
from tests.e2e.cluster import git, list_refs, running_cluster
from tests.e2e.raw import send
from tests.e2e.waiting import wait_until

NAME = "team/stalled"


def test_a_push_is_taken_without_the_node_and_operators_are_told(tmp_path: Path, work: Path) -> None:
    with running_cluster(tmp_path / "mesh", environment=sick_disk.environment()) as cluster:
        leader, _, other = sorted(cluster.numbers, key=lambda node: leader_rank(NAME, f"n{node}"))

        def metrics() -> str:
            return send(cluster.http_port(leader), "GET", "/metrics").body.decode()

        git("push", "--quiet", cluster.url(leader, NAME), "main", cwd=work)
        cluster.wait_consistent(NAME)
        git("commit", "--quiet", "--allow-empty", "-m", "two", cwd=work)
        tip = git("rev-parse", "main", cwd=work).stdout.strip()
        with sick_disk.hanging(cluster.node_path(leader)):
            git("push", "--quiet", cluster.url(other, NAME), "main", cwd=work)
            wait_until(lambda: "meshnode_disk_stalled 1.0" in metrics(), what="the node knows")
            assert list_refs(cluster.url(leader, NAME))["refs/heads/main"] == tip
            wait_until(
                lambda: f"n{leader}: its disk takes no writes" in cluster.meshnode("cluster", "status").stderr,
                what="the cluster's status says it",
            )
        wait_until(lambda: "meshnode_disk_stalled 0.0" in metrics(), what="the disk works again")
        cluster.wait_consistent(NAME)
        assert git("rev-parse", "main", cwd=cluster.replica_path(leader, NAME)).stdout.strip() == tip


def test_a_node_whose_log_nobody_reads_goes_on_serving(tmp_path: Path, work: Path) -> None:
    os.mkfifo(tmp_path / "log")
    reader = os.open(tmp_path / "log", os.O_RDWR)
    fcntl.fcntl(reader, fcntl.F_SETPIPE_SZ, 4_096)
    environment = {"MESHNODE_LOG__FILE": str(tmp_path / "log")}
    try:
        with running_cluster(tmp_path / "mesh", nodes=1, environment=environment) as cluster:
            git("push", "--quiet", cluster.url(1, NAME), "main", cwd=work)
            for _ in range(20):  # each leaves a line of 500 bytes
                refs = send(cluster.http_port(1), "GET", f"/{NAME}.git/info/refs?service=git-upload-pack")
                assert b"refs/heads/main" in refs.body
    finally:
        os.close(reader)
