"""Very many small commits, as agents and builds push them: a closed loop of light clients, one branch or repository each.

The packs are made before the time runs, and sent over connections that stay open: a client costs a fraction of what a push does.
"""

from __future__ import annotations

import http.client
import statistics
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Final

from tests.bench.clients import seconds_of_git
from tests.bench.measure import Row, Series, interleave, processor_s
from tests.bench.run import Bench
from tests.chaos.packs import GitObject, make_commit, make_file, make_pack, make_tree
from tests.e2e.cluster import git
from tests.e2e.raw import ZERO, pkt

FILE_BYTES: Final = 2_000
DIRECTORIES: Final = 10
FILES: Final = 10
CHANGED_MAX: Final = 10
TYPE: Final = {"Content-Type": "application/x-git-receive-pack-request"}


def measure(bench: Bench) -> None:
    """One writer, many to one repository, many to one each; and what very many pushes leave behind."""
    _compare(bench, writers=1, pushes=40, aim="at most 1.0x, then 0.7x")
    _compare(bench, writers=32, pushes=12, aim="at most 0.2x, then 0.1x")
    _compare(bench, writers=128, pushes=4, aim="at most 0.2x, then 0.1x")
    _compare(bench, writers=32, pushes=6, has_own=True, aim="at most 0.5x, then 0.25x")
    _wear(bench, writers=32, pushes=2 if bench.is_quick else 27, turns=bench.rounds(12))


