"""Floods a cluster until something is full, and counts what it has kept."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from tests.bench.push_load import PushLoad
from tests.e2e.cluster import Cluster, git


def flood_until_refused(load: PushLoad, ports: Sequence[int], *, reason: str, turns_max: int) -> int:
    """Have every writer push once a turn until some are refused, all for `reason`; the number of acknowledged pushes."""
    sent = 0
    for _ in range(turns_max):
        load.prepare(1)
        load.run(ports)
        sent += load.sent
        if load.failures:
            break
    assert load.failures
    assert [error for error in load.failures if reason not in str(error)] == []
    return sent - len(load.failures)


def count_pushed(cluster: Cluster, slugs: Sequence[str], clones: Path) -> int:
    """Clone each repository to `clones`/its number, from the nodes by turns; the number of commits beside main in all."""
    commits = 0
    for number, slug in enumerate(slugs):
        clone = clones / str(number)
        git("clone", "--quiet", "--bare", cluster.url(1 + number % 3, slug), str(clone))
        commits += int(git("rev-list", "--count", "--all", "--not", "main", cwd=clone).stdout)
    return commits
