"""Very many small commits, as agents and builds push them, to one repository or to one each."""

from __future__ import annotations

import os
import statistics
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from meshnode.engine.replica.upkeeper import AT_REST_MS
from tests.bench.api_load import ApiLoad
from tests.bench.clients import seconds_of_git
from tests.bench.least_cluster import running_least_cluster
from tests.bench.measure import Row, interleave, processor_s
from tests.bench.push_load import PushLoad
from tests.bench.refs import crowd
from tests.bench.replay_load import ReplayLoad, make_stretches
from tests.bench.run import Bench
from tests.contract.etcd_cluster import EtcdCluster
from tests.e2e.cluster import git, running_cluster
from tests.e2e.history import real_history

REST_S = 2.2 * AT_REST_MS / 1_000
"""By then a node has begun what it does when a flood of pushes is over."""
HOUSEKEEPING_S = 600


def measure(bench: Bench) -> None:
    """One writer, many to one repository, many to one each, for a moment and for so long that packs are combined meanwhile; and what very many pushes leave behind."""
    _compare(bench, writers=1, pushes=40, aim="at most 1.0x, then 0.7x")
    _compare(bench, writers=32, pushes=12, aim="at most 0.2x, then 0.1x")
    _compare(bench, writers=32, pushes=60, rounds=2, aim="at most 0.2x, then 0.1x")
    _compare(bench, writers=32, pushes=30, is_thin=True, rounds=2, aim="told")
    _compare(bench, writers=32, pushes=20, is_thin=True, is_varied=True, rounds=2, aim="told")
    _compare(bench, writers=32, pushes=12, is_thin=True, is_lifelike=True, rounds=2, aim="told")
    _compare(bench, writers=32, pushes=40, is_thin=True, is_wide=True, rounds=2, aim="told")
    _compare(bench, writers=32, pushes=5, has_pictures=True, rounds=2, aim="told")
    _compare(bench, writers=32, pushes=10, references=1_000 if bench.is_quick else 100_000, rounds=2, aim="told")
    many = 1_000 if bench.is_quick else 30_000
    _compare(bench, writers=32, pushes=8, is_thin=True, is_varied=True, references=many, rounds=2, aim="told")
    _compare_real(bench, writers=32, pushes=2 if bench.is_quick else 10, turns=bench.rounds(4))
    _compare_api(bench, writers=32, writes=12)
    _compare(bench, writers=128, pushes=4, aim="at most 0.2x, then 0.1x")
    _compare(bench, writers=32, pushes=6, repositories=32, aim="at most 0.5x, then 0.25x")
    _compare(bench, writers=32, pushes=60, repositories=32, rounds=2, aim="at most 0.5x, then 0.25x")
    _compare(bench, writers=32, pushes=60, repositories=32, is_roaming=True, rounds=2, aim="at most 0.5x, then 0.25x")
    _compare(bench, writers=32, pushes=30, repositories=8, rounds=2, aim="told")
    _compare_least(bench, writers=32, pushes=2 if bench.is_quick else 30)
    _wear(bench, writers=32, pushes=2 if bench.is_quick else 9, turns=bench.rounds(9))
    _compare_cold(bench, repositories=6 if bench.is_quick else 384, at_once=3 if bench.is_quick else 32)
    _compare_over_etcd(bench)


def _compare_over_etcd(bench: Bench) -> None:
    """The rows that have aims, with the catalog of every cluster of several machines: one member, on the same cores."""
    with closing(EtcdCluster(bench.work / "agents-etcd", 1)) as etcd:
        etcd.start()
        with running_cluster(bench.work / "agents-over-etcd", catalog=etcd.url) as cluster:
            over = replace(bench, cluster=cluster)
            _compare(over, writers=1, pushes=40, aim="told")
            _compare(over, writers=32, pushes=60, rounds=2, aim="told")
            _compare(over, writers=32, pushes=60, repositories=32, rounds=2, aim="told")


