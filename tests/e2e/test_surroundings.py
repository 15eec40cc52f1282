"""Whatever started a node, and however its machine is set, it answers as every other does."""

from __future__ import annotations

import io
import json
import os
import shutil
import signal
import socket
import struct
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from meshnode.v1 import repository_pb2
from tests.e2e.api.caller import Api
from tests.e2e.cluster import READY_S, Cluster, find_base_port, git, list_refs, running_cluster
from tests.e2e.command import ROOT, run_program
from tests.e2e.raw import EMPTY_PACK, RECEIVE, ZERO, send
from tests.e2e.sidecar import Sidecar
from tests.e2e.waiting import wait_until

NAME = "team/app"
BRANCH = "refs/heads/größe/日本"
ASCII = {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
"""Stands for every locale that is not UTF-8, and needs none to be installed."""
FIVE_HOURS_EAST = (
    b"TZif" + bytes(16) + struct.pack(">6I", 0, 0, 0, 0, 1, 4) + struct.pack(">iBB4s", 18_000, 0, 0, b"ODD")
)
"""Source: tzfile(5)."""


@pytest.fixture
def work(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("GIT_COMMITTER_DATE", "2024-05-06T07:08:10Z")
    work = tmp_path / "work"
    git("init", "--quiet", "--initial-branch=main", str(work))
    (work / "file").write_text("text\n")
    git("add", "file", cwd=work)
    git("commit", "--quiet", "-m", "One", cwd=work)
    return work


@pytest.fixture
def dead_proxy() -> Iterator[dict[str, str]]:
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield {"http_proxy": f"http://127.0.0.1:{bound.getsockname()[1]}", "no_proxy": "", "NO_PROXY": ""}


def test_a_cluster_works_behind_a_proxy_in_an_old_locale_among_somebodys_modules(
    tmp_path: Path, work: Path, dead_proxy: dict[str, str]
) -> None:
    (work / "secrets.py").write_text("raise SystemExit('the module of a project was run')\n")
    cluster = Cluster(tmp_path / "my mesh", base_port=find_base_port())
    settings = {"MESHNODE_READS__BY": "position", "PYTHONPATH": str(ROOT)}

    def meshnode(*arguments: str, data: Path = cluster.data) -> str:
        command = [sys.executable, "-P", "-m", "meshnode", *arguments, "--data", str(data)]
        environment = {**os.environ, **ASCII, **dead_proxy, **settings}
        done = subprocess.run(
            command, cwd=work, env=environment, capture_output=True, text=True, timeout=2 * READY_S, check=False
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    try:
        meshnode("up", "--base-port", str(cluster.base_port), "--detach")
        git("push", "--quiet", cluster.url(1, NAME), "main", cwd=work)
        git("push", "--quiet", cluster.url(1, NAME), f"main:{BRANCH}", cwd=work)
        assert all(BRANCH in list_refs(cluster.url(node, NAME)) for node in cluster.numbers)
        assert r"gr\xf6\xdfe/\u65e5\u672c" in meshnode("repo", "log", NAME)
        wait_until((cluster.data / "positions.db").exists, what="positions are kept beside the catalog")
        digest, replica = cluster.repository(NAME)["refs_digest"], cluster.replica_path(2, NAME)
        cluster.wait_consistent(NAME)
        cluster.down()
        assert BRANCH in list_refs(replica)
        assert f'"digest_on_disk": "{digest}"' in meshnode("catalog", "export", data=cluster.node_path(2))
    finally:
        cluster.close()


def test_a_node_undoes_what_its_parent_left_and_ignores_how_its_machine_is_set(tmp_path: Path, work: Path) -> None:
    etc = shutil.copytree("/etc", tmp_path / "etc", symlinks=True)
    for name, content in {
        "localtime": FIVE_HOURS_EAST,
        "gitattributes": b"* export-ignore\n",
        "gitconfig": b"[broken",
    }.items():
        (etc / name).unlink(missing_ok=True)
        (etc / name).write_bytes(content)
    script = 'mount --bind "$0" /etc && exec env --ignore-signal=CHLD,HUP --block-signal "$@" <&- >&- 2>&-'
    with running_cluster(tmp_path / "mesh", nodes=1) as cluster:
        cluster.down()
        serve = [sys.executable, "-m", "meshnode", "serve", "--config", str(cluster.node_path(1) / "meshnode.toml")]
        with subprocess.Popen(["unshare", "--mount", "sh", "-c", script, str(etc), *serve], cwd=ROOT) as node:
            try:
                cluster.wait_ready(1)
                assert {Path(f"/proc/{node.pid}/fd/{number}").readlink() for number in (0, 1, 2)} == {Path(os.devnull)}
                node.send_signal(signal.SIGHUP)  # as under `nohup`
                git("push", "--quiet", cluster.url(1, NAME), "main", cwd=work)

                line = f"{ZERO} {'2' * 40} refs/notes/nothing\0report-status".encode()
                body = b"%04x" % (len(line) + 4) + line + b"0000" + EMPTY_PACK
                answer = send(cluster.http_port(1), "POST", f"/{NAME}.git/git-receive-pack", body=body, headers=RECEIVE)
                assert b"ng refs/notes/nothing objects are missing" in answer.body

                request = repository_pb2.GetArchiveRequest(name=NAME, revision="main", format="FORMAT_ZIP")
                with Api(cluster) as api:
                    parts = api.stream("RepositoryService/GetArchive", request, repository_pb2.GetArchiveResponse)
                with zipfile.ZipFile(io.BytesIO(b"".join(part.data for part in parts))) as archive:
                    assert archive.getinfo("file").date_time == (2024, 5, 6, 7, 8, 10)

                node.terminate()
                assert node.wait(READY_S) == 0
            finally:
                node.kill()


def test_a_sidecar_in_an_old_locale_finds_folders_and_branches_by_their_names(
    tmp_path: Path, work: Path, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = tmp_path / "old"
    git("init", "--quiet", "--bare", str(old / "grün.git"))
    git("push", "--quiet", str(old / "grün.git"), f"main:{BRANCH}", cwd=work)
    plan = ["migrate", "plan", "--repositories", str(old), "--json"]
    usual, odd = (run_program(plan, {**os.environ, **more}, READY_S).stdout for more in ({}, ASCII))
    assert json.loads(odd)["repositories"] == json.loads(usual)["repositories"]
    sidecar = Sidecar(old, tmp_path / "sidecar", cluster.data)
    try:
        with monkeypatch.context() as patch:
            for name, value in ASCII.items():
                patch.setenv(name, value)
            sidecar.start()
        assert BRANCH in list_refs(sidecar.url("grün"))
    finally:
        sidecar.kill()


def test_a_node_that_is_given_addresses_of_ipv6_serves_there(tmp_path: Path) -> None:
    """In a network of its own, since the node listens everywhere."""
    script = """
        ip link set lo up
        "$0" -m meshnode init-cluster --output "$1" --catalog "sqlite://$1/catalog.db" --allow-plaintext \
            --node 'n1=[::1]:7777,http://[::1]:7780'
        "$0" -m meshnode serve --config "$1/n1/meshnode.toml" 2> "$1/n1/node.log" &
        "$0" -c "$2"
        "$0" -m meshnode repo create team/app --data "$1"
        token=$("$0" -m meshnode token create-user --user ann --data "$1" | tail -n 1)
        git ls-remote "http://ann:$token@[::1]:7780/team/app.git"
        if git ls-remote "http://ann:$token@127.0.0.1:7780/team/app.git"; then exit 1; fi
        kill $! && wait $!
    """
    wait = (
        "from tests.e2e.raw import send; from tests.e2e.waiting import wait_until; "
        "wait_until(lambda: send(7780, 'GET', '/readyz', host='::1').status == 200, deadline_s=60)"
    )
    alone = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
    done = subprocess.run(
        [*alone, "sh", "-ec", script, sys.executable, str(tmp_path / "mesh"), wait],
        cwd=ROOT,
        env={**os.environ, "PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"},
        capture_output=True,
        text=True,
        timeout=2 * READY_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    lines = (tmp_path / "mesh/n1/node.log").read_text().splitlines()
    assert {json.loads(line)["peer"] for line in lines if "info-refs" in line} == {"::1"}


def test_a_sidecar_whose_git_meets_a_limit_tells_of_no_corruption(
    tmp_path: Path, work: Path, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    git("clone", "--quiet", "--bare", str(work), str(tmp_path / "old/app.git"))
    programs = tmp_path / "bin"
    programs.mkdir()
    for name, script in {
        "git": f'exec {shutil.which("git")} -c uploadpack.packObjectsHook={programs}/packer "$@"',
        "packer": "cat > /dev/null; echo fatal: unable to create thread: Resource temporarily unavailable >&2; exit 128",
    }.items():
        (programs / name).write_text(f"#!/bin/sh\n{script}\n")
        (programs / name).chmod(0o755)
    sidecar = Sidecar(tmp_path / "old", tmp_path / "sidecar", cluster.data)
    try:
        with monkeypatch.context() as patch:
            patch.setenv("PATH", str(programs), prepend=os.pathsep)
            sidecar.start()
        told = git("clone", sidecar.url("app"), str(tmp_path / "copy"), check=False).stderr
    finally:
        sidecar.kill()
    assert "git met a limit" in told
    assert "corruption" not in told
