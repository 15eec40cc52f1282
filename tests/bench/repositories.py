"""What a node costs that has very many repositories, most of them at rest: one cluster for each number of them."""

from __future__ import annotations

import asyncio
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from meshnode.v1 import repository_pb2
from tests.bench.client import BenchClient
from tests.bench.forks import fork, push_parents
from tests.bench.many import fill
from tests.bench.measure import Row, Series, interleave, processor_s
from tests.bench.push_load import PushLoad
from tests.bench.pushes import MANY_REFS, TINY
from tests.bench.removal import STAYING, TURN_S, Removal, rejoined, tails
from tests.bench.run import Bench
from tests.e2e.cluster import Cluster, running_cluster
from tests.e2e.command import run_program
from tests.e2e.raw import send
from tests.e2e.waiting import wait_until

COUNTS: Final = (1_000, 10_000, 100_000)
COUNTS_QUICK: Final = (20, 200)
REST_S: Final = 60
"""How long nobody asks anything. The disk is told every half minute what happened."""
LOOKED_S: Final = 7_200
MISSED: Final = 100
AWAY_S: Final = 3_600
"""How long a node stays away from the largest cluster; from the others, until the two that stay have rested."""
READ_ONCE_S: Final = 150
"""After so long a node has read all records and listed all replicas of the largest cluster, as it does after each start."""
CREATES: Final = 200
IN_FLIGHT: Final = 16
TURNS: Final = 8
"""Times that users come during the largest removal."""
TEMPLATE: Final = "many/template"


def measure(bench: Bench) -> None:
    """Each figure with few, with many, and with very many repositories."""
    for count in COUNTS_QUICK if bench.is_quick else COUNTS:
        data = bench.work / f"many-{count}"
        with running_cluster(data, environment={"MESHNODE_LOG__FILE_BYTES_MAX": "0"}) as cluster:  # rows read the logs
            _Measured(bench, cluster, count).run()


