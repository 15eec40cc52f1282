"""Repositories move into three nodes while people push and the sidecar is killed again and again."""

from __future__ import annotations

import json
import threading
from dataclasses import replace

import pytest

from tests.e2e.cluster import READY_S, find_base_port, git, list_refs
from tests.e2e.history import SMALL, make_repository
from tests.e2e.sidecar import running_sidecar
from tests.e2e.waiting import wait_until

REPOSITORIES = 8
PUSHED = 2
"""Those that somebody pushes to all the while."""
KILLS = 2


def test_a_migration_that_is_killed_goes_on_and_loses_no_push(cluster, tmp_path, work):
    root = tmp_path / "repos"
    (root / "moves").mkdir(parents=True)
    source = make_repository(tmp_path / "source.git", SMALL)
    names = [f"moves/r{number:02}" for number in range(REPOSITORIES)]
    for name in names:
        git("clone", "--quiet", "--mirror", str(source), str(root / f"{name}.git"))
    pushed: dict[str, list[str]] = {name: [] for name in names[:PUSHED]}
    """The last commit that was acknowledged, and those after it, of which nobody knows."""
    acknowledged = set()
    is_over = threading.Event()

    def push_on(sidecar) -> None:
        number = 0
        while not is_over.wait(0.2):
            number += 1
            git("commit", "--quiet", "--allow-empty", "-m", f"push {number}", cwd=work)
            name = names[number % PUSHED]
            pushed[name].append(git("rev-parse", "HEAD", cwd=work).stdout.strip())
            done = git("push", "--quiet", "--force", sidecar.url(name), "HEAD:pushed", cwd=work, check=False)
            if done.returncode == 0:
                pushed[name] = pushed[name][-1:]
                acknowledged.add(name)

    with running_sidecar(root, tmp_path / "data", cluster.data) as sidecar:
        people = threading.Thread(target=push_on, args=(sidecar,))
        people.start()
        try:
            wait_until(lambda: len(acknowledged) == PUSHED, deadline_s=120, what="each has a push to lose")
            sidecar.migrate("start", "--all", "--at-once", "2")
            for _ in range(KILLS):
                sidecar.kill()
                sidecar.start()
            report = json.loads(sidecar.migrate("start", "--all", "--wait", "--json"))
        finally:
            is_over.set()
            people.join()
        assert {one["name"]: one["state"] for one in report["repositories"]} == dict.fromkeys(names, "moved")
        assert not any(one["late_references"] for one in sidecar.status()["repositories"])
    before = list_refs(str(source))
    for name in names:
        refs = list_refs(cluster.url(2, name))
        assert name not in pushed or refs.pop("refs/heads/pushed") in pushed[name]
        assert refs == before


def test_an_operator_pauses_stops_resumes_and_undoes(cluster, tmp_path, work):
    name, root = "moves/back", tmp_path / "repos"
    old = root / f"{name}.git"
    git("init", "--quiet", "--bare", str(old))
    git("commit", "--quiet", "--allow-empty", "-m", "before", cwd=work)
    with running_sidecar(root, tmp_path / "data", cluster.data) as sidecar:
        git("push", "--quiet", sidecar.url(name), "HEAD:main", cwd=work)
        with pytest.raises(RuntimeError, match="another"):
            replace(sidecar, port=find_base_port(1)).start()
        sidecar.migrate("pause")
        sidecar.process.terminate()
        assert sidecar.process.wait(READY_S) == 0
        sidecar.start()
        assert sidecar.migrate("status").endswith("paused; nothing was started\n")
        sidecar.migrate("resume")
        assert sidecar.migrate("start", name, "--wait").endswith("\n1 moved\n")
        git("commit", "--quiet", "--allow-empty", "-m", "after", cwd=work)
        git("push", "--quiet", sidecar.url(name), "HEAD:main", cwd=work)
        assert list_refs(str(old))["refs/heads/main"] != list_refs(cluster.url(1, name))["refs/heads/main"]
        sidecar.migrate("undo", name)
        assert list_refs(str(old))["refs/heads/main"] == git("rev-parse", "HEAD", cwd=work).stdout.strip()
