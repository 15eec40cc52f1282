"""A cluster of the released version is upgraded node by node, while stock git pushes to it, and can go back until the end."""

from __future__ import annotations

import re
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from meshnode.base.errors import InvalidRequest
from meshnode.core.formats import LEVEL_NEWEST
from tests.e2e.api.caller import Api
from tests.e2e.api.workbench import create_commit, put
from tests.e2e.cluster import Cluster, find_base_port, git, list_refs
from tests.e2e.raw import send
from tests.e2e.waiting import wait_until
from tests.released import shown_references, unpack_data, unpack_program

ONE = "team/one"
PAUSE_S = 0.2
"""Between two pushes, so that they leave the machine time for what they are to go on beside."""


class Pushing:
    """Pushes a new branch at a time, through one node after another, and remembers what was acknowledged."""

    def __init__(self, cluster: Cluster, work: Path) -> None:
        self.acknowledged: dict[str, str] = {}
        self._cluster = cluster
        self._work = work
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._run)
        git("clone", "--quiet", cluster.url(1, ONE), str(work))
        self._thread.start()

    def close(self) -> None:
        self._is_over.set()
        self._thread.join()

    def wait_for(self, count: int) -> None:
        """Wait until so many more pushes were acknowledged."""
        wanted = len(self.acknowledged) + count
        wait_until(lambda: len(self.acknowledged) >= wanted, deadline_s=60, what="pushes go on")

    def _run(self) -> None:
        number = 0
        while not self._is_over.wait(PAUSE_S):
            number += 1
            branch = f"refs/heads/live/{number}"
            git("commit", "--quiet", "--allow-empty", "-m", branch, cwd=self._work)
            url = self._cluster.url(number % 3 + 1, ONE)
            if git("push", "--quiet", url, f"HEAD:{branch}", cwd=self._work, check=False).returncode == 0:
                self.acknowledged[branch] = git("rev-parse", "HEAD", cwd=self._work).stdout.strip()


@pytest.fixture
def released(tmp_path: Path) -> Iterator[Cluster]:
    """The released version's cluster, run by the released program, with everything that its last node had missed."""
    base_port = find_base_port(4)
    program = unpack_program(tmp_path / "released")
    with closing(Cluster(unpack_data(tmp_path, base_port), base_port=base_port, program=program)) as cluster:
        cluster.meshnode("up", "--detach", timeout_s=120)
        cluster.wait_consistent(ONE)
        yield cluster


def references(cluster: Cluster, node: int) -> dict[str, list[str]]:
    """What the released data's repositories show at a node, without what was pushed since."""
    found = {}
    for name in shown_references():
        lines = git("ls-remote", "--symref", cluster.url(node, name)).stdout.splitlines()
        found[name] = [line for line in lines if "refs/heads/live/" not in line]
    return found


def test_a_released_cluster_is_upgraded_node_by_node_under_pushes(released: Cluster, tmp_path: Path) -> None:
    newer = Cluster(released.data, base_port=released.base_port)

    def change(node: int, program: Cluster) -> None:
        """Run a node by another program; the pushes go on without it, and with it."""
        program.stop(node)
        pushing.wait_for(1)
        program.start(node)
        pushing.wait_for(3)

    def status() -> tuple[int, int, list[str]]:
        told = newer.json("cluster", "status")
        return told["format_version"], told["next_format_version"], told["next_format_waits_for"]

    def reached_by(node: int) -> set[str]:
        metrics = send(newer.http_port(node), "GET", "/metrics").body.decode()
        return set(re.findall(r'^meshnode_peer_unreachable\{.*peer="(\w+)".*\} 0', metrics, re.MULTILINE))

    with closing(Pushing(newer, tmp_path / "live")) as pushing:
        pushing.wait_for(3)
        change(1, newer)
        wait_until(lambda: reached_by(1) == {"n2", "n3"}, what="released nodes answer long health calls")
        change(2, newer)
        change(1, released)  # and back, as long as one node runs the released program
        change(1, newer)
        assert newer.json("cluster", "status")["format_version"] == 1
        with Api(newer) as api, pytest.raises(InvalidRequest, match="until then use CommitFiles"):
            create_commit(
                api, ONE, put("new", b"new"), node=1
            )  # its leader might be the one that does not know the call
        change(3, newer)
        wait_until(lambda: status() == (LEVEL_NEWEST, 0, []), what="the format level rises by itself")
        newer.stop(3)
        refused = released.meshnode("start", "n3", check=False)
        assert refused.returncode != 0
        assert "unknown format version" in refused.stderr
        newer.start(3)
        pushing.wait_for(3)

    acts = [(act["method"], act["outcome"]) for act in newer.json("cluster", "audit")]
    assert acts.count(("raise format level", "OK")) == 1
    newer.meshnode("repo", "create", "team/new", "--default-branch", "main")
    git("push", "--quiet", newer.url(2, "team/new"), "HEAD:refs/heads/feature", cwd=tmp_path / "live")
    for name in (*shown_references(), "team/new"):
        newer.wait_consistent(name)
        assert newer.meshnode("repo", "verify", name, check=False).returncode == 0
    for node in newer.numbers:
        assert references(newer, node) == shown_references()
        assert pushing.acknowledged.items() <= list_refs(newer.url(node, ONE)).items()
    assert newer.json("repo", "default-branch", "team/new") == {
        "name": "team/new",
        "default_branch": "main",
        "exists": False,
    }


@pytest.mark.parametrize("upgraded", [(4,), (1, 2, 3)], ids=["from older nodes", "to an older node"])
def test_replicas_move_between_programs(released: Cluster, upgraded: tuple[int, ...]) -> None:
    released.nodes = 4
    released.up()
    newer = Cluster(released.data, base_port=released.base_port, nodes=4)
    for node in upgraded:
        released.stop(node)
        newer.start(node)
    released.meshnode("node", "remove", "n3")
    wait_until(lambda: len(newer.json("node", "list")) == 3, deadline_s=300, what="n3 is removed")
    for name in shown_references():
        assert {replica["node"] for replica in newer.json("repo", "show", name)["replicas"]} == {"n1", "n2", "n4"}
        assert newer.meshnode("repo", "verify", name, check=False).returncode == 0
    assert references(newer, 4) == shown_references()
