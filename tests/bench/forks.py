"""What a fork costs, by the size of its parent."""

from __future__ import annotations

import time
from dataclasses import replace
from functools import partial

from meshnode.v1 import repository_pb2
from tests.bench.client import BenchClient
from tests.bench.measure import Row, interleave
from tests.bench.pushes import LARGE, LARGE_QUICK, MANY_REFS, TINY
from tests.bench.run import Bench
from tests.e2e.cluster import git
from tests.e2e.history import make_repository


def measure(bench: Bench) -> None:
    """Parents of many objects and of many references, against a tiny one."""
    large = replace(LARGE_QUICK if bench.is_quick else LARGE, branches=TINY.branches, tags=TINY.tags)
    shapes = {"tiny": TINY, "large": large, "branched": MANY_REFS}
    for parent, shape in shapes.items():
        source = make_repository(bench.work / f"parent-{parent}.git", shape)
        git("push", "--quiet", "--mirror", bench.cluster.url(1, f"forks/{parent}"), cwd=source)
        bench.cluster.wait_consistent(f"forks/{parent}")
    with BenchClient(bench.cluster.data) as client:

        def fork(parent: str, number: int) -> float:
            request = repository_pb2.ForkRequest(source_name=f"forks/{parent}", name=f"forks/{parent}-{number}")
            began = time.perf_counter()
            client.run(client.calls.call("/mesh.v1.RepositoryService/Fork", request, repository_pb2.ForkResponse))
            return time.perf_counter() - began

        ways = {parent: partial(fork, parent) for parent in shapes}
        tiny, of_objects, of_references = interleave(ways, rounds=bench.rounds(6), in_a_row=5)
    bench.table.add(Row(f"a fork of {large.commits:,} commits, against one of {TINY.commits}", of_objects, tiny, "1x"))
    bench.table.add(Row("a fork of 1,700 references, against the same", of_references, tiny, "told"))
