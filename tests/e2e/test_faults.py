"""Nodes that die, stop and come back, on a cluster of this file's own."""

from __future__ import annotations

import random
import signal
import subprocess
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from os import kill
from pathlib import Path
from typing import Self

import pytest

from tests.chaos.packs import make_commit, make_file, make_pack, make_tree
from tests.e2e.cluster import Cluster, descendants, git, is_running, list_refs, running_cluster
from tests.e2e.proxy import running_proxy
from tests.e2e.raw import ZERO, push_commands, send
from tests.e2e.waiting import wait_until

_STALL = 3_000_000


@pytest.fixture(scope="module")
def own_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("faults") / "mesh") as running:
        yield running


@pytest.fixture
def fragile(own_cluster: Cluster) -> Iterator[Cluster]:
    """The cluster with every node up, before and after."""
    yield own_cluster
    for node in own_cluster.numbers:
        if not own_cluster.pid(node):
            own_cluster.start(node)


def commit(work: Path, text: str) -> str:
    git("commit", "--quiet", "--allow-empty", "-m", text, cwd=work)
    return git("rev-parse", "HEAD", cwd=work).stdout.strip()


class Pushing:
    """Pushes one commit after the other through some nodes in turn, until the block ends or a push fails."""

    def __init__(self, cluster: Cluster, name: str, work: Path, fronts: Sequence[int]) -> None:
        self.tip = ""
        self._cluster, self._name, self._work, self._fronts = cluster, name, work, fronts
        self._count = 0
        self._is_over = threading.Event()
        self._pool = ThreadPoolExecutor(1)

    def _push_on(self) -> None:
        while not self._is_over.is_set():
            front = self._fronts[self._count % len(self._fronts)]
            tip = commit(self._work, f"through n{front}")
            git("push", "--quiet", self._cluster.url(front, self._name), "main", cwd=self._work)
            self.tip = tip
            self._count += 1

    def see_more(self, count: int) -> None:
        """Wait until `count` more are done."""
        goal = self._count + count
        wait_until(lambda: self._work_done.done() or self._count >= goal, what="pushes go on")

    def __enter__(self) -> Self:
        self._work_done = self._pool.submit(self._push_on)
        return self

    def __exit__(self, *_: object) -> None:
        self._is_over.set()
        self._pool.shutdown()
        self._work_done.result()


def test_pushes_through_other_nodes_outlive_the_node_that_leads_them(fragile: Cluster, name: str, work: Path) -> None:
    """Whichever node leads, it is killed while one push follows the other; none fails, and the node heals."""
    for victim in fragile.numbers:
        others = [node for node in fragile.numbers if node != victim]
        with Pushing(fragile, name, work, others) as pushing:
            pushing.see_more(4)
            fragile.kill(victim)
            pushing.see_more(4)
        for node in others:
            assert list_refs(fragile.url(node, name))["refs/heads/main"] == pushing.tip
        fragile.start(victim)
        fragile.wait_consistent(name, generation=fragile.generation(name))
        assert list_refs(fragile.url(victim, name))["refs/heads/main"] == pushing.tip
        assert fragile.meshnode("repo", "verify", name, check=False).returncode == 0


def test_an_upload_outlives_the_node_that_leads_it(fragile: Cluster, name: str, work: Path) -> None:
    """Whichever node leads, it is killed when two thirds of a push of 6 MB have been sent."""
    git("push", "--quiet", fragile.url(1, name), "main", cwd=work)
    for victim in fragile.numbers:
        fragile.wait_consistent(name, generation=fragile.generation(name))
        front, ref = victim % 3 + 1, f"refs/heads/without/{victim}"
        file = make_file(random.Random(victim).randbytes(6_000_000))
        tree = make_tree({"f": file})
        tip = make_commit(None, ref, tree)
        data = push_commands((ZERO, tip.oid, ref)) + make_pack([tip, tree, file])

        def body(victim: int = victim, data: bytes = data) -> Iterator[bytes]:
            yield data[:4_000_000]
            wait_until(lambda: all(map(fragile.leftovers, fragile.numbers)), what="all have a quarantine")
            fragile.kill(victim)
            yield data[4_000_000:]

        headers = {"Content-Type": "application/x-git-receive-pack-request"}
        answer = send(fragile.http_port(front), "POST", f"/{name}.git/git-receive-pack", body=body(), headers=headers)
        assert f"ok {ref}".encode() in answer.body
        fragile.start(victim)
        fragile.wait_consistent(name, generation=1 + victim)
        assert list_refs(fragile.url(victim, name))[ref] == tip.oid
        fragile.wait_quiet()
    assert fragile.meshnode("repo", "verify", name, check=False).returncode == 0


