"""What a fork costs, by the size of its parent."""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path

from meshnode.core.placement import leader_rank
from meshnode.v1 import repository_pb2
from tests.bench.client import BenchClient
from tests.bench.measure import Row, interleave
from tests.bench.pushes import LARGE, LARGE_QUICK, MANY_REFS, TINY, new_commit
from tests.bench.refs import fill
from tests.bench.run import Bench
from tests.e2e.cluster import Cluster, git
from tests.e2e.history import Shape, make_repository


def measure(bench: Bench) -> None:
    """Parents of many objects and of many references, against a tiny one; at rest, and each time after a push."""
    large = replace(LARGE_QUICK if bench.is_quick else LARGE, branches=TINY.branches, tags=TINY.tags)
    count = 5_000 if bench.is_quick else 50_000
    push_parents(bench.cluster, bench.work, {"tiny": TINY, "large": large, "branched": MANY_REFS})
    fill(bench, "forks/huge", count)
    what = {"large": f"{large.commits:,} commits", "branched": "1,700 references", "huge": f"{count:,} references"}
    with BenchClient(bench.cluster.data) as client:
        ways = {parent: partial(fork, client, parent) for parent in ("tiny", *what)}
        tiny, *others = interleave(ways, rounds=bench.rounds(20), in_a_row=5)
        for ours in others:
            bench.table.add(
                Row(f"a fork of {what[ours.name]}, against one of {TINY.commits} commits", ours, tiny, "1x")
            )
        source = bench.work / "parent-tiny.git"
        ways = {parent: partial(_fork_after_push, bench, client, source, parent) for parent in ("huge", "tiny")}
        ours, tiny = interleave(ways, rounds=bench.rounds(16))
        bench.table.add(Row(f"a fork of {what['huge']} after a push, against the same", ours, tiny, "1x"))


def push_parents(cluster: Cluster, work: Path, shapes: Mapping[str, Shape]) -> None:
    """Make repositories for `fork`."""
    for parent, shape in shapes.items():
        source = make_repository(work / f"parent-{parent}.git", shape)
        git("push", "--quiet", "--mirror", cluster.url(1, f"forks/{parent}"), cwd=source)
        cluster.wait_consistent(f"forks/{parent}")


def fork(client: BenchClient, parent: str, number: int | str) -> float:
    """Ask the node that leads the parent: another one would pass the call on, which has nothing to do with size."""
    request = repository_pb2.ForkRequest(source_name=f"forks/{parent}", name=f"forks/{parent}-{number}")
    leader = min(client.target.endpoints, key=lambda one: leader_rank(request.source_name, one.node))
    began = time.perf_counter()
    client.run(client.calls.call_node(leader, "/mesh.v1.RepositoryService/Fork", request, repository_pb2.ForkResponse))
    return time.perf_counter() - began


def _fork_after_push(bench: Bench, client: BenchClient, source: Path, parent: str, number: int) -> float:
    commit = new_commit(source, f"{parent} {number}")
    git("push", "--quiet", bench.cluster.url(1, f"forks/{parent}"), f"+{commit}:refs/heads/pushed", cwd=source)
    bench.cluster.wait_consistent(f"forks/{parent}")
    return fork(client, parent, f"pushed-{number}")
