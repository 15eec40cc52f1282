"""The catalog is gone: made again from the disks, with what every node had and nothing that was deleted."""

from __future__ import annotations

import json
import shutil
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from meshnode.core.formats import LEVEL_NEWEST
from tests.e2e.cluster import Cluster, find_base_port, git, list_refs, running_cluster
from tests.e2e.command import ROOT
from tests.e2e.waiting import wait_until


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    environment = {"MESHNODE_IMPORTS__ALLOWED_NETWORKS": "127.0.0.1", "MESHNODE_IMPORTS__MIRROR_INTERVAL_MS": "1000"}
    with running_cluster(tmp_path / "mesh", environment=environment) as running:
        yield running


def commit(work: Path, text: str) -> str:
    git("commit", "--quiet", "--allow-empty", "-m", text, cwd=work)
    return git("rev-parse", "HEAD", cwd=work).stdout.strip()


def lose_catalog(cluster: Cluster) -> None:
    """Stop everything and remove the catalog, as a lost disk of etcd's would."""
    cluster.down()
    for path in cluster.data.glob("catalog.db*"):
        path.unlink()


def settings_version(cluster: Cluster) -> list[int | None]:
    """The version of the cluster's settings that each node runs with."""
    return [node["applied_version"] for node in cluster.json("cluster", "settings")["nodes"]]


def by_name(answer: dict[str, Any]) -> dict[str, dict[str, Any]]:
    return {one["name"]: one for one in answer["repositories"] if one["state"] == "active"}


def test_a_lost_catalog_is_rebuilt_from_the_disks_and_everything_heals(cluster: Cluster, work: Path) -> None:
    git("push", "--quiet", cluster.url(1, "team/one"), "main", cwd=work)
    git("push", "--quiet", cluster.url(2, "team/gone"), "main", cwd=work)
    git("push", "--quiet", cluster.url(2, "team/old"), "main", cwd=work)
    cluster.meshnode("repo", "create", "team/empty", "--object-format", "sha256")
    cluster.meshnode("repo", "fork", "team/one", "team/fork")
    for name in ("team/one", "team/gone", "team/old", "team/empty", "team/fork"):
        cluster.wait_consistent(name)
    own = cluster.json("repo", "factor", "team/fork", "3")["partition"]
    notes = [cluster.node_path(node) / "families.json" for node in cluster.numbers]
    wait_until(lambda: all(note.exists() for note in notes), what="every node has noted where the family lives")
    before = cluster.repository("team/fork")
    assert before["partition"] == own
    cluster.meshnode("cluster", "settings", "set", "scrub.slots=2")
    wait_until(lambda: settings_version(cluster) == [1, 1, 1], what="every node has heard of it")

    cluster.kill_at_rest(3)  # n3 misses a push, a rename and a delete
    tip = commit(work, "without n3")
    git("push", "--quiet", cluster.url(1, "team/one"), "main", cwd=work)
    cluster.meshnode("repo", "rename", "team/old", "team/new")
    cluster.meshnode("repo", "delete", "team/gone", "--yes")
    generation = cluster.generation("team/one")
    lose_catalog(cluster)

    refused = cluster.meshnode("up", "--detach", check=False)
    assert refused.returncode == 5
    assert "catalog rebuild" in refused.stderr
    planned = cluster.json("catalog", "rebuild", "--dry-run")
    assert planned["keys_written"] is None
    assert planned["settings"] == {"version": 1, "values": {"scrub.slots": 2}}
    assert [one["what"] for one in planned["not_restored"] if "configurations" in one["what"]]
    told = cluster.meshnode("catalog", "rebuild", "--dry-run").stdout  # people hear what is decided, and why
    assert "team/one" in told
    assert "highest published one: applied by n1, n2, n3" in told
    assert "nothing was written" in told
    assert cluster.meshnode("up", "--detach", check=False).returncode == 5
    done = cluster.json("catalog", "rebuild")
    assert done["repositories"] == planned["repositories"]
    found = by_name(done)
    assert set(found) == {"team/one", "team/new", "team/empty", "team/fork"}
    assert found["team/one"]["generation"] == generation
    assert set(found["team/one"]["consistent"]) == {"n1", "n2"}
    assert found["team/one"]["inconsistent"] == ["n3"]
    assert "highest published" in found["team/one"]["reason"]
    assert {name for name, one in found.items() if one["partition"] == own} == {"team/one", "team/fork"}
    assert any("its own factor is not known" in doubt for doubt in done["doubts"])
    assert cluster.json("catalog", "rebuild")["keys_written"] == 0, "run again, it changes nothing"

    cluster.up()
    for name in ("team/one", "team/new", "team/empty", "team/fork"):
        cluster.wait_consistent(name)
        assert cluster.meshnode("repo", "verify", name, check=False).returncode == 0
    assert settings_version(cluster) == [1, 1, 1]
    assert cluster.json("cluster", "status")["format_version"] == LEVEL_NEWEST
    assert list_refs(cluster.url(3, "team/one"))["refs/heads/main"] == tip
    assert cluster.repository("team/fork")["fork_parent_id"] == before["fork_parent_id"]
    assert cluster.repository("team/fork")["id"] == before["id"]
    assert [one["name"] for one in cluster.json("repo", "list")] == sorted(found)
    last = commit(work, "afterwards")
    git("push", "--quiet", cluster.url(3, "team/one"), "main", cwd=work)
    assert cluster.generation("team/one") == generation + 1
    for node in cluster.numbers:
        assert list_refs(cluster.url(node, "team/one"))["refs/heads/main"] == last