def _wear(bench: Bench, *, writers: int, pushes: int, turns: int) -> None:
    """The last quarter of ten thousand pushes against the first; then clones, against those of the same history freshly packed.

    The first ones go to a new repository by turns with the last ones, so the host's drift is in both. The turns are too short
    for either repository to count as resting.
    """
    name, ports = "agents/worn", [bench.cluster.http_port(node) for node in bench.cluster.numbers]

    def begin(slug: str) -> PushLoad:
        bench.cluster.meshnode("repo", "create", slug)
        load = PushLoad([slug], writers)
        load.begin(ports)
        return load

    def turn(load: PushLoad, count: int) -> float:
        load.prepare(count)
        seconds = load.run(ports)
        assert not load.failures, load.failures[0]
        return seconds

    old, new = begin(name), begin("agents/new")
    pids = [bench.cluster.pid(node) for node in bench.cluster.numbers]
    before = processor_s(pids)
    for _ in range(turns):
        turn(old, 3 * pushes)
    loads = {"last": lambda _: turn(old, pushes), "first": lambda _: turn(new, pushes)}
    last, first = interleave(loads, rounds=turns)
    spent = (processor_s(pids) - before) / (
        5 * writers * pushes * turns
    )  # the short turns of `_compare` miss some upkeep
    note = f"{1000 * spent:.1f} ms of processor time on all nodes, with the upkeep until the last one"
    # About half of the turns meet a combination, so the median jumps between those that do and those that do not.
    note += f"; all turns together {sum(last.seconds) / sum(first.seconds):.2f}x"
    total = f"{4 * writers * pushes * turns:,} small pushes"
    bench.table.add(Row(f"the last of {total}", last, first, "1.0x", note))

    worn, fresh = bench.cluster.url(1, name), bench.baseline.path(name)
    bench.baseline.create(name)
    git("fetch", "--quiet", worn, "+refs/*:refs/*", cwd=fresh)
    git("repack", "-adfq", cwd=fresh)

    def clone(url: str, number: int) -> float:
        if url == worn:
            turn(old, 1)  # else the answer to the clone before would be sent again
        return seconds_of_git("clone", "--quiet", "--bare", url, str(bench.work / f"worn-{url == worn}-{number}"))

    ways = {"three replicas": partial(clone, worn), "freshly packed": partial(clone, bench.baseline.url(name))}
    ours, other = interleave(ways, rounds=bench.rounds(3))
    places = (bench.cluster.replica_path(1, name), fresh)
    sizes = [sum(file.stat().st_size for file in place.rglob("*.pack")) >> 20 for place in places]
    note = f"{sizes[0]} MB of packs against {sizes[1]} MB"
    bench.table.add(Row(f"a clone after {total}", ours, other, "at most 1.3x", note))


def _compare(
    bench: Bench,
    *,
    writers: int,
    pushes: int,
    aim: str,
    repositories: int = 1,
    references: int = 0,
    is_roaming: bool = False,
    is_thin: bool = False,
    is_varied: bool = False,
    is_lifelike: bool = False,
    is_wide: bool = False,
    has_pictures: bool = False,
    rounds: int = 4,
) -> None:
    """Seconds a push, with all writers at work."""
    ports = _ports_of(bench)
    each = {writers: "a repository each", 1: "a branch each"}
    where = f"{each.get(repositories, f'over {repositories} repositories')}, {pushes} in a row{', to the nodes by turns' * is_roaming}"
    where += ", edits as deltas" * is_thin + ", references asked for, amends, branches made and deleted" * is_varied
    where += ", of shallow clones, a file of 200 KB among them" * is_lifelike
    where += ", beside 100 directories that nobody edits" * is_wide
    where += ", each with a picture of 200 KB" * has_pictures
    where += f", among {references:,} references" if references else ""
    where += ", over etcd" * bool(bench.cluster.catalog)
    manner = "-roaming" * is_roaming + "-lifelike" * is_lifelike + "-etcd" * bool(bench.cluster.catalog)
    slugs = [f"agents/{writers}-{pushes}-{repositories}{manner}/{number}" for number in range(repositories)]
    for slug in slugs:
        bench.cluster.meshnode("repo", "create", slug)
        bench.baseline.create(slug)
        git("config", "http.receivepack", "true", cwd=bench.baseline.path(slug))
    loads = {
        way: PushLoad(
            slugs,
            writers,
            is_roaming=is_roaming,
            is_thin=is_thin,
            is_varied=is_varied,
            is_lifelike=is_lifelike,
            is_wide=is_wide,
            has_pictures=has_pictures,
        )
        for way in ports
    }
    for way, load in loads.items():
        load.begin(ports[way])
    if references:
        crowd(bench, slugs[0], references)
    pids = [bench.cluster.pid(node) for node in bench.cluster.numbers]
    spent: list[float] = []
    spent_in_all: list[float] = []

    def run(way: str, _: int) -> float:
        load = loads[way]
        load.prepare(pushes if not bench.is_quick else 2)
        before = processor_s(pids)
        seconds = load.run(ports[way])
        if way != "http-backend":
            assert not load.failures, load.failures[0]
            spent.append((processor_s(pids) - before) / load.sent)
        _wait_for_housekeeping(bench, quiet_s=0.2 if way == "http-backend" else REST_S)
        if way != "http-backend":
            spent_in_all.append((processor_s(pids) - before) / load.sent)
        return seconds

    ours, other = interleave({way: partial(run, way) for way in ports}, rounds=bench.rounds(rounds))
    told = "; ".join(f"{way}: {loads[way].told()}" for way in ports)
    note = f"{told}; {1000 * statistics.median(spent):.1f} ms of processor time on all nodes"
    note += f", {1000 * statistics.mean(spent_in_all):.1f} ms until they have come to rest"
    bench.table.add(Row(f"a small push of {writers} writers, {where}", ours, other, aim, note))


