"""Backups beside what people do without them: a loop of mirror clones, and `git bundle create`."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterable
from pathlib import Path

from meshnode.client import MeshClient, load_private_key, read_cluster_file
from meshnode.v1 import repository_pb2
from tests.bench.clients import seconds_of_git
from tests.bench.many import fill
from tests.bench.measure import Row, Series, interleave
from tests.bench.run import Bench
from tests.e2e.cluster import git, running_cluster
from tests.e2e.history import SMALL, Shape, make_repository

_SMALL = "backup/small"
_LARGE = "backup/large"
_CREATED_AT_ONCE = 8
GIGABYTES_2 = Shape(commits=200, branches=4, tags=4, files=400, noise_bytes=10 << 20)
_QUICK = Shape(commits=20, branches=4, tags=4, files=40, noise_bytes=1 << 20)


def measure(bench: Bench) -> None:
    """A cluster of its own, as a backup is of everything: many small repositories, then many more, then a large one."""
    many, more = (50, 100) if bench.is_quick else (1_000, 10_000)
    source = make_repository(bench.work / "backup-small.git", SMALL)
    with running_cluster(bench.work / "backed-up") as cluster:
        data = cluster.data
        git("push", "--quiet", "--mirror", cluster.url(1, f"{_SMALL}-0"), cwd=source)
        bundle = bench.work / "small.bundle"
        git("bundle", "create", "--quiet", str(bundle), "--all", cwd=source)
        _create(data, bundle.read_bytes(), range(1, many))

        def back_up(target: Path) -> float:
            return _command(data, "backup", "create", str(target))[0]

        def anew(number: int) -> float:
            return back_up(bench.work / f"backup-{number}")

        def clones(number: int) -> float:
            """A fifth of them each time, counted up to all."""
            place = bench.work / f"clones-{number}"
            return 5 * sum(
                seconds_of_git("clone", "--quiet", "--mirror", cluster.url(1, f"{_SMALL}-{one}"), str(place / str(one)))
                for one in range(number, many, 5)
            )

        ours, theirs = interleave({"backup create": anew, "git clone --mirror": clones}, rounds=bench.rounds(3))
        bench.table.add(Row(f"{many:,} small repositories, all", ours, theirs, "at most 1/5"))

        target = bench.work / "backup-0"
        busy, idle = _pushes(bench, cluster.url(1, "backup/pushed"), data)
        bench.table.add(Row("a push while a backup is made", busy, idle, "at most 1.1x"))

        with running_cluster(bench.work / "restored", nodes=1) as other:
            seconds, _ = _command(other.data, "restore", str(target))
            bundles = sorted((target / "repositories").rglob("*.bundle"))
            indexed = Series("git index-pack", [sum(_index(bundle) for bundle in bundles)])
            bench.table.add(Row(f"{many:,} small repositories, back", Series("restore", [seconds]), indexed, "told"))

        cluster.down()
        nodes = [cluster.node_path(node) for node in cluster.numbers]
        asyncio.run(fill(data, nodes, f"{_SMALL}-1", [f"{_SMALL}-{number}" for number in range(many, more)]))
        cluster.up()
        back_up(target)
        rounds = [back_up(target) for _ in range(bench.rounds(5))]
        bench.table.add(Row(f"nothing changed in {more:,}", Series("backup create", rounds), None, "below 2 s"))

    large = make_repository(bench.work / "backup-large.git", _QUICK if bench.is_quick else GIGABYTES_2)
    with running_cluster(bench.work / "large") as cluster:
        git("push", "--quiet", "--mirror", cluster.url(1, _LARGE), cwd=large, timeout_s=1_800)
        cluster.wait_consistent(_LARGE)
        peaks = []

        def create(number: int) -> float:
            place = bench.work / f"large-{number}"
            seconds, peak = _command(cluster.data, "backup", "create", str(place))
            peaks.append(peak)
            shutil.rmtree(place)
            return seconds

        replica = cluster.replica_path(1, _LARGE)
        file = bench.work / "by-git.bundle"
        ways = {
            "backup create": create,
            "git bundle create": lambda _: seconds_of_git(
                "bundle", "create", "--quiet", str(file), "--all", cwd=replica
            ),
        }
        ours, theirs = interleave(ways, rounds=bench.rounds(3))
        size = file.stat().st_size >> 20
        note = f"at most {max(peaks) >> 10} MB of memory (aim: below 200)"
        bench.table.add(Row(f"one of {size:,} MB", ours, theirs, "at most 1.2x", note))


def _command(data: Path, *arguments: str) -> tuple[float, int]:
    """Run a command of the program to a good end; how long it took, and its most memory in KB."""
    begin = time.perf_counter()
    with subprocess.Popen(
        [sys.executable, "-m", "meshnode", *arguments, "--data", str(data)], stdout=subprocess.DEVNULL
    ) as process:
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
    if process.returncode != 0:
        raise RuntimeError(f"meshnode {' '.join(arguments)} exited {process.returncode}")
    return time.perf_counter() - begin, usage.ru_maxrss


def _create(data: Path, bundle: bytes, numbers: Iterable[int]) -> None:
    """Make more small repositories, each with objects of its own."""

    async def run() -> None:
        key = load_private_key(data / "operator.pem")
        left = iter(numbers)
        async with MeshClient(
            read_cluster_file(data / "cluster.json"), key=key, application="operator", is_routing=True
        ) as mesh:

            async def work() -> None:
                for number in left:
                    header = repository_pb2.ImportHeader(name=f"{_SMALL}-{number}")
                    message = repository_pb2.CreateFromBundleRequest
                    await mesh.repository.create_from_bundle([message(header=header), message(data=bundle)])

            await asyncio.gather(*(work() for _ in range(_CREATED_AT_ONCE)))

    asyncio.run(run())


def _pushes(bench: Bench, url: str, data: Path) -> tuple[Series, Series]:
    """Pushes of one commit beside a full backup, which is stopped and let go on by turns."""
    clone = bench.work / "pushed"
    git("init", "--quiet", "--initial-branch=main", str(clone))
    taken: dict[str, list[float]] = {"with a backup": [], "without": []}
    git("commit", "--quiet", "--allow-empty", "-m", "first", cwd=clone)
    git("push", "--quiet", url, "main", cwd=clone)

    def push() -> float:
        git("commit", "--quiet", "--allow-empty", "-m", "more", cwd=clone)
        return seconds_of_git("push", "--quiet", url, "main", cwd=clone)

    target = bench.work / "backup-beside"
    command = [sys.executable, "-m", "meshnode", "backup", "create", str(target), "--data", str(data)]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as backup:
        try:
            while backup.poll() is None and not (target / "repositories").exists():
                push()
            for _ in range(bench.rounds(10)):
                for way, number in zip(taken, (signal.SIGCONT, signal.SIGSTOP), strict=True):
                    backup.send_signal(number)
                    taken[way] += [push() for _ in range(bench.rounds(10))]
            if backup.poll() is not None:
                raise RuntimeError("the backup ended before the pushes beside it")
        finally:
            backup.kill()
    busy, idle = (Series(name, seconds) for name, seconds in taken.items())
    return busy, idle


def _index(bundle: Path) -> float:
    """Seconds that git needs to take in the pack of a bundle."""
    pack = bundle.read_bytes().partition(b"\n\n")[2]
    place = bundle.with_suffix(".pack")
    place.write_bytes(pack)
    seconds = seconds_of_git("index-pack", str(place))
    place.unlink()
    place.with_suffix(".idx").unlink()
    return seconds
