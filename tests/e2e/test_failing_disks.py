"""Disks give I/O errors while the last pushes are in the redo log alone."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.bench.push_load import PushLoad
from tests.e2e import sick_disk
from tests.e2e.cluster import Cluster, git, list_refs, running_cluster
from tests.e2e.waiting import wait_until


@pytest.fixture(scope="module")
def sick(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("failing") / "mesh", environment=sick_disk.environment()) as cluster:
        yield cluster


class Writer:
    """Of a new repository."""

    def __init__(self, cluster: Cluster, slug: str) -> None:
        self._cluster, self._slug, self._load = cluster, slug, PushLoad([slug], 1)
        self._load.begin([cluster.http_port(1)])
        cluster.wait_consistent(slug)
        self.paths = {node: cluster.replica_path(node, slug) for node in cluster.numbers}

    def push(self, count: int) -> None:
        self._load.prepare(count)
        self._load.run([self._cluster.http_port(1)])
        assert self._load.failures == []

    def check(self) -> None:
        """Every replica comes to have the last push; one may be replaced meanwhile."""
        ((_, branch, tip),) = self._load.tips()

        def is_whole() -> bool:
            for node, path in self.paths.items():
                assert list_refs(self._cluster.url(node, self._slug)).get(branch) == tip
                assert list_refs(path).get(branch) == tip
                git("--git-dir", str(path), "fsck", "--full")
            return self._cluster.is_consistent(self._slug)

        wait_until(is_whole, deadline_s=60, what="all replicas have the last push")


def wait_for_checkpoint(cluster: Cluster, node: int, *, may_fail_at: Path | None = None) -> None:
    def has_failed() -> bool:
        lines = cluster.log(node).splitlines() if may_fail_at else ()
        return any("checkpoint_failed" in line and str(may_fail_at) in line for line in lines)

    redo = cluster.node_path(node) / "redo"
    wait_until(lambda: not any(redo.iterdir()) or has_failed(), what=f"a checkpoint of n{node}")


def test_no_push_is_lost_where_all_disks_are_away_for_a_while(sick: Cluster) -> None:
    writer = Writer(sick, "failing/all")
    writer.push(10)
    with ExitStack() as errors:
        for node, path in writer.paths.items():
            errors.enter_context(sick_disk.failing(sick.node_path(node), "open", path))
        for node, path in writer.paths.items():
            wait_for_checkpoint(sick, node, may_fail_at=path)
    writer.check()


def test_a_replica_that_stays_unreadable_is_replaced_and_holds_up_no_checkpoint(sick: Cluster) -> None:
    writer = Writer(sick, "failing/one")
    writer.push(10)
    place, history = sick.node_path(2), writer.paths[2] / "mesh" / "history"
    with sick_disk.failing(place, "open", history):
        writer.push(1)
        wait_until(lambda: any((place / "damaged").glob(f"*{writer.paths[2].name}*")), what="it is set aside")
    wait_for_checkpoint(sick, 2)
    writer.check()


def test_a_failed_sync_is_in_the_status_until_the_files_are_written_anew(sick: Cluster) -> None:
    writer = Writer(sick, "failing/sync")

    def is_told() -> bool:
        return "n3: its disk takes no writes (files could not be synced" in sick.meshnode("cluster", "status").stderr

    wait_for_checkpoint(sick, 3)  # that of many files syncs none of them by itself
    with sick_disk.failing(sick.node_path(3), "sync", writer.paths[3]):
        writer.push(1)
        wait_until(is_told, what="the status says it")
    wait_until(lambda: not is_told(), what="the files are mended")
    writer.check()
