"""Pushes as agents send them, one right after the other: all are read back by stock git, also behind `kill -9` of every node."""

from __future__ import annotations

import json
import socket
import subprocess
import sys
from contextlib import ExitStack

import pytest

from tests.bench.api_load import ApiLoad
from tests.bench.push_load import PushLoad
from tests.e2e.cluster import READY_S, git, list_refs, running_cluster

WRITERS, PUSHES, TAGS = 6, 15, 5


@pytest.fixture(scope="module")
def own_cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("floods") / "mesh") as cluster:
        yield cluster


@pytest.mark.parametrize(
    ("repositories", "manners"),
    [
        (1, ()),
        (WRITERS, ()),
        (WRITERS, ("is_roaming",)),
        (WRITERS, ("is_roaming", "is_thin")),
        (2, ("is_roaming", "is_thin")),
        (2, ("is_roaming", "is_thin", "is_varied", "is_lifelike")),
    ],
    ids=[
        "a branch each",
        "a repository each",
        "to the nodes by turns",
        "the same as deltas",
        "deltas of writers that meet",
        "the same with amends, branches that come and go, shallow clones and a long file",
    ],
)
def test_a_flood_is_read_at_every_node_at_once_and_after_all_were_killed(own_cluster, tmp_path, repositories, manners):
    cluster, slugs = own_cluster, [f"flood{repositories}-{len(manners)}/{number}" for number in range(repositories)]
    ports = [cluster.http_port(node) for node in cluster.numbers]
    for slug in slugs:
        cluster.meshnode("repo", "create", slug)
    load = PushLoad(slugs, WRITERS, **dict.fromkeys(manners, True))
    load.begin(ports)

    def flood() -> None:
        load.prepare(PUSHES)
        load.run(ports)
        assert load.failures == []

    def read_back(step: str) -> None:
        for node in cluster.numbers:
            clone = tmp_path / f"{step}-{node}"
            git("clone", "--quiet", "--bare", cluster.url(node, slugs[node % repositories]), str(clone))
            git("fsck", "--full", "--strict", cwd=clone)
            for slug, branch, tip in load.tips():
                assert list_refs(cluster.url(node, slug))[branch] == tip

    flood()
    read_back("at-once")
    flood()
    for node in cluster.numbers:
        cluster.kill(node)
    for node in cluster.numbers:
        cluster.start(node)
    read_back("killed")
    for slug in slugs:
        cluster.wait_consistent(slug)
        cluster.meshnode("repo", "verify", slug)
    cluster.wait_quiet()


def test_a_flood_by_the_api_is_there_after_all_nodes_were_killed(own_cluster, tmp_path):
    cluster, slug = own_cluster, "flood/api"
    PushLoad([slug], WRITERS).begin([cluster.http_port(1)])
    with ApiLoad(cluster.data, slug, WRITERS) as load:
        load.commit_files(PUSHES // 2)
        load.create_commits(PUSHES - PUSHES // 2)
        load.update_references(WRITERS + 1)
        before = cluster.generation(slug)
        load.create_tags(TAGS)
    assert cluster.generation(slug) < before + WRITERS * TAGS, "tags share rounds"

    def check_tags() -> None:
        for node in cluster.numbers:
            lines = git("ls-remote", "--tags", cluster.url(node, slug)).stdout.splitlines()
            assert sorted(line.split()[0] for line in lines if line.endswith("^{}")) == sorted(load.tips * TAGS)

    check_tags()
    for node in cluster.numbers:
        cluster.kill(node)
    for node in cluster.numbers:
        cluster.start(node)
    check_tags()
    for node in cluster.numbers:
        clone = tmp_path / str(node)
        git("clone", "--quiet", "--bare", cluster.url(node, slug), str(clone))
        git("fsck", "--full", "--strict", cwd=clone)
        for writer, tip in enumerate(load.tips):
            assert git("rev-parse", f"w{writer}", f"second{writer}", cwd=clone).stdout.split() == [tip, tip]
            assert git("rev-list", "--count", tip, cwd=clone).stdout.split() == [str(PUSHES + 2)]
    cluster.wait_consistent(slug)
    cluster.meshnode("repo", "verify", slug)


def test_a_node_serves_more_connections_than_the_soft_limit_of_its_shell_allows(own_cluster, work):
    cluster, limit = own_cluster, 256
    cluster.stop(1)
    start = [sys.executable, "-m", "meshnode", "start", "n1", "--data", str(cluster.data)]
    subprocess.run(["prlimit", f"--nofile={limit}:", *start], check=True, timeout=2 * READY_S)
    with ExitStack() as resting:
        for _ in range(limit):
            resting.enter_context(socket.create_connection(("127.0.0.1", cluster.http_port(1))))
        git("push", cluster.url(1, "flood/crowd"), "main", cwd=work)
        cluster.wait_consistent("flood/crowd")


@pytest.mark.parametrize("repositories", [1, WRITERS], ids=["a branch each", "a repository each"])
def test_the_id_of_a_push_in_a_flood_is_on_no_line_about_other_work(own_cluster, repositories):
    cluster, slugs = own_cluster, [f"ids{repositories}/{number}" for number in range(repositories)]
    ports = [cluster.http_port(node) for node in cluster.numbers]
    load = PushLoad(slugs, WRITERS)
    load.begin(ports)
    load.prepare(2 * PUSHES)
    load.run(ports)
    assert load.failures == []
    lines = [json.loads(line) for node in cluster.numbers for line in cluster.log(node).splitlines() if line[:1] == "{"]
    made = {
        line["request_id"]: line["generation"]
        for line in lines
        if line.get("method") == "receive-pack" and line["repository"] in slugs
    }
    named = [line for line in lines if line.get("request_id") in made]
    rounds = [line for line in named if line["event"] == "round_finished" and line["outcome"] == "published"]
    assert rounds, "a round of one push has its id"
    assert [line for line in rounds if line["generation"] != made[line["request_id"]]] == []
    assert [line for line in named if line.get("facts", {}).get("rounds", 1) != 1] == []
