"""What upkeep costs as one repository takes very many small pushes, in short turns and in bursts.

Two clusters take the same pushes by turns: one into a single repository, one into a new one for each stretch. Counted is the
processor time of each cluster, so upkeep that runs on into the other's turn is its own all the same, and the host's drift is in both.
"""

from __future__ import annotations

import statistics
import time

from meshnode.engine.replica.upkeeper import AT_REST_MS
from tests.bench.measure import Row, Series, processor_s
from tests.bench.push_load import PushLoad
from tests.bench.run import Bench
from tests.e2e.cluster import Cluster, running_cluster

WRITERS = 32
STRETCH = 10_368
STRETCHES = 5
"""The first is the control: in it both clusters have a new repository."""


def measure(bench: Bench) -> None:
    """Turns so short that a repository seldom counts as resting (the note tells the pauses); then with a rest after each."""
    _compare(bench, "in short turns", pushes=4, pause_s=0)
    _compare(bench, "in bursts", pushes=27, pause_s=2 * AT_REST_MS / 1_000)


class _Flooded:
    """A cluster, and the writers of each of its repositories."""

    def __init__(self, cluster: Cluster, repositories: int) -> None:
        self._ports = [cluster.http_port(node) for node in cluster.numbers]
        self._pids = [cluster.pid(node) for node in cluster.numbers]
        self._loads = [PushLoad([f"floods/{number}"], WRITERS) for number in range(repositories)]
        for load in self._loads:
            load.begin(self._ports)
        self._ended = 0.0
        self.pauses_s: list[float] = []

    def spent_s(self) -> float:
        return processor_s(self._pids)

    def turn(self, stretch: int, pushes: int, pause_s: float) -> float:
        """Seconds a push."""
        load = self._loads[stretch % len(self._loads)]
        load.prepare(pushes)
        if self._ended:
            time.sleep(max(0, self._ended + pause_s - time.monotonic()))
            self.pauses_s.append(time.monotonic() - self._ended)
        seconds = load.run(self._ports)
        self._ended = time.monotonic()
        assert not load.failures, load.failures[0]
        return seconds


def _compare(bench: Bench, manner: str, *, pushes: int, pause_s: float) -> None:
    turns, stretches = bench.rounds(STRETCH // (WRITERS * pushes)), bench.rounds(STRETCHES)
    each, place = WRITERS * pushes * turns, bench.work / f"floods-{pushes}"
    with running_cluster(place / "old") as one, running_cluster(place / "new") as other:
        old, new = _Flooded(one, 1), _Flooded(other, stretches)
        spent: dict[_Flooded, list[float]] = {old: [], new: []}
        took: dict[_Flooded, list[float]] = {old: [], new: []}
        for stretch in range(stretches):
            before = {cluster: cluster.spent_s() for cluster in spent}
            for cluster in (old, new) * turns:  # `interleave` turns the order around, and so doubles every other pause
                took[cluster].append(cluster.turn(stretch, pushes, pause_s))
            for cluster, seconds in spent.items():
                seconds.append((cluster.spent_s() - before[cluster]) / each)
    note = ", ".join(f"{ours / theirs:.2f}x" for ours, theirs in zip(spent[old], spent[new], strict=True))
    note += f" stretch by stretch; the pushes take {sum(took[old][turns:]) / sum(took[new][turns:]):.2f}x as long"
    note += f"; pauses of {statistics.median(old.pauses_s):.1f} s, at most {max(old.pauses_s):.1f}"
    what = f"processor time for a push, from {each:,} to {each * stretches:,} {manner}"
    series = Series("one repository", spent[old][1:]), Series("new ones", spent[new][1:])
    bench.table.add(Row(what, *series, "1.0x", note))