def _compare_real(bench: Bench, *, writers: int, pushes: int, turns: int) -> None:
    """Commits of a real project, whose files are longer than those of the other rows."""
    slug, source, history = "agents/real", bench.work / "real.git", real_history()
    stretches = make_stretches(history, source, slug, writers, pushes * turns)
    pushes = len(stretches[0]) // turns
    assert pushes, f"the history is too short for {writers} writers"
    bench.baseline.create(slug)
    for url in (bench.cluster.url(1, slug), bench.baseline.url(slug)):
        git("push", "--quiet", url, "refs/start/*:refs/heads/*", cwd=source)
    ports = _ports_of(bench)
    loads = {way: ReplayLoad(stretches) for way in ports}
    pids = [bench.cluster.pid(node) for node in bench.cluster.numbers]
    spent: list[float] = []

    def run(way: str, number: int) -> float:
        _wait_for_housekeeping(bench, quiet_s=REST_S)
        load, before = loads[way], processor_s(pids)
        seconds = load.run(ports[way], number * pushes, (number + 1) * pushes)
        if way != "http-backend":
            assert not load.failures, load.failures[0]
            spent.append((processor_s(pids) - before) / load.sent)
        return seconds

    ours, other = interleave({way: partial(run, way) for way in ports}, rounds=turns)
    _wait_for_housekeeping(bench, quiet_s=REST_S)
    note = "; ".join(f"{way}: {loads[way].told()}" for way in ports)
    note += f"; {1000 * statistics.median(spent):.1f} ms of processor time on all nodes"
    what = f"a commit of {Path(history).stem}, {writers} writers, a branch each, {pushes} in a row"
    bench.table.add(Row(what, ours, other, "told", note))


def _compare_least(bench: Bench, *, writers: int, pushes: int) -> None:
    """Processor time of all nodes for a push, against that of their libraries alone: how much of it better code could save."""
    cluster = bench.cluster
    nodes = [cluster.http_port(node) for node in cluster.numbers], [cluster.pid(node) for node in cluster.numbers]

    def begin(slugs: list[str], ports: list[int], pids: list[int]) -> Callable[[int], float]:
        load = PushLoad(slugs, writers)
        load.begin(ports)

        def turn(_: int) -> float:
            load.prepare(pushes)
            _wait_for_housekeeping(bench, quiet_s=REST_S)
            before = processor_s(pids)
            load.run(ports)
            assert not load.failures, load.failures[0]
            return (processor_s(pids) - before) / load.sent

        return turn

    each = [f"agents/least/{number}" for number in range(writers)]
    with running_least_cluster(bench.work / "least-cluster") as least:
        ways = {
            "a branch each": begin(["agents/least/one"], *nodes),
            "a repository each": begin(each, *nodes),
            "the least cluster": begin(each, *least),
        }
        *ours, other = interleave(ways, rounds=bench.rounds(5))
    for series in ours:
        bench.table.add(Row(f"processor time for a push of {writers} writers, {series.name}", series, other, "told"))


