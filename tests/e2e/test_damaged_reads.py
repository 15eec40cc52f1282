"""Reads at a replica with damage that git does not complain of: it finds no such object, tells another size, or sends it on."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from meshnode.v1 import commit_pb2, tree_pb2
from tests.e2e.api.caller import Api
from tests.e2e.cluster import Cluster, git, running_cluster
from tests.e2e.test_scrub import VICTIM, flip, flip_a_byte_in_a_pack, push, scrub, spoil_config
from tests.e2e.waiting import wait_until

PATH = b"pictures/first"
SIZE = 1_200_000
"""Too large for a push to leave its objects in memory."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    settings = {
        "MESHNODE_SCRUB__INTERVAL_MS": str(90 * 86_400_000),
        "MESHNODE_SCRUB__QUICK_INTERVAL_MS": "1000",
        "MESHNODE_REPOSITORIES__DELETED_KEPT_MS": "0",
    }
    with running_cluster(tmp_path_factory.mktemp("reads") / "mesh", environment=settings) as running:
        yield running


@pytest.fixture
def api(cluster: Cluster) -> Iterator[Api]:
    with Api(cluster) as caller:
        yield caller


@pytest.fixture
def index(cluster: Cluster, work: Path, name: str) -> Path:
    """That of the victim's only pack."""
    (work / "pictures").mkdir()
    (work / PATH.decode()).write_bytes(Random(1).randbytes(SIZE))
    git("add", ".", cwd=work)
    git("commit", "--quiet", "-m", "picture", cwd=work)
    push(cluster, name, work, "tip")
    (found,) = cluster.replica_path(VICTIM, name).glob("objects/pack/*.idx")
    return found


def hide(index: Path, revision: str, work: Path) -> None:
    flip(index, index.read_bytes().index(bytes.fromhex(git("rev-parse", revision, cwd=work).stdout)) + 10)


def stat(api: Api, name: str, path: bytes = PATH) -> tree_pb2.StatResponse:
    request = tree_pb2.StatRequest(repository=name, revision="main", paths=[path])
    return api.call("TreeService/Stat", request, tree_pb2.StatResponse, node=VICTIM)


def finds_entry(api: Api, name: str) -> bool:
    return stat(api, name).results[0].entry.size == SIZE


def finds_blobs(api: Api, name: str) -> bool:
    request = tree_pb2.GetBlobsRequest(repository=name, blobs=[{"revision": "main", "path": PATH}], bytes_max=SIZE)
    answers = api.stream("TreeService/GetBlobs", request, tree_pb2.GetBlobsResponse, node=VICTIM)
    return sum(len(part.data) for answer in answers for part in answer.parts) == SIZE


def finds_commit(api: Api, name: str) -> bool:
    request = commit_pb2.GetCommitRequest(repository=name, revision="main~1")
    return api.call("CommitService/GetCommit", request, commit_pb2.GetCommitResponse, node=VICTIM).HasField("commit")


def finds_commits(api: Api, name: str) -> bool:
    request = commit_pb2.GetCommitsRequest(repository=name, revisions=["main~1"])
    (answer,) = api.stream("CommitService/GetCommits", request, commit_pb2.GetCommitsResponse, node=VICTIM)
    return answer.results[0].HasField("commit")


@pytest.mark.parametrize(
    ("hidden", "finds"),
    [
        ("main~1", finds_commit),
        ("main~1", finds_commits),
        ("main^{tree}", finds_entry),
        ("main:pictures", finds_entry),
        ("main:pictures", finds_blobs),
    ],
)
def test_what_a_damaged_index_hides_is_read_elsewhere(cluster, api, work, name, index, *, hidden, finds) -> None:
    damaged = cluster.node_path(VICTIM) / "damaged"
    before = set(damaged.iterdir())
    hide(index, hidden, work)
    assert finds(api, name)
    wait_until(lambda: set(damaged.iterdir()) - before, deadline_s=30, what="the damaged copy is set aside")


@pytest.mark.parametrize("is_clone", [False, True])
def test_a_replica_whose_config_git_refuses_is_not_blamed_on_the_reader(cluster, api, work, name, is_clone) -> None:
    push(cluster, name, work, "tip")
    config = cluster.replica_path(VICTIM, name) / "config"
    sound = config.read_bytes()
    spoil_config(config.parent)
    if is_clone:
        git("clone", "--quiet", "--bare", cluster.url(VICTIM, name), str(work / "clone"))
    else:
        assert finds_commit(api, name)
    wait_until(lambda: config.exists() and config.read_bytes() == sound, what="it is mended or replaced")


