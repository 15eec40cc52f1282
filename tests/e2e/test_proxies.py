"""The proxies' configurations of deploy/proxies, as they stand, between stock git and a cluster."""

from __future__ import annotations

import os
import re
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster, find_program, git, list_refs
from tests.e2e.raw import EMPTY_PACK, RECEIVE, ZERO, push_commands, send
from tests.e2e.waiting import wait_until

FILES = Path(__file__).resolve().parents[2] / "deploy" / "proxies"


@contextmanager
def running(command: list[str], port: int, log: Path) -> Iterator[str]:
    with log.open("wb") as file, subprocess.Popen(command, stdout=file, stderr=file) as process:
        try:
            wait_until(lambda: process.poll() is not None or accepts(port), deadline_s=60)
            assert process.poll() is None, log.read_text()
            yield f"http://127.0.0.1:{port}"
        finally:
            process.terminate()
            process.wait(60)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port: int = server.getsockname()[1]
        return port


def accepts(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


def with_nodes(text: str, cluster: Cluster) -> str:
    """The file with this cluster's addresses; TLS is the proxies' own business."""
    for number, port in zip(cluster.numbers, (7780, 7790, 7800), strict=True):
        assert f"127.0.0.1:{port}" in text
        text = text.replace(f"127.0.0.1:{port}", f"127.0.0.1:{cluster.http_port(number)}")
    return text


@contextmanager
def nginx(cluster: Cluster, place: Path) -> Iterator[str]:
    port = free_port()
    text = with_nodes((FILES / "nginx.conf").read_text(), cluster)
    text = re.sub(r" *ssl_certificate.*\n", "", text).replace("listen 443 ssl", f"listen 127.0.0.1:{port}")
    temporary = "".join(
        f"    {kind}_temp_path {place}/{kind};\n" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    text = text.replace("http {\n", f"http {{\n    access_log off;\n{temporary}", 1)
    text = text.replace("worker_processes auto", "worker_processes 1")
    (place / "nginx.conf").write_text(f"daemon off;\npid {place}/pid;\nerror_log stderr;\n{text}")
    program = find_program("nginx", package="nginx-light")
    with running([program, "-c", str(place / "nginx.conf"), "-p", str(place)], port, place / "log") as url:
        yield url


@contextmanager
def haproxy(cluster: Cluster, place: Path) -> Iterator[str]:
    port = free_port()
    text = with_nodes((FILES / "haproxy.cfg").read_text(), cluster)
    (place / "haproxy.cfg").write_text(re.sub(r"bind :443 .*", f"bind 127.0.0.1:{port}", text))
    program = find_program("haproxy", package="haproxy")
    with running([program, "-db", "-f", str(place / "haproxy.cfg")], port, place / "log") as url:
        yield url


@pytest.mark.parametrize("proxy", [nginx, haproxy])
def test_large_pushes_and_clones_pass(proxy, cluster: Cluster, name: str, work: Path, tmp_path: Path) -> None:
    (work / "noise").write_bytes(os.urandom(5 << 20))
    git("add", ".", cwd=work)
    git("commit", "--quiet", "-m", "more than proxies take by themselves", cwd=work)
    place = tmp_path / "proxy"
    place.mkdir()
    with proxy(cluster, place) as url:
        git("push", "--quiet", f"{url}/{name}.git", "main", cwd=work)
        git("clone", "--quiet", f"{url}/{name}.git", str(tmp_path / "clone"))
        assert list_refs(f"{url}/{name}.git") == list_refs(cluster.url(2, name))
    assert (tmp_path / "clone" / "noise").stat().st_size == 5 << 20


def port_of(url: str) -> int:
    return int(url.rpartition(":")[2])


@pytest.mark.parametrize("proxy", [nginx, haproxy])
def test_what_all_nodes_refuse_keeps_its_reason_and_shuts_nobody_else_out(
    proxy, cluster: Cluster, name: str, work: Path, tmp_path: Path
) -> None:
    git("push", "--quiet", cluster.url(1, name), "main", cwd=work)
    references = f"/{name}.git/info/refs?service=git-upload-pack"
    with proxy(cluster, tmp_path) as url:
        for _ in range(2):
            refused = send(port_of(url), "GET", references, headers={"Mesh-Consistency": "at-least=99"})
            assert (refused.status, b"has not got there yet" in refused.body) == (503, True)
        assert send(port_of(url), "GET", references).status == 200


@pytest.mark.parametrize("proxy", [nginx, haproxy])
def test_no_request_fails_at_a_node_that_is_drained(
    proxy, cluster: Cluster, name: str, work: Path, tmp_path: Path
) -> None:
    git("push", "--quiet", cluster.url(1, name), "main", cwd=work)
    tip = list_refs(cluster.url(1, name))["refs/heads/main"]
    references = f"/{name}.git/info/refs?service=git-receive-pack"
    with proxy(cluster, tmp_path) as url:
        try:
            cluster.meshnode("cluster", "settings", "set", "limits.drain_ms=0")
            cluster.meshnode("node", "drain", "n3")
            wait_until(lambda: not cluster.is_ready(3), what="n3 drains")
            for number in range(6):
                body = push_commands((ZERO, tip, f"refs/heads/b{number}")) + EMPTY_PACK
                pushed = send(port_of(url), "POST", f"/{name}.git/git-receive-pack", body=body, headers=RECEIVE)
                assert b"ok refs/heads/b" in pushed.body
            assert [send(port_of(url), "GET", references).status for _ in range(6)] == [200] * 6
        finally:
            cluster.meshnode("node", "enable", "n3")
            cluster.meshnode("cluster", "settings", "unset", "limits.drain_ms")
            cluster.wait_ready(3)
