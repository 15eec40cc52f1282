"""Tens of thousands of references at once keep no node's event loop: pushed, listed, cloned, forked, repaired, deleted, imported."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

from meshnode.client import MeshClient, load_private_key, read_cluster_file
from meshnode.v1 import ref_pb2, repository_pb2
from tests.e2e import loop_watch
from tests.e2e.api.caller import Api
from tests.e2e.api.test_repository_imports import archive_of, bundle_of, from_archive, from_bundle
from tests.e2e.cluster import Cluster, git, list_refs, running_cluster
from tests.e2e.raw import RECEIVE, ZERO, push_commands, send

COUNT = 20_000
"""More than the 10,000 that one push could change once. Git's own client takes minutes for them: over HTTP it compares each
reference with each."""
CAPABILITIES = "report-status atomic object-format=sha1"


@pytest.fixture(scope="module")
def watched(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A cluster whose event loops are watched."""
    folder = tmp_path_factory.mktemp("stalls")
    environment = loop_watch.environment(folder)
    with running_cluster(tmp_path_factory.mktemp("many") / "mesh", environment=environment) as running:
        yield running
        stalls = loop_watch.read_stalls(folder)
    assert not stalls, "\n".join(map(str, stalls[:5]))


@pytest.fixture(scope="module")
def many(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A bare repository with a commit for each of `COUNT` branches and tags.

    They are written as git packs them: it would make a file of each first, which takes it as long as all that follows.
    """
    path = tmp_path_factory.mktemp("source") / "many.git"
    git("init", "--quiet", "--bare", "--initial-branch=main", str(path))
    names = ["refs/heads/main"]
    names += [f"refs/{'heads' if number % 2 else 'tags'}/{number % 97}/{number}" for number in range(1, COUNT)]
    commits = [
        f"commit refs/heads/main\nmark :{number}\ncommitter A <a@b> 1700000000 +0000\ndata <<.\n{name}\n.\n"
        + ("from :1\n" if number > 1 else "")
        for number, name in enumerate(names, 1)
    ]
    stream = "\n".join([*commits, "reset refs/heads/main", "from :1", ""]).encode()
    subprocess.run(["git", "fast-import", "--quiet", "--export-marks=marks"], cwd=path, input=stream, check=True)
    oids = dict(line.split() for line in (path / "marks").read_text().splitlines())
    refs = sorted((name, oids[f":{number}"]) for number, name in enumerate(names, 1))
    header = "# pack-refs with: peeled fully-peeled sorted \n"
    (path / "packed-refs").write_text(header + "".join(f"{oid} {name}\n" for name, oid in refs))
    return path


def push(cluster: Cluster, node: int, name: str, source: Path, changes: Mapping[str, tuple[str, str]]) -> None:
    """Push old and new values by name, as `git push --mirror` does."""
    new = "\n".join(new for _, new in changes.values() if new != ZERO)
    pack = b""
    if new:
        arguments = ["git", "pack-objects", "--revs", "--stdout", "--quiet"]
        pack = subprocess.run(arguments, cwd=source, input=new.encode() + b"\n", capture_output=True, check=True).stdout
    commands = push_commands(*((*sides, ref) for ref, sides in changes.items()), capabilities=CAPABILITIES)
    path = f"/{name}.git/git-receive-pack"
    answer = send(cluster.http_port(node), "POST", path, body=commands + pack, headers=RECEIVE, timeout_s=300)
    assert answer.status == 200, answer
    assert answer.body.startswith(b"000eunpack ok\n"), answer.body[:500]
    assert answer.body.count(b"ok refs/") == len(changes), answer.body[:500]


def test_many_references_are_pushed_read_forked_repaired_and_deleted(
    watched: Cluster, name: str, many: Path, tmp_path: Path
) -> None:
    refs = {ref: oid for ref, oid in list_refs(many).items() if ref != "HEAD"}
    assert len(refs) == COUNT
    watched.kill(3)
    push(watched, 1, name, many, {ref: (ZERO, oid) for ref, oid in refs.items()})
    for version in (0, 2):
        assert {**list_refs(watched.url(2, name), config=[f"protocol.version={version}"]), **refs} == {
            "HEAD": refs["refs/heads/main"],
            **refs,
        }
    watched.start(3)
    watched.wait_consistent(name, generation=watched.generation(name), deadline_s=120)
    git("clone", "--quiet", "--mirror", watched.url(3, name), str(tmp_path / "mirror.git"))
    assert {ref: oid for ref, oid in list_refs(tmp_path / "mirror.git").items() if ref != "HEAD"} == refs

    async def list_and_fork() -> int:
        client = MeshClient(
            read_cluster_file(watched.data / "cluster.json"),
            key=load_private_key(watched.data / "operator.pem"),
            application="operator",
        )
        async with client as mesh:
            await mesh.repository.fork(repository_pb2.ForkRequest(source_name=name, name=f"{name}-fork"))
            for contains, wanted in (("main", sorted(refs)), ("refs/tags/2/2", ["refs/tags/2/2"])):
                chosen = ref_pb2.ListRefsRequest(
                    repository=name,
                    page_size=10_000,
                    filter={"contains": contains},
                    sort="REF_SORT_CREATOR_DATE",
                    descending=True,
                )
                assert [ref.name for ref in (await mesh.ref.list_refs(chosen)).refs] == wanted[:10_000]
            request, found = ref_pb2.ListRefsRequest(repository=f"{name}-fork", page_size=1_000), 0
            while True:
                page = await mesh.ref.list_refs(request)
                found += len(page.refs)
                if not page.next_page_token:
                    return found
                request.page_token = page.next_page_token

    assert asyncio.run(list_and_fork()) == COUNT
    gone = {ref: (oid, ZERO) for ref, oid in refs.items() if ref != "refs/heads/main"}
    push(watched, 2, name, many, gone)
    assert set(list_refs(watched.url(3, name))) == {"HEAD", "refs/heads/main"}
    assert watched.meshnode("repo", "verify", name, timeout_s=120).returncode == 0


def test_many_references_are_imported(watched: Cluster, name: str, many: Path) -> None:
    with Api(watched) as api:
        from_bundle(api, bundle_of(many), name=f"{name}/bundle")
        from_archive(api, archive_of(many), name=f"{name}/archive")
    assert (
        list_refs(watched.url(1, f"{name}/bundle")) == list_refs(watched.url(2, f"{name}/archive")) == list_refs(many)
    )