def spoil_packed_refs(index: Path, _work: Path) -> None:
    (index.parents[2] / "packed-refs").write_bytes(bytes(100))


def hide_a_directory(index: Path, work: Path) -> None:
    hide(index, "main:pictures", work)


@pytest.mark.parametrize("version", [0, 2])
@pytest.mark.parametrize("harm", [spoil_packed_refs, hide_a_directory])
def test_a_clone_is_served_elsewhere_where_git_meets_damage_before_the_pack(
    cluster, work, name, index, *, harm, version
) -> None:
    harm(index, work)
    clone, config = work / "clone", [f"protocol.version={version}"]
    git("clone", "--quiet", "--bare", cluster.url(VICTIM, name), str(clone), config=config)
    assert git("rev-parse", "main", cwd=clone).stdout == git("rev-parse", "main", cwd=work).stdout
    damaged = cluster.node_path(VICTIM) / "damaged"
    wait_until(lambda: any(damaged.glob(f"*{index.parents[2].name}*")), what="the damaged copy is set aside")


def test_a_mended_fork_is_not_doubted_for_ever_for_its_deleted_parent(cluster, api, work, name, index) -> None:
    fork = f"{name}-fork"
    cluster.meshnode("repo", "fork", name, fork)
    cluster.wait_consistent(fork)
    cluster.meshnode("repo", "delete", name, "--yes")
    assert scrub(cluster, fork)[0] == 0
    hide(index, "main:pictures", work)
    assert finds_entry(api, fork)
    wait_until(lambda: stat(api, fork, b"none").position.node == f"n{VICTIM}", deadline_s=30, what="it says so itself")
    assert finds_entry(api, fork)


@pytest.mark.parametrize("suffix", ["", "-fork"])
def test_a_clone_that_got_damaged_bytes_has_the_replica_replaced(cluster, work, name, index, suffix) -> None:
    def clone():
        return git("clone", "--quiet", "--bare", cluster.url(VICTIM, name + suffix), str(work / "clone"), check=False)

    if suffix:
        cluster.meshnode("repo", "fork", name, name + suffix)
        cluster.wait_consistent(name + suffix)
    damaged = cluster.node_path(VICTIM) / "damaged"
    before = set(damaged.iterdir())
    flip_a_byte_in_a_pack(index.parents[2], work)
    os.utime(index.with_suffix(".pack"), (1, 1))  # rot makes no file new, and git looks into the newest first
    assert "pack has bad object" in clone().stderr
    wait_until(lambda: set(damaged.iterdir()) - before, deadline_s=30, what="the damaged copy is set aside")
    cluster.wait_consistent(name)
    assert clone().returncode == 0


def test_answers_of_a_damaged_copy_go_with_it(cluster, api, work, name, index) -> None:
    entries = git("verify-pack", "-v", str(index), cwd=work).stdout.splitlines()
    offset = next(int(line.split()[4]) for line in entries if f" {SIZE} " in line)
    flip(index.with_suffix(".pack"), offset, bits=1)
    assert stat(api, name).results[0].entry.size == SIZE + 1, "git tells a size without reading the object"
    assert scrub(cluster, name)[1][f"n{VICTIM}"]["verdict"] == "damaged"
    wait_until(lambda: stat(api, name).position.node == f"n{VICTIM}", what="the new copy answers")
    assert finds_entry(api, name)


def test_a_page_that_cannot_be_read_is_read_elsewhere(cluster, api, name, index) -> None:
    """A pack that is cut short under a git that has it mapped ends that by SIGBUS, as a bad sector does."""
    damaged = cluster.node_path(VICTIM) / "damaged"
    before = set(damaged.iterdir())
    assert finds_entry(api, name)
    index.with_suffix(".pack").chmod(0o644)
    os.truncate(index.with_suffix(".pack"), SIZE // 2)
    assert finds_blobs(api, name)
    wait_until(lambda: set(damaged.iterdir()) - before, deadline_s=30, what="the damaged copy is set aside")