def test_a_restored_backup_is_noticed_and_brought_up_to_what_the_disks_have(
    cluster: Cluster, work: Path, tmp_path: Path
) -> None:
    for name in ("team/one", "team/old", "team/gone", "team/still", "team/source"):
        git("push", "--quiet", cluster.url(1, name), "main", cwd=work)
        cluster.wait_consistent(name)
    cluster.meshnode("repo", "config", "team/one", "set", "receive.denyDeletes=true")
    for name in ("team/detached", "team/mirror"):
        cluster.meshnode("repo", "import", "--mirror", cluster.url(1, "team/source"), name)
    cluster.meshnode("cluster", "settings", "set", "scrub.slots=2")
    backup = tmp_path / "catalog.bak"
    copy_database(cluster.data / "catalog.db", backup)
    cluster.meshnode("cluster", "settings", "set", "scrub.slots=3")
    wait_until(lambda: settings_version(cluster) == [2, 2, 2], what="every node has heard of it")
    git("push", "--quiet", cluster.url(1, "team/source"), "main:topic", cwd=work)
    wait_until(lambda: "refs/heads/topic" in list_refs(cluster.url(1, "team/mirror")), what="the mirror follows")
    cluster.meshnode("repo", "detach", "team/detached")
    tip = commit(work, "after the backup")
    git("push", "--quiet", cluster.url(1, "team/detached"), "main", cwd=work)
    cluster.kill_at_rest(3)
    git("push", "--quiet", cluster.url(1, "team/one"), "main", cwd=work)
    git("push", "--quiet", cluster.url(2, "team/new"), "main", cwd=work)
    cluster.meshnode("repo", "rename", "team/old", "team/renamed")
    git("push", "--quiet", cluster.url(2, "team/old"), "main", cwd=work)
    cluster.meshnode("repo", "delete", "team/gone", "--yes")
    names = [one["name"] for one in cluster.json("repo", "list")]
    lose_catalog(cluster)
    shutil.copy(backup, cluster.data / "catalog.db")

    refused = cluster.meshnode("up", "--detach", check=False)
    assert refused.returncode != 0
    assert "catalog rebuild --dry-run" in refused.stderr
    planned = cluster.json("catalog", "rebuild", "--dry-run")
    changed = {one["name"] for one in planned["repositories"] if one["changed"]}
    assert changed == {*names, "team/gone"} - {"team/still"}
    assert cluster.json("catalog", "rebuild")["keys_written"] > 0
    assert cluster.json("catalog", "rebuild")["keys_written"] == 0

    cluster.up()
    assert [one["name"] for one in cluster.json("repo", "list")] == names
    for name in names:
        cluster.wait_consistent(name)
        assert cluster.meshnode("repo", "verify", name, check=False).returncode == 0
    for node in cluster.numbers:
        assert list_refs(cluster.url(node, "team/one"))["refs/heads/main"] == tip
    assert "true" in cluster.meshnode("repo", "config", "team/one").stdout, "what only the catalog had is there"
    assert [one["name"] for one in cluster.json("repo", "mirrors")] == ["team/mirror"]
    assert list_refs(cluster.url(1, "team/detached"))["refs/heads/main"] == tip
    assert any("detached" in doubt for doubt in by_name(planned)["team/detached"]["doubts"])
    assert settings_version(cluster) == [2, 2, 2], "the start that came too early has left the nodes' notes alone"


def test_a_node_stops_where_a_backup_is_restored_under_it(work: Path, tmp_path: Path) -> None:
    with running_cluster(tmp_path / "mesh", nodes=1) as cluster:
        git("push", "--quiet", cluster.url(1, "team/one"), "main", cwd=work)
        cluster.down()
        serve = [sys.executable, "-m", "meshnode", "serve", "--config", str(cluster.node_path(1) / "meshnode.toml")]
        with (tmp_path / "log").open("w") as log, subprocess.Popen(serve, cwd=ROOT, stderr=log) as node:
            try:
                cluster.wait_ready(1)
                copy_database(cluster.data / "catalog.db", tmp_path / "catalog.bak")
                tip = commit(work, "after the backup")
                git("push", "--quiet", cluster.url(1, "team/one"), "main", cwd=work)
                cluster.meshnode("cluster", "settings", "set", "scrub.slots=2")
                wait_until(lambda: settings_version(cluster) == [1], what="its watches are past the backup")
                copy_database(tmp_path / "catalog.bak", cluster.data / "catalog.db")
                assert node.wait(90) == 5
            finally:
                node.kill()
        assert "catalog rebuild" in (tmp_path / "log").read_text().splitlines()[-1]
        cluster.meshnode("catalog", "rebuild")
        cluster.up()
        assert list_refs(cluster.url(1, "team/one"))["refs/heads/main"] == tip


