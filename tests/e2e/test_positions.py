"""Real Git on a cluster whose reads follow users' positions, kept in a file beside the catalog or in Redis."""

from __future__ import annotations

import re
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.contract.redis_server import RedisServer
from tests.e2e.cluster import Cluster, git, running_cluster
from tests.e2e.waiting import wait_until

NAME = "team/positions"
AT_POSITION = re.compile(r'^meshnode_reads_total\{.*way="position"\} (\S+)', re.MULTILINE)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with running_cluster(tmp_path / "mesh", environment={"MESHNODE_READS__BY": "position"}) as running:
        yield running


def ask(url: str, token: str = "") -> tuple[int, str]:
    """The generation that an answer stands for, 0 where it does not say, and its text."""
    request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"} if token else {})
    with urllib.request.urlopen(request, timeout=60) as answer:
        return int(answer.headers.get("Mesh-Generation", 0)), answer.read().decode(errors="replace")


def test_a_user_finds_what_they_pushed_at_any_node_without_the_catalog(cluster: Cluster, tmp_path: Path) -> None:
    token = cluster.meshnode("token", "create-user", "--user", "ann", "--scope", "write").stdout.split()[-1]
    as_ann = ("-c", f"http.extraHeader=Authorization: Bearer {token}")
    refs = [f"{cluster.url(node, NAME)}/info/refs?service=git-upload-pack" for node in cluster.numbers]
    work = tmp_path / "work"
    git("init", "--quiet", "--initial-branch=main", str(work))
    git("commit", "--quiet", "--allow-empty", "-m", "0", cwd=work)
    git(*as_ann, "push", cluster.url(1, NAME), "main", cwd=work)

    def are_positions_believed() -> bool:
        for url in refs:
            ask(url, token)
        return any(AT_POSITION.search(ask(f"{cluster.http(node)}/metrics")[1]) for node in cluster.numbers)

    wait_until(are_positions_believed, what="reads are answered at ann's position")
    git("commit", "--quiet", "--allow-empty", "-m", "1", cwd=work)
    git(*as_ann, "push", cluster.url(2, NAME), "main", cwd=work)
    head = git("rev-parse", "HEAD", cwd=work).stdout.strip()
    for url in refs:
        generation, text = ask(url, token)
        assert generation >= 2
        assert f"{head} refs/heads/main" in text
    assert "position" in {share["way"] for share in cluster.json("cluster", "reads")["shares"]}

    cluster.json("node", "avoid", "n2", "--for", "1h")

    def do_reads_go_round_it() -> bool:
        ask(refs[1], token)
        return any(share["way"] == "avoided" for share in cluster.json("cluster", "reads")["shares"])

    wait_until(do_reads_go_round_it, what="a read that comes to n2 is answered elsewhere")


def test_nodes_say_that_redis_refuses_them_serve_on_and_take_a_corrected_password(work: Path, tmp_path: Path) -> None:
    redis = RedisServer(tmp_path / "redis", {"requirepass": "sesame"})
    password = tmp_path / "password"
    password.write_text("barley\n")
    environment = {
        "MESHNODE_READS__BY": "position",
        "MESHNODE_POSITIONS__URL": f"redis://{redis.address}",
        "MESHNODE_POSITIONS__PASSWORD_FILE": str(password),
    }
    redis.start()
    try:
        with running_cluster(tmp_path / "mesh", nodes=1, environment=environment) as cluster:
            token = cluster.meshnode("token", "create-user", "--user", "ann", "--scope", "write").stdout.split()[-1]
            git("-c", f"http.extraHeader=Authorization: Bearer {token}", "push", cluster.url(1, NAME), "main", cwd=work)
            refs = f"{cluster.url(1, NAME)}/info/refs?service=git-upload-pack"
            assert "refs/heads/main" in ask(refs, token)[1]
            log = cluster.node_path(1) / "node.log"
            wait_until(lambda: "password is refused" in log.read_text(), what="the node says why")
            doctor = cluster.meshnode("doctor", check=False)
            assert (doctor.returncode != 0, "password is refused" in " ".join(doctor.stdout.split())) == (True, True)

            password.write_text("sesame\n")
            wait_until(
                lambda: ask(refs, token) and AT_POSITION.search(ask(f"{cluster.http(1)}/metrics")[1]),
                what="reads are answered at ann's position",
            )
            assert cluster.log(1).count("password is refused") == 1
            assert "barley" not in log.read_text() + doctor.stdout
    finally:
        redis.kill()
