"""Nodes that speak HTTPS: stock git pushes and clones, commands find them, and a renewed certificate is taken while they run."""

from __future__ import annotations

import shutil
import ssl
import subprocess
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest

from meshnode.cli.node_pages import read_page
from tests.e2e.cluster import Cluster, git, list_refs, running_cluster
from tests.e2e.proxy import running_proxy
from tests.e2e.test_clients_gone import ENOUGH, kill_when_stalled, start
from tests.e2e.waiting import wait_until
from tests.unit.auth.authority import Authority, Files

LONG = timedelta(days=25)
SOON_S = 120.0


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("authority"), is_strict=False)


@pytest.fixture(scope="module")
def pair(authority: Authority) -> Files:
    return authority.issue("all", lasts=LONG)


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory, pair: Files) -> Iterator[Cluster]:
    environment = {"MESHNODE_LISTEN__HTTP_CERT_FILE": pair.cert_file, "MESHNODE_LISTEN__HTTP_KEY_FILE": pair.key_file}
    with running_cluster(tmp_path_factory.mktemp("https") / "mesh", environment=environment) as running:
        yield running


def url(cluster: Cluster, node: int, path: str = "") -> str:
    return f"https://127.0.0.1:{cluster.http_port(node)}{path}"


def trusting(authority: Authority) -> list[str]:
    return [f"http.sslCAInfo={authority.ca_file}"]


def shown_by(cluster: Cluster, node: int) -> str:
    return ssl.get_server_certificate(("127.0.0.1", cluster.http_port(node)))


def test_git_pushes_to_one_node_and_clones_from_another(
    secured: Cluster, authority: Authority, source: Path, name: str, tmp_path: Path
) -> None:
    trust = trusting(authority)
    git("push", "--quiet", "--mirror", url(secured, 1, f"/{name}.git"), cwd=source, config=trust)
    for node in secured.numbers:
        git("clone", "--quiet", "--mirror", url(secured, node, f"/{name}.git"), str(tmp_path / str(node)), config=trust)
        assert list_refs(tmp_path / str(node)) == list_refs(source)
    # Whichever node leads the repository, two of these are handed on to it.
    for node in secured.numbers:
        git(
            "push",
            "--quiet",
            url(secured, node, f"/{name}.git"),
            f"HEAD:refs/heads/to-{node}",
            cwd=source,
            config=trust,
        )
    assert {f"refs/heads/to-{node}" for node in secured.numbers} <= set(
        list_refs(url(secured, 2, f"/{name}.git"), config=trust)
    )


def test_commands_name_and_use_the_urls_that_nodes_have(
    secured: Cluster, authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert [node["http"] for node in secured.json("node", "list")] == [url(secured, node) for node in secured.numbers]
    assert url(secured, 1, "/demo") in secured.up().stdout
    checks = {check["check"]: check for check in secured.json("doctor")}
    assert checks["n1 clock"]["status"] == "ok"
    assert checks["n1 ready"]["status"] == "warn"
    assert "git on this machine would refuse" in checks["n1 ready"]["detail"]
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.ca_file))
    trusting_now = {check["check"]: check["status"] for check in secured.json("doctor")}
    assert trusting_now["n1 ready"] == "ok"


def test_a_certificate_that_git_takes_is_trusted_by_a_strict_python_too(secured, authority, monkeypatch) -> None:
    strict = ssl.create_default_context(cafile=authority.ca_file)
    strict.verify_flags |= ssl.VERIFY_X509_STRICT
    monkeypatch.setattr(ssl, "create_default_context", lambda: strict)
    assert read_page(url(secured, 1), "/healthz", timeout_s=SOON_S).distrust == ""


def test_a_renewed_certificate_is_taken_while_a_connection_goes_on(
    secured: Cluster, authority: Authority, pair: Files
) -> None:
    pids, before = [secured.pid(node) for node in secured.numbers], shown_by(secured, 1)
    renewed = authority.issue("all", lasts=LONG)
    assert renewed == pair, "in the place of the old files"
    for node in secured.numbers:
        wait_until(
            lambda node=node: shown_by(secured, node) == Path(pair.cert_file).read_text(),
            deadline_s=SOON_S,
            what=f"n{node} shows the new certificate",
        )
    assert shown_by(secured, 1) != before
    assert [secured.pid(node) for node in secured.numbers] == pids


def test_a_pair_that_does_not_fit_is_named_and_the_old_one_serves_on(
    secured: Cluster, authority: Authority, pair: Files
) -> None:
    shown, key = shown_by(secured, 1), Path(pair.key_file).read_bytes()
    shutil.copy(authority.issue("another").key_file, pair.key_file)
    try:
        page = wait_until(
            lambda: (found := read_page(url(secured, 1), "/readyz", timeout_s=5)).lines[1:] and found, deadline_s=SOON_S
        )
        assert page.status == 200
        assert "the new files of the HTTPS certificate cannot be used" in page.lines[1]
        assert shown_by(secured, 1) == shown
        checked = secured.meshnode("doctor", check=False)
        assert "[listen] the tls key does not fit the certificate" in checked.stdout
    finally:
        Path(pair.key_file).write_bytes(key)
    wait_until(lambda: read_page(url(secured, 1), "/readyz", timeout_s=5).lines == ("ok",), deadline_s=SOON_S)


def test_clients_killed_in_the_middle_leave_nothing(
    secured: Cluster, authority: Authority, bulky: Path, name: str, tmp_path: Path
) -> None:
    trust = ("-c", *trusting(authority))
    with running_proxy(secured.http_port(1), stall_up_after=ENOUGH) as proxy:
        address = f"https://127.0.0.1:{proxy.port}/{name}.git"
        kill_when_stalled(start(*trust, "push", address, "refs/heads/main", cwd=bulky), proxy)
    secured.wait_quiet()
    git("push", "--quiet", url(secured, 1, f"/{name}.git"), "refs/heads/main", cwd=bulky, config=trusting(authority))
    with running_proxy(secured.http_port(2), stall_down_after=ENOUGH) as proxy:
        address = f"https://127.0.0.1:{proxy.port}/{name}.git"
        kill_when_stalled(start(*trust, "clone", address, str(tmp_path / "clone"), cwd=tmp_path), proxy)
    secured.wait_quiet()


def test_plaintext_and_strangers_certificates_get_nowhere(secured: Cluster, name: str) -> None:
    for address, reason in (
        (secured.url(1, name), ""),
        (url(secured, 1, f"/{name}.git"), "certificate"),
    ):
        refused = subprocess.run(["git", "ls-remote", address], capture_output=True, text=True, check=False)
        assert refused.returncode == 128
        assert reason in refused.stderr
