"""Small and large pushes to three durable replicas, against one unreplicated repository behind nginx."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

import pygit2

from tests.bench.clients import seconds_of_git
from tests.bench.least_server import running_least_server
from tests.bench.measure import Row, interleave, processor_s
from tests.bench.push_load import TYPE
from tests.bench.run import Bench
from tests.chaos.packs import make_commit, make_file, make_pack, make_tree
from tests.e2e.cluster import git, list_refs
from tests.e2e.history import Shape, make_repository
from tests.e2e.raw import ZERO, pkt

TINY = Shape(commits=4, branches=0, tags=0, files=4, seed=11)
MANY_REFS = Shape(commits=4_000, branches=1_600, tags=70, files=400, seed=12)
"""About 1,700 references."""
LARGE = Shape(commits=6_000, branches=100, tags=50, files=2_000, noise_bytes=7_000, seed=13)
"""A pack of about 48 MB."""
LARGE_QUICK = Shape(commits=500, branches=10, tags=5, files=200, noise_bytes=7_000, seed=13)
TRICKLE_BYTES = 2_896
"""Two TCP segments; each millisecond, they are some 20 Mbit/s."""


def measure(bench: Bench) -> None:
    """A tiny repository, one of many references, one large push, one over a slow link."""
    _small(bench, "tiny", TINY, aim="at most 1.5x, then 1.0x")
    _small(bench, "1,700 references", MANY_REFS, aim="at most 1.0x")
    _large(bench)
    _trickled(bench)


def _small(bench: Bench, title: str, shape: Shape, *, aim: str) -> None:
    slug = f"bench/small-{shape.seed}"
    source = make_repository(bench.work / f"small-{shape.seed}.git", shape)
    bench.baseline.create(slug)
    urls = {"three replicas": bench.cluster.url(1, slug), "http-backend": bench.baseline.url(slug)}
    for url in urls.values():
        git("push", "--quiet", "--mirror", url, cwd=source)
    git("-C", str(bench.baseline.path(slug)), "pack-refs", "--all")

    def push(way: str, number: int) -> float:
        commit = new_commit(source, f"{way} {number}")
        return seconds_of_git("push", "--quiet", urls[way], f"{commit}:refs/heads/new/{number}", cwd=source)

    ways = {way: partial(push, way) for way in urls}
    ours, other = interleave(ways, rounds=bench.rounds(25))
    bench.table.add(Row(f"small push, {title}", ours, other, aim))

    def push_by_library(way: str, number: int) -> float:
        commit = new_commit(source, f"{way} {number} by libgit2")
        remote = pygit2.Repository(source).remotes.create_anonymous(urls[way])
        began = time.perf_counter()
        remote.push([f"{commit}:refs/heads/library/{number}"])
        seconds = time.perf_counter() - began
        assert list_refs(urls[way])[f"refs/heads/library/{number}"] == commit
        return seconds

    ours, other = interleave({way: partial(push_by_library, way) for way in urls}, rounds=bench.rounds(25))
    bench.table.add(Row(f"small push by libgit2, {title}", ours, other, "told"))


def _large(bench: Bench) -> None:
    source = make_repository(bench.work / "large.git", LARGE_QUICK if bench.is_quick else LARGE)
    pack_bytes = sum(path.stat().st_size for path in (source / "objects/pack").glob("*.pack"))

    def push(url: str, number: int) -> float:
        seconds = seconds_of_git("push", "--quiet", "--mirror", url.format(number), cwd=source)
        os.sync()  # or the next one would pay for what this one has left unwritten
        return seconds

    rounds, baseline = bench.rounds(20), bench.baseline
    for number in range(rounds):
        baseline.create(f"bench/large-{number}")
        baseline.create(f"bench/checked-{number}")
        git("config", "receive.fsckObjects", "true", cwd=baseline.path(f"bench/checked-{number}"))
        git("init", "--quiet", "--bare", str(bench.work / f"least-{number}"))
    with running_least_server(bench.work) as least_url:
        urls = {
            "three replicas": bench.cluster.url(1, "bench/large-{}"),
            "http-backend": baseline.url("bench/large-{}"),
            "the least server": f"{least_url}/least-{{}}",
            "http-backend that checks": baseline.url("bench/checked-{}"),
        }
        ours, other, least, checking = interleave({way: partial(push, url) for way, url in urls.items()}, rounds=rounds)
    bench.table.add(Row(f"large push, {pack_bytes / 1e6:.0f} MB pack", ours, other, "at most 1.1x"))
    bench.table.add(Row("the same against a server that checks each object, as we do", ours, checking, "told"))
    bench.table.add(Row("git's check of that pack and two synced copies, and nothing else", least, other, "told"))


def _trickled(bench: Bench) -> None:
    """Processor time of all nodes for a push that comes as over a slow link, against the same at once."""
    cluster, size_bytes = bench.cluster, (1 if bench.is_quick else 20) << 20
    pids = [cluster.pid(node) for node in cluster.numbers]

    def push(piece_bytes: int, number: int) -> float:
        tree = make_tree({"file": (file := make_file(os.urandom(size_bytes)))})
        commit = make_commit(None, "large", tree)
        body = pkt(f"{ZERO} {commit.oid} refs/heads/main\0 report-status") + b"0000" + make_pack([file, tree, commit])

        def pieces() -> Iterator[bytes]:
            for start in range(0, len(body), piece_bytes):
                yield body[start : start + piece_bytes]
                time.sleep(0.001)

        before, target = processor_s(pids), f"/bench/trickled-{piece_bytes}-{number}.git/git-receive-pack"
        with closing(HTTPConnection("127.0.0.1", cluster.http_port(1), timeout=120)) as connection:
            connection.request("POST", target, pieces(), {"Content-Type": TYPE, "Content-Length": str(len(body))})
            assert b"ok refs/heads/main" in connection.getresponse().read()
        return processor_s(pids) - before

    ways = {"at 20 Mbit/s": partial(push, TRICKLE_BYTES), "at once": partial(push, size_bytes)}
    slow, quick = interleave(ways, rounds=bench.rounds(5))
    bench.table.add(Row(f"processor time for a push of {size_bytes >> 20} MiB over a slow link", slow, quick, "told"))


def new_commit(repository: Path, message: str) -> str:
    """A commit on top of main that no reference names; its id."""
    return git(
        "commit-tree", "refs/heads/main^{tree}", "-p", "refs/heads/main", "-m", message, cwd=repository
    ).stdout.strip()
