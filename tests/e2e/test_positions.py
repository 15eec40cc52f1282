"""Real Git on a cluster whose reads follow users' positions, kept in a file beside the catalog or in Redis."""

from __future__ import annotations

import asyncio
import re
import sqlite3
import urllib.request
from collections.abc import Iterator
from contextlib import aclosing, closing
from functools import partial
from itertools import product
from pathlib import Path

import pytest

from meshnode.client import Follow, acting_for
from meshnode.core.positions import parse_position
from meshnode.engine.positions.positions import entry_key
from meshnode.v1 import operation_pb2, ref_pb2, repository_pb2
from tests.contract.redis_server import RedisServer
from tests.e2e.api.test_client import connect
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


def believed(cluster: Cluster, subject: str) -> int | None:
    """The generation that the subject's next read may stand on; None: it would be verified, as after any slow answer of the store."""
    with closing(sqlite3.connect(cluster.data / "positions.db")) as store:
        keys = [entry_key(epoch, subject, NAME) for (epoch,) in store.execute("SELECT epoch FROM epochs")]
        found = [value for key, value in store.execute("SELECT key, value FROM entries") if key in keys]
    seen = parse_position(found[0]).believed if found else None
    logs = "".join(cluster.log(node) for node in cluster.numbers)
    is_on = logs.count('"positions_kept"') > logs.count('"positions_given_up"')
    return seen.generation if seen and is_on else None


def test_nothing_older_than_the_api_has_told_is_believed(cluster: Cluster, work: Path) -> None:
    git("push", "--quiet", cluster.url(1, NAME), "main", cwd=work)
    author = operation_pb2.Person(name="Ann", email="ann@example.org")
    commit = {"repository": NAME, "branch": "refs/heads/main", "author": author, "message": "m", "allow_empty": True}

    async def read(mesh) -> bool:
        await mesh.ref.get_default_branch(ref_pb2.GetDefaultBranchRequest(repository=NAME))
        return all(believed(cluster, subject) for subject in ("ann", "app:operator"))

    async def write(mesh) -> int:
        return (await mesh.operation.create_commit(operation_pb2.CreateCommitRequest(**commit))).position.generation

    async def upload(mesh) -> int:
        header = operation_pb2.CommitFilesRequest(header=operation_pb2.CommitFilesHeader(**commit))
        return (await mesh.operation.commit_files([header])).position.generation

    async def download(mesh) -> int:
        with acting_for("bob"):
            await write(mesh)
        cluster.wait_consistent(NAME)
        request = repository_pb2.GetArchiveRequest(name=NAME, revision="main")
        async with aclosing(mesh.repository.get_archive(request)) as parts:
            return (await anext(parts)).position.generation

    async def follow(mesh) -> int:
        with acting_for("bob"):
            made = (await mesh.operation.create_commit(operation_pb2.CreateCommitRequest(**commit))).position
        points = {made.repository_id: made.generation - 1}
        async with aclosing(aiter(mesh.watch(Follow(repository=NAME, points=points)))) as events:
            return (await anext(events)).generation

    async def rename(mesh) -> None:
        await mesh.repository.rename(repository_pb2.RenameRequest(name=NAME, new_name="team/other"))

    def as_ann(node: int, ask):
        async def run():
            async with connect(cluster, nodes=slice(node - 1, node)) as mesh:
                with acting_for("ann"):
                    return await ask(mesh)

        return asyncio.run(run())

    asks = [(write, "ann"), (upload, "ann"), (download, "ann"), (follow, "app:operator")]
    for node, (ask_, subject) in product(cluster.numbers, asks):
        wait_until(partial(as_ann, node, read), what="there are positions")
        told = as_ann(node, ask_)
        assert believed(cluster, subject) in (None, told), (node, ask_.__name__)
    as_ann(1, rename)
    assert believed(cluster, "ann") is None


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