def copy_database(source: Path, target: Path) -> None:
    """What `sqlite3 SOURCE ".backup TARGET"` does."""
    with closing(sqlite3.connect(source)) as read, closing(sqlite3.connect(target)) as written:
        read.backup(written)


def test_one_node_with_the_newest_push_outweighs_two_without_it(cluster: Cluster, work: Path, tmp_path: Path) -> None:
    git("push", "--quiet", cluster.url(1, "team/one"), "main", cwd=work)
    cluster.wait_consistent("team/one")
    tip = commit(work, "newest")
    cluster.kill_at_rest(3)
    git("push", "--quiet", cluster.url(1, "team/one"), "main", cwd=work)
    cluster.wait_ready(1)
    old = cluster.replica_path(3, "team/one")
    two = cluster.replica_path(2, "team/one")
    lose_catalog(cluster)
    two.rename(tmp_path / "newest-of-n2")
    shutil.copytree(old, two, symlinks=True)  # n2 has the older copy too
    found = by_name(cluster.json("catalog", "rebuild"))["team/one"]
    assert found["consistent"] == ["n1"]
    assert found["inconsistent"] == ["n2", "n3"]
    cluster.up()
    cluster.wait_consistent("team/one")
    for node in cluster.numbers:
        assert list_refs(cluster.url(node, "team/one"))["refs/heads/main"] == tip


def test_nodes_elsewhere_are_heard_by_export_and_a_lost_one_is_given_up_by_name(
    cluster: Cluster, work: Path, tmp_path: Path
) -> None:
    git("push", "--quiet", cluster.url(1, "team/one"), "main", cwd=work)
    cluster.wait_consistent("team/one")
    running = cluster.meshnode("catalog", "export", "--data", str(cluster.node_path(2)), data=False, check=False)
    assert running.returncode != 0
    assert "stop it first" in running.stderr
    lose_catalog(cluster)
    exported = cluster.meshnode("catalog", "export", "--data", str(cluster.node_path(2)), data=False).stdout
    assert json.loads(exported)["node"] == "n2"
    (tmp_path / "n2.json").write_text(exported)
    for node in (2, 3):
        (cluster.node_path(node) / "repositories").rename(tmp_path / f"repositories-{node}")
    missing = cluster.meshnode("catalog", "rebuild", check=False)
    assert missing.returncode == 5
    assert "n2, n3" in missing.stderr
    export = ("--export", str(tmp_path / "n2.json"))
    assert "n3" in cluster.meshnode("catalog", "rebuild", *export, check=False).stderr
    done = cluster.json("catalog", "rebuild", *export, "--without", "n3")
    assert set(by_name(done)["team/one"]["consistent"]) == {"n1", "n2"}
    assert by_name(done)["team/one"]["inconsistent"] == ["n3"]
    (tmp_path / "repositories-2").rename(cluster.node_path(2) / "repositories")
    cluster.up()
    cluster.wait_consistent("team/one")
    assert cluster.meshnode("repo", "verify", "team/one", check=False).returncode == 0


def test_a_cluster_that_has_grown_is_not_rebuilt_as_it_was_made(work: Path, tmp_path: Path) -> None:
    with running_cluster(tmp_path / "mesh", nodes=1, partitions=2, base_port=find_base_port()) as cluster:
        git("push", "--quiet", cluster.url(1, "team/one"), "main", cwd=work)
        file = cluster.data / "cluster.json"
        as_made = file.read_text()
        cluster.nodes = 3
        cluster.up()
        cluster.meshnode("cluster", "factor", "3")
        wait_until(lambda: cluster.is_consistent("team/one"), what="all three have it")
        lose_catalog(cluster)
        file.write_text(as_made)  # nobody has refreshed it
        elsewhere = cluster.node_path(3).rename(tmp_path / "n3")
        refused = cluster.meshnode("catalog", "rebuild", "--dry-run", check=False)
        assert (refused.returncode, "missing=n3" in refused.stderr) == (5, True)
        elsewhere.rename(cluster.node_path(3))
        assert set(by_name(cluster.json("catalog", "rebuild"))["team/one"]["consistent"]) == {"n1", "n2", "n3"}
