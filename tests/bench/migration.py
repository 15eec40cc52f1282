"""Repositories that move in through a sidecar, against what people do without one; and the sidecar against `git http-backend`."""

from __future__ import annotations

import os
import shutil
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from random import Random

from tests.bench.backups import GIGABYTES_2
from tests.bench.clients import seconds_of_git
from tests.bench.measure import Row, Series, interleave
from tests.bench.pushes import LARGE_QUICK, TINY, new_commit
from tests.bench.run import Bench
from tests.e2e.cluster import git, list_refs
from tests.e2e.history import make_repository
from tests.e2e.sidecar import Sidecar, running_sidecar


def measure(bench: Bench) -> None:
    """Many small repositories, a large one, and single requests."""
    root = bench.work / "foreign"
    small = make_repository(bench.work / "foreign-small.git", TINY)
    names = [f"small/r{number:04}" for number in range(60 if bench.is_quick else 1_000)]
    used = [f"used/r{number:03}" for number in range(len(names) // 2)]
    for name in (*names, *used):
        shutil.copytree(small, root / f"{name}.git")
    shutil.copytree(small, root / "stays" / "here.git")
    with running_sidecar(root, bench.work / "sidecar", bench.cluster.data) as sidecar:
        _requests(bench, sidecar, small)
        sidecar.status()  # the first command waits for the process that all others are forks of
        _many(bench, sidecar, root, names)
        _in_use(bench, sidecar, small, used)
        _large(bench, sidecar, root)


def _requests(bench: Bench, sidecar: Sidecar, source: Path) -> None:
    slug = "stays/here"
    bench.baseline.create(slug)
    urls = {"sidecar": sidecar.url(slug), "http-backend": bench.baseline.url(slug)}
    git("push", "--quiet", "--mirror", urls["http-backend"], cwd=source)
    ways = {way: partial(_seconds_of_listing, url) for way, url in urls.items()}
    ours, other = interleave(ways, rounds=bench.rounds(25))
    bench.table.add(Row("sidecar: list references", ours, other, "at most 1.0x"))

    def push(way: str, number: int) -> float:
        commit = new_commit(source, f"{way} {number}")
        return seconds_of_git("push", "--quiet", urls[way], f"{commit}:refs/heads/new/{number}", cwd=source)

    ours, other = interleave({way: partial(push, way) for way in urls}, rounds=bench.rounds(25))
    bench.table.add(Row("sidecar: small push", ours, other, "at most 1.0x"))


def _seconds_of_listing(url: str, _number: int) -> float:
    return seconds_of_git("ls-remote", url)


def _many(bench: Bench, sidecar: Sidecar, root: Path, names: list[str]) -> None:
    """The loop pushes as many of them as make the figure steady, and is counted up to all."""
    seconds = _seconds_of_move(sidecar, *names)
    some = names[:100]
    begin = time.perf_counter()
    for name in some:
        git("push", "--quiet", "--mirror", bench.cluster.url(1, f"loop/{name}"), cwd=root / f"{name}.git")
    loop = (time.perf_counter() - begin) * len(names) / len(some)
    held_ms = max(one["held_ms"] for one in sidecar.status()["repositories"])
    bench.table.add(
        Row(
            f"move {len(names)} small repositories",
            Series("migrate", [seconds]),
            Series("loop of git push --mirror", [loop]),
            "at most 0.33x",
            note=f"pushes held {held_ms} ms at most",
        )
    )


def _in_use(bench: Bench, sidecar: Sidecar, source: Path, names: list[str]) -> None:
    """One client clones any repository and pushes to it without a pause, another pushes to the same one twice a second."""
    is_over, busy = threading.Event(), names[len(names) // 2]
    codes: list[int] = []
    acknowledged: dict[str, dict[str, str]] = {}

    def work(among: list[str], pause_s: float) -> None:
        chance = Random(len(among))
        while not is_over.wait(pause_s):
            name, word = chance.choice(among), f"{chance.getrandbits(64):x}"
            commit, branch, url = new_commit(source, word), f"refs/heads/{word}", sidecar.url(name)
            pushed = git("push", "--quiet", url, f"{commit}:{branch}", cwd=source, check=False)
            codes.append(pushed.returncode)
            if not pushed.returncode:
                acknowledged.setdefault(name, {})[branch] = commit
            if not pause_s:
                codes.append(
                    git("clone", "--quiet", "--bare", url, str(bench.work / "clones" / word), check=False).returncode
                )

    with ThreadPoolExecutor(2) as pool:
        clients = [pool.submit(work, names, 0), pool.submit(work, [busy], 0.5)]
        try:
            seconds = _seconds_of_move(sidecar, *names)
        finally:
            is_over.set()
    for client in clients:
        client.result()
    lost = sum(len(refs.items() - list_refs(bench.cluster.url(1, name)).items()) for name, refs in acknowledged.items())
    held_ms = next(one["held_ms"] for one in sidecar.status()["repositories"] if one["name"] == busy)
    note = f"{sum(map(bool, codes))} of {len(codes)} requests failed, {lost} pushes lost; those to the busy one held {held_ms} ms"
    bench.table.add(
        Row(f"move {len(names)} repositories in use", Series("migrate", [seconds]), None, "none; below 1 s", note)
    )


def _large(bench: Bench, sidecar: Sidecar, root: Path) -> None:
    """Against a copy of the files, and against two floors: a copy for each replica, and one check of the objects, as every push has."""
    (root / "large").mkdir()
    source = make_repository(root / "large" / "one.git", LARGE_QUICK if bench.is_quick else GIGABYTES_2)
    (pack,) = source.rglob("*.pack")
    copied, all_copied = (
        _seconds_of_copies(source, bench.work / "copies", count) for count in (1, bench.cluster.nodes)
    )
    begin = time.perf_counter()
    git("index-pack", "--strict", "-o", str(bench.work / "checked.idx"), str(pack), cwd=source, timeout_s=1_800)
    checked = time.perf_counter() - begin
    moved = Series("migrate", [_seconds_of_move(sidecar, "large/one")])
    what = f"move a repository of {pack.stat().st_size / 1e6:.0f} MB"
    bench.table.add(Row(what, moved, Series("plain copy, synced", [copied]), "at most 1.3x"))
    bench.table.add(
        Row(f"{what}, against its copies alone", moved, Series("one for each replica", [all_copied]), "told")
    )
    bench.table.add(
        Row(f"{what}, against its check alone", moved, Series("git index-pack --strict", [checked]), "told")
    )


def _seconds_of_copies(source: Path, place: Path, count: int) -> float:
    os.sync()
    begin = time.perf_counter()
    for number in range(count):
        shutil.copytree(source, place / f"{number}.git")
    os.sync()
    seconds = time.perf_counter() - begin
    shutil.rmtree(place)
    return seconds


def _seconds_of_move(sidecar: Sidecar, *names: str) -> float:
    """What `migrate start --wait` takes, the command's own start included."""
    begin = time.perf_counter()
    sidecar.migrate("start", *names, "--wait", "--json")
    return time.perf_counter() - begin
