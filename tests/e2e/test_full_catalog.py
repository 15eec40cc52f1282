"""Floods fill etcd: with the manual's settings it has room. Where a catalog is full, everything says so until it is mended."""

from __future__ import annotations

import asyncio
import json
import re
import subprocess
from contextlib import closing, suppress

import pytest

from meshnode.catalog.etcd_room import WARN_PART
from tests.bench.push_load import PushLoad
from tests.contract.etcd_cluster import EtcdCluster
from tests.e2e.cluster import git, running_cluster
from tests.e2e.command import ROOT
from tests.e2e.filling import count_pushed, flood_until_refused
from tests.e2e.raw import send
from tests.e2e.waiting import wait_until

SLUGS = [f"flood/{number}" for number in range(8)]
QUOTA_BYTES = 1 << 20
TURNS_MAX = 200
WRITE_BYTES = 1_400
"""What the manual reckons with for a write that is not compacted yet."""
MANUAL = (ROOT / "docs/OPERATIONS.md").read_text()


@pytest.fixture
def etcd(tmp_path):
    with closing(EtcdCluster(tmp_path / "etcd", 1, options=[f"--quota-backend-bytes={QUOTA_BYTES}"])) as made:
        made.start()
        asyncio.run(made.leader())
        yield made


def figure(port: int, name: str) -> float:
    return float(re.search(rf"^{name} (\S+)", send(port, "GET", "/metrics").body.decode(), re.MULTILINE)[1])


def test_the_settings_of_the_manual_and_of_compose_hold_a_million_repositories_under_a_flood():
    flags = dict(re.findall(r"--([\w-]+)=(\w+)", re.search(r"^    --auto-compaction.*", MANUAL, re.MULTILINE)[0]))
    variables = re.findall(r'^    ETCD_(\w+): "?(\w+)', (ROOT / "deploy/compose.yaml").read_text(), re.MULTILINE)
    assert {name.lower().replace("_", "-"): value for name, value in variables} == flags
    retention = flags["auto-compaction-retention"]
    history_s = 2 * int(retention[:-1]) * {"s": 1, "m": 60, "h": 3_600}[retention[-1]]
    assert 1_000_000 * 1_000 + history_s * 1_000 * WRITE_BYTES < WARN_PART * int(flags["quota-backend-bytes"])


def test_an_etcd_that_a_flood_has_filled_is_told_of_until_the_steps_of_the_manual_mend_it(etcd, tmp_path):
    def control(*arguments: str) -> str:
        return asyncio.run(etcd.control(*arguments))

    def doctor(*arguments: str) -> tuple[int, dict[str, dict]]:
        done = cluster.meshnode("doctor", "--json", *arguments, check=False)
        return done.returncode, {one["check"]: one for one in json.loads(done.stdout)}

    def wait_until_told(*, is_full: bool) -> None:
        wait_until(
            lambda: all(figure(port, "meshnode_catalog_full") == is_full for port in ports),
            deadline_s=60,
            what="every node has asked etcd",
        )
        assert cluster.json("cluster", "status")["catalog_full"] is is_full

    with running_cluster(tmp_path / "mesh", catalog=etcd.url) as cluster:
        ports = [cluster.http_port(node) for node in cluster.numbers]
        one_node = ("--config", str(cluster.node_path(1) / "meshnode.toml"))
        load = PushLoad(SLUGS, len(SLUGS))
        load.begin(ports)
        size, quota = re.search(r"expr: (etcd_\w+) / (etcd_\w+) >", MANUAL).groups()
        member = etcd.members[0].client_port
        before_bytes = figure(member, size)
        pushed = flood_until_refused(load, ports, reason="etcd is full", turns_max=TURNS_MAX)
        wait_until_told(is_full=True)
        assert figure(member, size) / figure(member, quota) > 0.7
        assert (figure(member, size) - before_bytes) / pushed < 1.5 * WRITE_BYTES
        for code, checks in (doctor(), doctor(*one_node)):
            assert (code, checks["catalog room"]["status"]) == (1, "fail")
            assert [one for one in checks.values() if "read and written" in one["detail"]] == []
        assert count_pushed(cluster, SLUGS, tmp_path / "clones") == pushed

        (status,) = json.loads(control("endpoint", "status", "-w", "json"))
        control("compact", "--physical", str(status["Status"]["header"]["revision"]))
        control("defrag")
        control("alarm", "disarm")
        git("push", "--quiet", cluster.url(1, SLUGS[0]), "main:refs/heads/mended", cwd=tmp_path / "clones/0")
        wait_until_told(is_full=False)
        assert "catalog room" not in doctor()[1] | doctor(*one_node)[1]


@pytest.fixture
def disk(tmp_path):
    place = tmp_path / "disk"
    place.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m,mode=700", "meshnode-test", str(place)], check=True)
    yield place
    subprocess.run(["umount", "--lazy", str(place)], check=True)


def test_a_cluster_on_one_disk_that_something_else_fills_is_read_from_and_says_what_is_wrong(disk, work, tmp_path):
    def is_told() -> bool:
        with suppress(OSError), (disk / "ballast").open("ab", buffering=0) as ballast:  # again: nodes tidy up
            while True:
                ballast.write(bytes(4096))
        status = cluster.json("cluster", "status")
        return status["catalog_full"] and not any(node["online"] for node in status["nodes"])

    def push(branch: str) -> subprocess.CompletedProcess[str]:
        return git("push", cluster.url(1, "team/app"), f"HEAD:refs/heads/{branch}", cwd=work, check=False)

    with running_cluster(disk / "mesh") as cluster:
        assert push("main").returncode == 0
        cluster.wait_consistent("team/app")
        wait_until(is_told, what="no lease can be renewed")
        for node in cluster.numbers:
            git("clone", "--quiet", "--bare", cluster.url(node, "team/app"), str(tmp_path / f"clone-{node}"))
        wait_until(lambda: "catalog's file is full" in push("refused").stderr, what="a push is told why")
        warnings = str(cluster.json("cluster", "status")["warnings"])
        assert ("catalog's file is full" in warnings, "node remove" in warnings) == (True, False)
        assert "node remove" not in cluster.meshnode("doctor", "--json", check=False).stdout

        (disk / "ballast").unlink()
        wait_until(lambda: push("later").returncode == 0, what="a push is taken")
        wait_until(lambda: not cluster.json("cluster", "status")["catalog_full"], what="it has room")