def test_a_repository_that_was_made_while_a_node_was_down_is_there_afterwards(
    fragile: Cluster, name: str, source: Path
) -> None:
    fragile.kill(3)
    git("push", "--quiet", "--mirror", fragile.url(1, name), cwd=source)
    fragile.start(3)
    fragile.wait_consistent(name)
    assert git("fsck", "--no-dangling", cwd=fragile.replica_path(3, name)).stdout == ""
    assert list_refs(fragile.url(3, name)) == list_refs(fragile.url(1, name))


def test_without_a_quorum_a_push_is_refused_and_changes_nothing(fragile: Cluster, name: str, work: Path) -> None:
    git("push", "--quiet", fragile.url(1, name), "main", cwd=work)
    fragile.wait_consistent(name)
    refs = list_refs(fragile.url(1, name))
    generation = fragile.generation(name)
    paths = [fragile.replica_path(node, name) for node in fragile.numbers]
    tip = commit(work, "two")
    fragile.kill(2)
    fragile.kill(3)
    refused = git("push", fragile.url(1, name), "main", cwd=work, check=False, timeout_s=60)
    assert refused.returncode != 0
    assert "quorum" in refused.stderr.lower()
    for path in paths:
        assert git("rev-parse", "refs/heads/main", cwd=path).stdout.strip() == refs["refs/heads/main"]
    header = f"http.extraHeader=Mesh-Consistency: at-least={generation}"
    assert list_refs(fragile.url(1, name), config=(header,)) == refs
    fragile.start(2)
    fragile.start(3)
    git("push", "--quiet", fragile.url(2, name), "main", cwd=work)
    for node in fragile.numbers:
        assert list_refs(fragile.url(node, name))["refs/heads/main"] == tip
    assert fragile.generation(name) == generation + 1


def test_the_node_that_makes_the_quorum_again_is_asked_as_soon_as_it_is_ready(
    fragile: Cluster, name: str, work: Path
) -> None:
    git("push", "--quiet", fragile.url(1, name), "main", cwd=work)
    for back, lost in [(2, 3), (3, 2)]:
        fragile.wait_consistent(name)
        fragile.kill(back)
        fragile.kill(lost)
        for _ in range(3):  # each finds the others away, and the pause before they are tried again grows
            refused = git("push", fragile.url(1, name), f"main:refs/heads/with-{back}", cwd=work, check=False)
            assert "quorum lost" in refused.stderr
        fragile.start(back)
        git("push", "--quiet", fragile.url(1, name), f"main:refs/heads/with-{back}", cwd=work)
        fragile.start(lost)


def test_all_nodes_killed_at_once_come_back_with_every_push(fragile: Cluster, name: str, work: Path) -> None:
    tips = {}
    for number in range(3):
        tips[f"refs/heads/b{number}"] = commit(work, f"before {number}")
        git("push", "--quiet", fragile.url(1 + number, name), f"main:refs/heads/b{number}", cwd=work)
    for node in fragile.numbers:
        fragile.kill(node)
    fragile.up()
    fragile.wait_consistent(name)
    for node in fragile.numbers:
        refs = list_refs(fragile.url(node, name))
        assert {ref: refs.get(ref) for ref in tips} == tips