def _compare_cold(bench: Bench, *, repositories: int, at_once: int) -> None:
    """One edit in each of more repositories than a node keeps git processes for, each time through another node."""
    ports = _ports_of(bench)
    slugs = [f"agents/cold/{number}" for number in range(repositories)]
    for slug in slugs:  # the cluster's come with their first push
        bench.baseline.create(slug)
        git("config", "http.receivepack", "true", cwd=bench.baseline.path(slug))
    loads = {way: PushLoad(slugs, repositories, is_thin=True) for way in ports}
    for way, load in loads.items():
        load.begin(ports[way])
    pids = [bench.cluster.pid(node) for node in bench.cluster.numbers]
    spent: list[float] = []

    def run(way: str, number: int) -> float:
        load, first = loads[way], number % len(ports[way])
        load.prepare(1)
        _wait_for_housekeeping(bench, quiet_s=0.2)
        before = processor_s(pids)
        seconds = load.run([*ports[way][first:], *ports[way][:first]], at_once=at_once)
        assert not load.failures, load.failures[0]
        if way != "http-backend":
            spent.append((processor_s(pids) - before) / load.sent)
        return seconds

    ours, other = interleave({way: partial(run, way) for way in ports}, rounds=bench.rounds(5))
    note = f"{1000 * statistics.median(spent):.1f} ms of processor time on all nodes"
    bench.table.add(
        Row(f"one edit in each of {repositories} repositories, {at_once} at once", ours, other, "told", note)
    )


def _compare_api(bench: Bench, *, writers: int, writes: int) -> None:
    """Seconds a write by `MeshClient`, which signs each on the same processors, against those of a push of as much."""
    slug, writes = "agents/api", 2 if bench.is_quick else writes
    bench.cluster.meshnode("repo", "create", slug)
    bench.baseline.create(slug)
    git("config", "http.receivepack", "true", cwd=bench.baseline.path(slug))
    pushed = PushLoad([slug], writers)
    pushed.begin([bench.baseline.port])
    PushLoad([slug], writers).begin([bench.cluster.http_port(1)])
    pids = [bench.cluster.pid(node) for node in bench.cluster.numbers]
    spent: dict[str, list[float]] = {
        "commit files in one message": [],
        "commit files in a stream": [],
        "update references": [],
        "annotated tags": [],
    }

    def push(_: int) -> float:
        pushed.prepare(writes)
        seconds = pushed.run([bench.baseline.port])
        _wait_for_housekeeping(bench, quiet_s=0.2)
        return seconds

    def write(way: str, work: Callable[[int], float], _: int) -> float:
        before = processor_s(pids)
        seconds = work(writes)
        spent[way].append((processor_s(pids) - before) / (writers * writes))
        _wait_for_housekeeping(bench, quiet_s=0.2)
        return seconds

    with ApiLoad(bench.cluster.data, slug, writers) as load:
        works = zip(
            spent, (load.create_commits, load.commit_files, load.update_references, load.create_tags), strict=True
        )
        ways = {way: partial(write, way, work) for way, work in works}
        *ours, other = interleave({**ways, "http-backend": push}, rounds=bench.rounds(7))
    for series in ours:
        note = f"{1000 * statistics.median(spent[series.name]):.1f} ms of processor time on all nodes"
        bench.table.add(Row(f"{series.name} by the API, {writers} writers, a branch each", series, other, "told", note))


def _ports_of(bench: Bench) -> dict[str, list[int]]:
    return {
        "three replicas": [bench.cluster.http_port(node) for node in bench.cluster.numbers],
        "http-backend": [bench.baseline.port],
    }


def _wait_for_housekeeping(bench: Bench, *, quiet_s: float) -> None:
    """Return when neither server has had git at work for a while: both tidy up behind their answers, in what would be the other's turn."""
    began = busy = time.monotonic()
    while time.monotonic() < busy + quiet_s:
        assert time.monotonic() < began + HOUSEKEEPING_S, "housekeeping does not end"
        if any(map(bench.cluster.git_processes, bench.cluster.numbers)) or _is_at_work(
            bench.baseline.directory / "repositories"
        ):
            busy = time.monotonic()
        time.sleep(0.1)
    os.sync()  # git does not sync loose objects; a node's checkpoint would write them, in its time


def _is_at_work(repositories: Path) -> bool:
    """Whether a process runs in one of the repositories: `git gc --auto` is nobody's child."""
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (process / "cwd").readlink().is_relative_to(repositories):
                return True
    return False
