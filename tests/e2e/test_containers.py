"""The image and `deploy/compose.yaml`: three nodes over three etcd members, one node killed."""

from __future__ import annotations

import json
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from meshnode import __version__
from tests.e2e.cluster import git, list_refs
from tests.e2e.containers import COMMIT, Compose, running_compose
from tests.e2e.history import SMALL, make_repository
from tests.e2e.raw import send
from tests.e2e.waiting import wait_until


@pytest.fixture(scope="module")
def project() -> Iterator[Compose]:
    """The project, on a disk: images are large."""
    with (
        tempfile.TemporaryDirectory(prefix="compose-", dir="/var/tmp", ignore_cleanup_errors=True) as directory,
        running_compose(Path(directory)) as running,
    ):
        for node in (1, 2, 3):
            wait_ready(running, node)
        yield running


def test_three_nodes_in_containers_take_pushes_while_one_is_dead(project: Compose, tmp_path: Path) -> None:
    token = project.operator(
        "token", "create-user", "--user", "dev", "--scope", "write", "--repository", "team/*", "--ttl", "1h"
    ).split()[-1]
    header = (f"http.extraHeader=Authorization: Bearer {token}",)
    source = make_repository(tmp_path / "source", SMALL)

    git("push", "--quiet", "--mirror", project.url(1, "team/app"), cwd=source, config=header)
    refs = list_refs(source)
    for node in (1, 2, 3):
        assert without_head(list_refs(project.url(node, "team/app"), config=header)) == without_head(refs)

    project.kill("node3")
    git("push", "--quiet", project.url(1, "team/app"), "main:refs/heads/after-kill", cwd=source, config=header)
    git("clone", "--quiet", project.url(2, "team/app"), str(tmp_path / "clone"), config=header)
    assert "refs/heads/after-kill" in list_refs(project.url(2, "team/app"), config=header)

    project.compose("up", "--detach", "--no-deps", "node3")
    wait_ready(project, 3)
    wait_until(
        lambda: (
            list_refs(project.url(3, "team/app"), config=header) == list_refs(project.url(1, "team/app"), config=header)
        ),
        deadline_s=60,
        what="node3 has what it missed",
    )
    shown = project.operator("repo", "verify", "team/app", "--json")
    assert '"ok": true' in shown


def test_reads_follow_positions_in_the_redis_that_comes_along(project: Compose) -> None:
    project.operator("cluster", "settings", "set", "reads.by=position")
    token = project.operator("token", "create-user", "--user", "ann", "--scope", "read", "--ttl", "1h").split()[-1]
    project.operator("repo", "create", "team/followed")

    def is_read_at_a_position() -> bool:
        list_refs(project.url(1, "team/followed"), config=(f"http.extraHeader=Authorization: Bearer {token}",))
        return bool(re.search(r'"way": ?"position"', project.podman("logs", project.container("node1"), check=False)))

    wait_until(is_read_at_a_position, what="a read is answered at ann's position")
    project.operator("cluster", "settings", "set", "reads.by=verified")


def test_operators_see_which_program_each_container_runs(project: Compose) -> None:
    told = f"{__version__} (commit {COMMIT})"
    assert told in project.operator("--version")
    nodes = json.loads(project.operator("cluster", "status", "--json"))["nodes"]
    assert {(node["version"], node["commit"]) for node in nodes} == {(__version__, COMMIT)}


def test_a_nodes_log_has_a_size(project: Compose) -> None:
    assert (
        project.podman("inspect", "--format", "{{.HostConfig.LogConfig.Size}}", project.container("node1")) == "200MB\n"
    )


def test_the_image_has_what_backups_to_buckets_need(project: Compose) -> None:
    project.podman("exec", project.container("node1"), "python3", "-c", "import obstore")


def test_the_health_check_does_not_ask_the_proxy(project: Compose) -> None:
    project.podman("healthcheck", "run", project.container("node1"))


def test_a_push_without_a_token_is_refused(project: Compose, tmp_path: Path) -> None:
    source = make_repository(tmp_path / "source", SMALL)
    refused = git("push", project.url(1, "team/other"), "main", cwd=source, check=False)
    assert refused.returncode != 0


def test_a_stopped_container_ends_before_its_grace_period(project: Compose) -> None:
    project.operator("node", "drain", "n2", "--wait", "60")
    project.compose("stop", "--timeout", "40", "node2")
    state = project.podman("inspect", "--format", "{{.State.ExitCode}}", project.container("node2")).strip()
    assert state == "0"
    project.compose("up", "--detach", "--no-deps", "node2")
    project.operator("node", "enable", "n2")
    wait_ready(project, 2)


def test_a_node_joins_and_everything_comes_up_again(project: Compose) -> None:
    """`init` met a cluster with other nodes than its command line has, failed for ever, and no node started."""
    secret = json.loads(project.operator("node", "invite", "--id", "n4", "--json"))["secret"]
    joined = project.run(
        "node4:/data", "node", "join", "--secret", secret, "--server", "http://node1:7777", "--data", "/data", "--allow-plaintext",
        "--grpc", "0.0.0.0:7777", "--grpc-url", "node4:7777", "--http", "0.0.0.0:7780", "--http-url", "http://node4:7780",
    )  # fmt: skip
    assert "n4" in joined
    project.compose("up", "--detach", "--no-deps", "node4")
    wait_ready(project, 4)
    project.operator("cluster", "refresh")
    project.compose("down", "--timeout", "45")
    project.up("node1", "node2", "node3", "node4")
    for node in (1, 2, 3, 4):
        wait_ready(project, node)
    assert "4 nodes, 0 catalog keys written" in project.podman("logs", project.container("init"))
    assert "can look into" not in project.podman("logs", project.container("init"))
    project.operator("cluster", "rebalance")


def wait_ready(project: Compose, node: int) -> None:
    def is_ready() -> bool:
        return send(project.http_port(node), "GET", "/readyz", timeout_s=5).status == 200

    wait_until(is_ready, deadline_s=120, what=f"node{node} is ready")


def without_head(refs: dict[str, str]) -> dict[str, str]:
    return {name: oid for name, oid in refs.items() if name != "HEAD"}
