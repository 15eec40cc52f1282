"""Another implementation of Git is served, and finds every replica whole: libgit2, by pygit2."""

from __future__ import annotations

from pathlib import Path

import pygit2

from tests.e2e.cluster import Cluster, git, list_refs
from tests.e2e.history import Shape, make_repository

_SHAPE = Shape(commits=300, branches=5, tags=5, files=40)


def test_libgit2_reads_every_object_and_reference_of_every_replica(cluster: Cluster, name: str) -> None:
    source = make_repository(cluster.data.parent / f"{name.replace('/', '-')}.git", _SHAPE)
    git("push", "--quiet", "--mirror", cluster.url(1, name), cwd=source)
    cluster.wait_consistent(name)
    _check_all(cluster, name, source)
    assert cluster.json("repo", "optimize", name)["ok"]  # packs combined, commit graph and references packed
    _check_all(cluster, name, source)


def test_libgit2_clones_and_pushes_at_every_node_and_its_small_pushes_are_handed_on_as_such(
    cluster: Cluster, name: str, work: Path
) -> None:
    git("push", "--quiet", cluster.url(1, name), "main", cwd=work)
    author = pygit2.Signature("Ada", "ada@example.org")
    for node in cluster.numbers:
        clone = pygit2.clone_repository(cluster.url(node, name), str(work.parent / f"clone-{node}"), bare=True)
        tree = clone.TreeBuilder()
        tree.insert("file.txt", clone.create_blob(b"by %d\n" % node), pygit2.enums.FileMode.BLOB)
        commit = clone.create_commit("HEAD", author, author, "more", tree.write(), [clone.head.target])
        clone.remotes["origin"].push(["refs/heads/main"])
        assert list_refs(cluster.url(node % cluster.nodes + 1, name))["refs/heads/main"] == str(commit)
    lines = [line for node in cluster.numbers for line in cluster.log(node).splitlines() if f'"{name}"' in line]
    assert [line for line in lines if '"small_push_led"' in line and '"generation":1}' not in line]
    assert not [line for line in lines if "/ReceivePack" in line]


def _check_all(cluster: Cluster, name: str, source: Path) -> None:
    expected = {ref: oid for ref, oid in list_refs(cluster.url(2, name)).items() if not ref.endswith("^{}")}
    objects = set(git("cat-file", "--batch-all-objects", "--batch-check=%(objectname)", cwd=source).stdout.split())
    for node in (1, 2, 3):
        repository = pygit2.Repository(str(cluster.replica_path(node, name)))
        head = repository.references["HEAD"].resolve()
        found = {ref: str(repository.references[ref].target) for ref in repository.references}
        assert {"HEAD": str(head.target), **found} == expected
        for oid in objects:
            repository.odb.read(oid)  # which compares the content with its id
        assert {str(oid) for oid in repository.odb} >= objects
        walked = [str(commit.id) for commit in repository.walk(head.target)]
        assert sorted(walked) == sorted(git("rev-list", "HEAD", cwd=source).stdout.split())
