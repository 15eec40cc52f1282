"""The limits of a push hold for a push, and not for what many of them have brought."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from tests.bench.closed_loop import post, send_all
from tests.chaos.packs import make_commit, make_file, make_pack, make_tree
from tests.e2e.cluster import Cluster, git, list_refs, running_cluster
from tests.e2e.raw import ZERO, push_commands

NAME = "team/grown"


@pytest.fixture(scope="module")
def strict(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(
        tmp_path_factory.mktemp("mesh"), environment={"MESHNODE_PUSH__PACK_BYTES_MAX": "400000"}
    ) as cluster:
        yield cluster


@pytest.mark.parametrize("size", [100_000, 300_000])
def test_pushes_that_share_a_round_are_each_held_to_the_limit(strict: Cluster, size: int) -> None:
    def request(number: int, size: int) -> bytes:
        file = make_file(Random(number).randbytes(size))
        commit = make_commit(None, "noise", tree := make_tree({"noise": file}))
        body = push_commands((ZERO, commit.oid, f"refs/heads/b{number}")) + make_pack([commit, tree, file])
        return post(f"/{name}.git/git-receive-pack", "application/x-git-receive-pack-request", body)

    name, ports, answers = f"team/shared-{size}", [strict.http_port(1)], []
    strict.meshnode("repo", "create", name)
    send_all([(ports, [request(0, 1)])], lambda *_: None)
    clients = [(ports, [request(number, 500_000 if number == 6 else size)]) for number in range(1, 13)]
    send_all(clients, lambda answer, _: answers.append(answer))
    (refused,) = [answer for answer in answers if b"ok refs/" not in answer]
    assert b"pack is too large" in refused
    assert {f"refs/heads/b{number}" for number in range(13)} - list_refs(strict.url(2, name)).keys() == {
        "refs/heads/b6"
    }


def test_a_replica_is_repaired_that_missed_more_than_a_push_may_bring(work: Path, strict: Cluster) -> None:
    strict.meshnode("repo", "create", NAME)
    strict.stop(3)
    for number in range(3):
        (work / "noise").write_bytes(Random(number).randbytes(300_000))
        git("add", "noise", cwd=work)
        git("commit", "--quiet", "-m", "noise", cwd=work)
        git("push", "--quiet", strict.url(1, NAME), "main", cwd=work)
    strict.start(3)
    strict.wait_consistent(NAME)
    git("fsck", "--connectivity-only", cwd=strict.replica_path(3, NAME))