class _Measured:
    """One cluster and its rows."""

    def __init__(self, bench: Bench, cluster: Cluster, count: int) -> None:
        self._bench = bench
        self._cluster = cluster
        self._count = count

    def run(self) -> None:
        """Fill; use the nodes while they still look at their replicas, which is the worst time; then let them rest."""
        cluster = self._cluster
        cluster.meshnode("repo", "create", TEMPLATE)
        cluster.wait_consistent(TEMPLATE)
        for command in ("repo list", "cluster status", "doctor"):  # their bytecode is made, as an installation has it
            self._seconds(*command.split())
        cluster.down()
        names = [f"many/r{number:06d}" for number in range(self._count - 1)]
        asyncio.run(fill(cluster.data, [cluster.node_path(node) for node in cluster.numbers], TEMPLATE, names))
        cluster.up()
        self.use(names)
        self.rest(names)
        self.remove(names)

    def use(self, names: list[str]) -> None:
        """Ask, restart, miss writes, create, fork."""
        cluster = self._cluster
        self._add("first page of `repo list`", self._first_line_s("repo", "list"), "below 1 s")
        self._add("`cluster status`", self._seconds("cluster", "status"), "below 1 s")
        self._add("`doctor`", self._seconds("doctor"), "below 1 s")
        self._add("/metrics", _timed(lambda: send(cluster.http_port(1), "GET", "/metrics", timeout_s=60)), "below 1 s")
        self._add("restart until ready", self._restart(lambda: cluster.stop(3)), "below 5 s")
        self._add("kill -9 until ready", self._restart(lambda: cluster.kill(3)), "below 5 s")
        self._heal(self._miss(names[::2]), "at once")
        with BenchClient(cluster.data) as client:
            what = f"one create, {IN_FLIGHT} in flight"
            self._add(f"{what}, just after the starts", client.run(_create(client, "first")), "below 10 ms")
            time.sleep(READ_ONCE_S * self._count / COUNTS[-1])
            later = [client.run(_create(client, f"later{number}")) for number in range(self._bench.rounds(7))]
            note = f"{1000 * min(later):.1f} to {1000 * max(later):.1f} ms; "
            self._add(f"{what}, after that", statistics.median(later), "below 10 ms", note=note)
            self._fork(client)

    def rest(self, names: list[str]) -> None:
        """Have the third node miss writes and stay away, while the others look at their replicas and come to rest."""
        missed = self._miss(names[1::2])
        left_at = time.perf_counter()
        self._add("until every replica is looked at", _timed(self._wait_looked), "told")
        self._idle()
        if self._count == COUNTS[-1]:
            time.sleep(max(0.0, left_at + AWAY_S - time.perf_counter()))
        self._heal(missed, f"after {(time.perf_counter() - left_at) / 60:.0f} minutes")

    def remove(self, names: list[str]) -> None:
        """Have a fourth node take the place of the third."""
        removal = Removal(self._cluster, names, TURN_S / 10 if self._bench.is_quick else TURN_S)
        removal.take_turns(min(TURNS, 1 + self._count // 2_000))
        note = f"{statistics.median(removal.moved_per_s):.1f} replicas move a second; p50/p90/p99 {tails(removal.meanwhile)}"
        for name, other in (("before", removal.before), ("paused", removal.paused)):
            what, more = "a read of one that rests during a removal", f"{note} against {tails(other)}; "
            self._add(what, statistics.median(removal.meanwhile), "no slower", Series(name, other), note=more)
        moved, took = removal.finish()
        ends, statuses = removal.ends, removal.statuses
        said = ", ".join(f"{ends[len(ends) * tenths // 10]:,}" for tenths in (1, 5, 9)) if ends else "nothing"
        note = f"{moved:,} in {took:,.0f} s; after a tenth, a half and nine tenths of it `cluster status` said {said}; "
        self._add("the rest of it: time a replica", took / max(1, moved), "the same with any number", note=note)
        note = f"at most {max(statuses):.1f} s; "
        self._add("`cluster status` meanwhile", statistics.median(statuses), "below 1 s", note=note)

    def _fork(self, client: BenchClient) -> None:
        parents = {f"{self._count}-tiny": TINY, f"{self._count}-branched": MANY_REFS}
        push_parents(self._cluster, self._bench.work, parents)
        ways = {parent: partial(fork, client, parent) for parent in parents}
        tiny, large = interleave(ways, rounds=self._bench.rounds(10), in_a_row=5)
        self._add("a fork of 4,000 commits and 1,700 references, against a tiny one", large.median_s, "1x", tiny)

    def _miss(self, empty: list[str]) -> int:
        """Give some repositories content, stop the third node, and push a commit to each; how many it has missed."""
        missed = empty[:: max(1, len(empty) // MISSED)][:MISSED]
        load, ports = PushLoad(missed, len(missed)), [self._cluster.http_port(node) for node in STAYING]
        load.begin(ports)
        self._cluster.stop(3)
        load.prepare(1)
        load.run(ports)
        assert not load.failures, load.failures[0]
        return len(missed)

    def _heal(self, missed: int, when: str) -> None:
        wanted = rejoined(self._cluster, 3) + missed
        ready = _timed(lambda: self._cluster.start(3))
        healed = _timed(
            lambda: wait_until(lambda: rejoined(self._cluster, 3) >= wanted, deadline_s=LOOKED_S, what="n3 has healed")
        )
        what = f"back {when}: from its start until {missed} missed pushes are repaired"
        self._add(what, ready + healed, "below 5 s", note=f"ready in {ready:.1f} s; ")

    def _running(self) -> list[int]:
        return [node for node in self._cluster.numbers if self._cluster.pid(node)]

    def _first_line_s(self, *arguments: str) -> float:
        command = [sys.executable, "-m", "meshnode", *arguments, "--data", str(self._cluster.data)]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
            seconds = _timed(process.stdout.readline)
            process.communicate()
        if process.returncode:
            raise RuntimeError(f"{command} exited {process.returncode}")
        return seconds

    def _add(self, what: str, seconds: float, aim: str, against: Series | None = None, *, note: str = "") -> None:
        memory = max(_resident_mb(self._cluster.pid(node)) for node in self._running())
        note += f"nodes have up to {memory} MB"
        self._bench.table.add(
            Row(f"{self._count:,} repositories: {what}", Series("mesh", [seconds]), against, aim, note)
        )

    def _wait_looked(self) -> None:
        """Wait until every node has looked at all of its replicas."""
        end = time.perf_counter() + LOOKED_S
        while not all(_has_looked(self._cluster.node_path(node)) for node in self._running()):
            assert time.perf_counter() < end, "not every replica is looked at"
            time.sleep(1)  # `wait_until` would take a quarter of a core from the nodes

    def _idle(self) -> None:
        """Processor time of a node while nobody asks anything; an empty cluster rests in the same minute, its third node away too."""
        rest_s = REST_S / 6 if self._bench.is_quick else REST_S
        with running_cluster(self._bench.work / f"empty-{self._count}") as empty:
            empty.stop(3)
            time.sleep(rest_s / 2)
            pids = [[cluster.pid(node) for node in STAYING] for cluster in (self._cluster, empty)]
            before = [processor_s(some) for some in pids]
            time.sleep(rest_s)
            spent = [processor_s(some) - was for some, was in zip(pids, before, strict=True)]
        ours, other = (seconds / len(STAYING) * 60 / rest_s for seconds in spent)
        self._add("processor time of an idle node in a minute", ours, "0.6 s more at most", Series("empty", [other]))

    def _seconds(self, *command: str) -> float:
        return _timed(lambda: self._cluster.meshnode(*command, run=run_program))

    def _restart(self, end: Callable[[], None]) -> float:
        end()
        return _timed(lambda: self._cluster.start(3))


async def _create(client: BenchClient, folder: str) -> float:
    """Seconds for each repository."""
    waiting = [f"{folder}/r{number}" for number in range(CREATES)]

    async def work() -> None:
        while waiting:
            request = repository_pb2.CreateRequest(name=waiting.pop())
            await client.calls.call("/mesh.v1.RepositoryService/Create", request, repository_pb2.CreateResponse)

    began = time.perf_counter()
    async with asyncio.TaskGroup() as group:
        for _ in range(IN_FLIGHT):
            group.create_task(work())
    return (time.perf_counter() - began) / CREATES


def _timed(work: Callable[[], object]) -> float:
    began = time.perf_counter()
    work()
    return time.perf_counter() - began


def _has_looked(node: Path) -> bool:
    log = (node / "node.log").read_text().rpartition('"recovered"')[2]
    return "replicas_looked_at" in log or '"others"' not in log


def _resident_mb(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") >> 20
