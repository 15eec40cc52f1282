"""A replica has lost what leaves no file behind, and its node is asked: nobody is told that what the others have is missing."""

from __future__ import annotations

import shutil
from pathlib import Path
from random import Random

import pytest

from meshnode.v1 import commit_pb2, operation_pb2, tree_pb2
from tests.chaos.packs import Delta, make_commit, make_file, make_pack, make_tree
from tests.e2e.api.caller import Api
from tests.e2e.cluster import Cluster
from tests.e2e.raw import RECEIVE, ZERO, push_commands, send
from tests.e2e.test_scrub import asked, copy_of, leader_of, lose_packs, roll_back
from tests.e2e.waiting import wait_until

__all__ = ["asked"]

MAIN = "refs/heads/main"
BULK = make_file(Random(1).randbytes(1_200_000))
"""Too large for a push to leave its objects in memory."""
FOLDER = make_tree({"bulk": BULK})
FIRST_TREE = make_tree({"folder": FOLDER})
FIRST = make_commit(None, "first", FIRST_TREE)
MORE = make_file(Random(2).randbytes(1_200_000))
SECOND_TREE = make_tree({"folder": FOLDER, "more": MORE})
SECOND = make_commit(FIRST.oid, "second", SECOND_TREE)


def push(cluster: Cluster, node: int, name: str, old: str, objects) -> None:
    body = push_commands((old, objects[0].oid, MAIN)) + make_pack(objects)
    answer = send(cluster.http_port(node), "POST", f"/{name}.git/git-receive-pack", body=body, headers=RECEIVE)
    assert f"ok {MAIN}".encode() in answer.body, answer.body


def push_an_edit(cluster: Cluster, node: int, name: str) -> None:
    edited = make_file(MORE.body + b"edited")
    tree = make_tree({"folder": FOLDER, "more": edited})
    push(cluster, node, name, SECOND.oid, [make_commit(SECOND.oid, "third", tree), tree, Delta(MORE, edited)])


def tag_by_id(cluster: Cluster, node: int, name: str) -> None:
    tagger = operation_pb2.Person(name="Ada", email="ada@example.org")
    request = operation_pb2.CreateTagRequest(
        repository=name, tag="refs/tags/v1", revision=SECOND.oid, tagger=tagger, message="One"
    )
    with Api(cluster) as api:
        assert api.call("OperationService/CreateTag", request, operation_pb2.OperationResponse, node=node).oid


def read_by_id(cluster: Cluster, node: int, name: str) -> None:
    request = commit_pb2.GetCommitRequest(repository=name, revision=SECOND.oid)
    with Api(cluster) as api:
        assert api.call("CommitService/GetCommit", request, commit_pb2.GetCommitResponse, node=node).HasField("commit")


def find_an_old_file(cluster: Cluster, node: int, name: str) -> None:
    request = tree_pb2.StatRequest(repository=name, revision="main", paths=[b"folder/bulk"])
    with Api(cluster) as api:
        assert api.call("TreeService/Stat", request, tree_pb2.StatResponse, node=node).results[0].entry.oid == BULK.oid


def lose_the_older_pack(replica: Path, older: Path) -> None:
    for path in (older / "objects" / "pack").iterdir():
        (replica / "objects" / "pack" / path.name).unlink()


def lose_all_packs(replica: Path, _older: Path) -> None:
    lose_packs(replica)


def lose_the_directory(replica: Path, _older: Path) -> None:
    shutil.rmtree(replica)


@pytest.mark.parametrize(
    ("harm", "ask"),
    [
        (lose_all_packs, push_an_edit),
        (lose_the_older_pack, find_an_old_file),
        (lose_all_packs, tag_by_id),
        (lose_all_packs, read_by_id),
        (lose_the_directory, push_an_edit),
        (roll_back, push_an_edit),
    ],
)
def test_another_replica_answers_and_the_one_is_replaced(asked: Cluster, tmp_path: Path, harm, ask) -> None:
    for number in range(20):  # a node that has just failed, or lags, is not asked to lead, and nothing meets its damage
        name = f"lost/{harm.__name__}-{ask.__name__}-{number}"
        leader = leader_of(asked, name)
        push(asked, leader, name, ZERO, [FIRST, FIRST_TREE, FOLDER, BULK])
        asked.wait_consistent(name)
        replica = asked.replica_path(leader, name)
        older = copy_of(replica, tmp_path / str(number))
        push(asked, leader, name, FIRST.oid, [SECOND, SECOND_TREE, MORE])
        asked.wait_consistent(name)
        harm(replica, older)
        ask(asked, leader, name)
        if any('"replica_doubted"' in line and replica.name in line for line in asked.log(leader).splitlines()):
            break
    else:
        pytest.fail("no node has met its damage")
    wait_until(lambda: asked.meshnode("repo", "verify", name, check=False).returncode == 0, what="it is replaced")