def test_a_node_killed_in_the_middle_of_a_push_does_not_lose_or_invent_it(
    fragile: Cluster, name: str, work: Path, bulky: Path
) -> None:
    git("push", "--quiet", fragile.url(1, name), "main", cwd=work)
    with running_proxy(fragile.http_port(3), stall_up_after=_STALL) as proxy:
        url = f"http://127.0.0.1:{proxy.port}/{name}.git"
        with subprocess.Popen(
            ["git", "push", url, "refs/heads/main:refs/heads/big"],
            cwd=bulky,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        ) as client:
            assert proxy.stalled.wait(60)
            fragile.kill(3)
            assert client.wait(60) != 0
    assert "refs/heads/big" not in list_refs(fragile.url(1, name))
    fragile.start(3)
    fragile.wait_consistent(name)
    fragile.wait_quiet()
    git("push", "--quiet", fragile.url(3, name), "refs/heads/main:refs/heads/big", cwd=bulky)


@pytest.mark.parametrize("end", [signal.SIGTERM, signal.SIGHUP], ids=["asked", "terminal closed"])
def test_a_graceful_stop_lets_a_clone_in_flight_end(
    end: int, fragile: Cluster, name: str, bulky: Path, tmp_path: Path
) -> None:
    git("push", "--quiet", "--mirror", fragile.url(1, name), cwd=bulky)
    pid = fragile.pid(2)
    with (
        running_proxy(fragile.http_port(2), stall_down_after=_STALL) as proxy,
        subprocess.Popen(
            [
                "git",
                "clone",
                "--quiet",
                "--mirror",
                f"http://127.0.0.1:{proxy.port}/{name}.git",
                str(tmp_path / "clone"),
            ],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
        ) as client,
    ):
        assert proxy.stalled.wait(60)
        kill(pid, end)
        wait_until(lambda: not fragile.is_ready(2), what="the node takes no new work")
        assert is_running(pid)
        proxy.resume()
        _, complaint = client.communicate(timeout=90)
    assert client.returncode == 0, complaint
    wait_until(lambda: not is_running(pid), deadline_s=60, what="the node ends")
    assert git("fsck", cwd=tmp_path / "clone").returncode == 0
    fragile.start(2)


def test_a_stop_cuts_off_what_outlasts_its_time_and_leaves_nothing_of_it(
    fragile: Cluster, name: str, bulky: Path, work: Path, tmp_path: Path
) -> None:
    git("push", "--quiet", "--mirror", fragile.url(1, name), cwd=bulky)
    git("push", "--quiet", fragile.url(1, f"{name}-small"), "main", cwd=work)
    fragile.stop(2)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MESHNODE_LIMITS__DRAIN_MS", "500")
        fragile.start(2)
    pid, quiet = fragile.pid(2), {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    clone = ["git", "clone", "--mirror"]
    with ExitStack() as stack:
        down = stack.enter_context(running_proxy(fragile.http_port(2), stall_down_after=_STALL))
        up = stack.enter_context(running_proxy(fragile.http_port(2), stall_up_after=_STALL))
        commands = [
            [*clone, f"http://127.0.0.1:{down.port}/{name}.git", str(tmp_path / "clone")],
            ["git", "push", f"http://127.0.0.1:{up.port}/{name}-small.git", "refs/heads/main:refs/heads/big"],
        ]
        clients = [stack.enter_context(subprocess.Popen(one, cwd=bulky, **quiet)) for one in commands]
        for proxy in (down, up):
            stack.callback(proxy.resume)
            assert proxy.stalled.wait(60)
        processes = [pid, *(child for child, _ in descendants(pid))]
        kill(pid, signal.SIGTERM)
        wait_until(lambda: not any(map(is_running, processes)), deadline_s=60, what="the node and its git end")
    assert all(client.returncode for client in clients)
    assert '"node_stopped"' in fragile.log_tail(2)
    assert "refs/heads/big" not in list_refs(fragile.url(1, f"{name}-small"))
    fragile.start(2)
    fragile.wait_quiet()


def test_a_stopped_node_leaves_no_process_and_no_pid_file_in_the_way(fragile: Cluster, name: str, work: Path) -> None:
    git("push", "--quiet", fragile.url(1, name), "main", cwd=work)
    fragile.stop(2)
    assert not fragile.pid(2)
    git("push", "--quiet", fragile.url(3, name), "main:refs/heads/other", cwd=work)
    fragile.start(2)
    fragile.wait_consistent(name)