def _wear(bench: Bench, *, writers: int, pushes: int, turns: int) -> None:
    """The last of ten thousand pushes against the first; then clones, against those of the same history freshly packed."""
    slug, ports = "agents/worn", [bench.cluster.http_port(node) for node in bench.cluster.numbers]
    load = _Load(bench, slug, writers, has_own=False)
    load.create(False, ports)

    def turn(count: int) -> float:
        load.prepare(count)
        seconds = load.run(ports)
        assert not load.failures, load.failures[0]
        return seconds

    pids = [bench.cluster.pid(node) for node in bench.cluster.numbers]
    before = processor_s(pids)
    seconds = [turn(pushes) for _ in range(turns)]
    spent = (processor_s(pids) - before) / (writers * pushes * turns)  # the short turns of `_compare` miss some upkeep
    note = f"{1000 * spent:.1f} ms of processor time on all nodes, with the upkeep until the last one"
    part, total = max(1, turns // 4), f"{writers * pushes * turns:,} small pushes"
    last, first = Series("last", seconds[-part:]), Series("first", seconds[:part])
    bench.table.add(Row(f"the last of {total}", last, first, "1.0x", note))

    name = f"{slug}/0"
    worn, fresh = bench.cluster.url(1, name), bench.baseline.path(name)
    bench.baseline.create(name)
    git("fetch", "--quiet", worn, "+refs/*:refs/*", cwd=fresh)
    git("repack", "-adfq", cwd=fresh)

    def clone(url: str, number: int) -> float:
        if url == worn:
            turn(1)  # else the answer to the clone before would be sent again
        return seconds_of_git("clone", "--quiet", "--bare", url, str(bench.work / f"worn-{url == worn}-{number}"))

    ways = {"three replicas": partial(clone, worn), "freshly packed": partial(clone, bench.baseline.url(name))}
    ours, other = interleave(ways, rounds=bench.rounds(3))
    places = (bench.cluster.replica_path(1, name), fresh)
    sizes = [sum(file.stat().st_size for file in place.rglob("*.pack")) >> 20 for place in places]
    note = f"{sizes[0]} MB of packs against {sizes[1]} MB"
    bench.table.add(Row(f"a clone after {total}", ours, other, "at most 1.3x", note))


def _compare(bench: Bench, *, writers: int, pushes: int, aim: str, has_own: bool = False) -> None:
    """Seconds a push, with all writers at work."""
    ports = {
        "three replicas": [bench.cluster.http_port(node) for node in bench.cluster.numbers],
        "http-backend": [bench.baseline.port],
    }
    where = "a repository each" if has_own else "a branch each"
    loads = {way: _Load(bench, f"agents/{writers}{'-own' * has_own}", writers, has_own=has_own) for way in ports}
    for way, load in loads.items():
        load.create(way == "http-backend", ports[way])
    pids = [bench.cluster.pid(node) for node in bench.cluster.numbers]
    spent: list[float] = []

    def run(way: str, _: int) -> float:
        load = loads[way]
        load.prepare(pushes if not bench.is_quick else 2)
        before = processor_s(pids)
        seconds = load.run(ports[way])
        if way != "http-backend":
            assert not load.failures, load.failures[0]
            spent.append((processor_s(pids) - before) / load.sent)
        return seconds

    ours, other = interleave({way: partial(run, way) for way in ports}, rounds=bench.rounds(4))
    told = "; ".join(f"{way}: {loads[way].told()}" for way in ports)
    note = f"{told}; {1000 * statistics.median(spent):.1f} ms of processor time on all nodes"
    bench.table.add(Row(f"a small push of {writers} writers, {where}", ours, other, aim, note))


@dataclass
class _Writer:
    """One client: its files, and the requests that it is about to send."""

    path: str
    branch: str
    chance: Random
    files: dict[str, dict[str, GitObject]]
    tip: str
    requests: list[bytes] = field(default_factory=list)

    def prepare(self, pushes: int) -> None:
        """Commit one after the other, each with a few files changed."""
        for _ in range(pushes):
            changed: dict[str, GitObject] = {}
            touched = set()
            for _ in range(self.chance.randint(1, CHANGED_MAX)):
                directory, name = self.chance.choice(list(self.files)), f"f{self.chance.randrange(FILES)}"
                self.files[directory][name] = _file(self.chance)
                changed[f"{directory}/{name}"] = self.files[directory][name]
                touched.add(directory)
            trees = {directory: make_tree(self.files[directory]) for directory in self.files}
            root = make_tree(trees)
            commit = make_commit(self.tip, f"{self.branch} {self.chance.random()}", root)
            objects = [*changed.values(), *(trees[directory] for directory in touched), root, commit]
            self.requests.append(_body(self.branch, self.tip, commit.oid, objects))
            self.tip = commit.oid


class _Load:
    """The writers of one server."""

    def __init__(self, bench: Bench, slug: str, writers: int, *, has_own: bool) -> None:
        self._bench = bench
        self._slugs = [f"{slug}/{number}" for number in range(writers if has_own else 1)]
        self._writers: list[_Writer] = []
        self._count = writers
        self._seconds: list[float] = []
        self._rates: list[float] = []
        self.sent = 0
        self.failures: list[Exception] = []

    def create(self, is_baseline: bool, ports: Sequence[int]) -> None:
        """Make repositories with a first commit, and a branch for each writer."""
        chance = Random(5)
        files = {
            f"d{directory}": {f"f{name}": _file(chance) for name in range(FILES)} for directory in range(DIRECTORIES)
        }
        trees = {directory: make_tree(inside) for directory, inside in files.items()}
        root = make_commit(None, "first", make_tree(trees))
        objects = [
            *(one for inside in files.values() for one in inside.values()),
            *trees.values(),
            make_tree(trees),
            root,
        ]
        for number, slug in enumerate(self._slugs):
            if is_baseline:
                self._bench.baseline.create(slug)
                config = self._bench.baseline.path(slug) / "config"
                config.write_text(config.read_text() + "[http]\n\treceivepack = true\n")
            else:
                self._bench.cluster.meshnode("repo", "create", slug)
            names = ["refs/heads/main"]
            names += [f"refs/heads/w{one}" for one in range(self._count) if number == one % len(self._slugs)]
            for name in names:
                _send(
                    http.client.HTTPConnection("127.0.0.1", ports[0], timeout=120),
                    slug,
                    _body(name, ZERO, root.oid, objects),
                )
        for number in range(self._count):
            slug = self._slugs[number % len(self._slugs)]
            own = {directory: dict(inside) for directory, inside in files.items()}
            self._writers.append(_Writer(slug, f"refs/heads/w{number}", Random(number), own, root.oid))

    def prepare(self, pushes: int) -> None:
        """Have every writer make its next requests."""
        for writer in self._writers:
            writer.prepare(pushes)
        self.sent = pushes * len(self._writers)

    def run(self, ports: Sequence[int]) -> float:
        """Send all that is prepared, each writer one after the other; seconds a push."""
        threads = [
            threading.Thread(target=self._write, args=(writer, ports[number % len(ports)]))
            for number, writer in enumerate(self._writers)
        ]
        began = time.perf_counter()
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        took = time.perf_counter() - began
        self._rates.append(self.sent / took)
        return took / self.sent

    def told(self) -> str:
        """Pushes a second, and how long one takes its writer."""
        cuts = statistics.quantiles(self._seconds, n=100)
        rate = statistics.median(self._rates)
        return f"{rate:.0f} a second, p50 {1000 * cuts[49]:.0f} ms, p99 {1000 * cuts[98]:.0f} ms, {len(self.failures)} failed"

    def _write(self, writer: _Writer, port: int) -> None:
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=120)
        for request in writer.requests:
            began = time.perf_counter()
            try:
                _send(connection, writer.path, request)
            except (RuntimeError, OSError) as error:  # stock git refuses some while it tidies up by itself
                self.failures.append(error)
            self._seconds.append(time.perf_counter() - began)
        writer.requests.clear()
        connection.close()


def _send(connection: http.client.HTTPConnection, slug: str, body: bytes) -> None:
    connection.request("POST", f"/{slug}.git/git-receive-pack", body, TYPE)
    answer = connection.getresponse().read()
    if b"ok refs/heads/" not in answer:
        raise RuntimeError(f"a push was refused: {answer[:300]!r}")


def _body(branch: str, old: str, new: str, objects: Sequence[GitObject]) -> bytes:
    return pkt(f"{old} {new} {branch}\0 report-status object-format=sha1") + b"0000" + make_pack(objects)


def _file(chance: Random) -> GitObject:
    """Text that deflates to about a half."""
    words = (f"{chance.getrandbits(20):05x}" for _ in range(FILE_BYTES // 6))
    return make_file(" ".join(words).encode())
