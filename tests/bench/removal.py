"""A node of very many repositories is removed: how fast that goes, and what people notice who read meanwhile.

users, before the order --> (the move paused, users | the move at full speed, users come) by turns --> nobody, to its end
"""

from __future__ import annotations

import asyncio
import statistics
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Final

from meshnode.v1 import ref_pb2
from tests.bench.client import BenchClient
from tests.e2e.cluster import Cluster
from tests.e2e.command import run_program

READS_PER_S: Final = 20
TURN_S: Final = 10
"""How long users read in one turn, and the time between two looks at the removal afterwards."""
MOVING_S: Final = 86_400
LEAVING: Final = 3
COMING: Final = 4
STAYING: Final = (1, 2)


@dataclass
class Removal:
    """Has a fourth node take the place of the third. Times are seconds."""

    cluster: Cluster
    names: Sequence[str]
    turn_s: float = TURN_S
    before: list[float] = field(default_factory=list)
    paused: list[float] = field(default_factory=list)
    meanwhile: list[float] = field(default_factory=list)
    """Reads; the first of each turn meet a move that has not given way yet."""
    moved_per_s: list[float] = field(default_factory=list)
    """While users read."""
    statuses: list[float] = field(default_factory=list)
    ends: list[int] = field(default_factory=list)
    """How long all of what follows the turns would take, by each status."""
    _chance: Random = field(default_factory=lambda: Random(1))

    def take_turns(self, turns: int) -> None:
        """Give the order, and have users come and go."""
        self.cluster.nodes = COMING
        self.cluster.up()
        with BenchClient(self.cluster.data) as client:
            client.run(self._use(client))  # connects, and opens what nodes keep open
            self.before += client.run(self._use(client))
            self.cluster.meshnode("node", "remove", f"n{LEAVING}")
            for _ in range(turns):
                time.sleep(self.turn_s)
                moved = rejoined(self.cluster, COMING)
                self.meanwhile += client.run(self._use(client))
                self.moved_per_s.append((rejoined(self.cluster, COMING) - moved) / self.turn_s)
                self.cluster.meshnode("cluster", "rebalance", "--pause")
                time.sleep(self.turn_s / 5)
                self.paused += client.run(self._use(client))
                self.cluster.meshnode("cluster", "rebalance", "--resume")

    def finish(self) -> tuple[int, float]:
        """Watch the rest of it; how many replicas that were, and how long they took."""
        began, moved = time.perf_counter(), rejoined(self.cluster, COMING)
        while True:
            asked = time.perf_counter()
            assert asked - began < MOVING_S, "the removal does not end"
            self.cluster.meshnode("cluster", "status", run=run_program)
            self.statuses.append(time.perf_counter() - asked)
            moves = self.cluster.json("cluster", "status")["moves"]
            if moves and (moves["left_s"] or 0) > 0:
                self.ends.append(round(asked - began + moves["left_s"]))
            if all(node["node"] != f"n{LEAVING}" for node in self.cluster.json("node", "list")):
                return rejoined(self.cluster, COMING) - moved, time.perf_counter() - began
            time.sleep(self.turn_s)

    async def _use(self, client: BenchClient) -> list[float]:
        """Read resting repositories at the nodes that stay, as people do: nobody waits for another."""

        async def read() -> float:
            endpoint = client.target.endpoints[self._chance.choice(STAYING) - 1]
            request = ref_pb2.GetDefaultBranchRequest(repository=self._chance.choice(self.names))
            method, began = "/mesh.v1.RefService/GetDefaultBranch", time.perf_counter()
            await client.calls.call_node(endpoint, method, request, ref_pb2.GetDefaultBranchResponse)
            return time.perf_counter() - began

        reads, end = [], time.perf_counter() + self.turn_s
        async with asyncio.TaskGroup() as group:
            while time.perf_counter() < end:
                reads.append(group.create_task(read()))
                await asyncio.sleep(self._chance.expovariate(READS_PER_S))
        return [one.result() for one in reads]


def rejoined(cluster: Cluster, node: int) -> int:
    """How many replicas a node has repaired or filled, by its log."""
    return (cluster.node_path(node) / "node.log").read_bytes().count(b'"replica_rejoined"')


def tails(seconds: Sequence[float]) -> str:
    """The 50th, 90th and 99th percentile."""
    cuts = statistics.quantiles(seconds, n=100, method="inclusive")
    return "/".join(f"{1000 * cuts[percent - 1]:.1f}" for percent in (50, 90, 99)) + " ms"
