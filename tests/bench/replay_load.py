"""Light clients that push what people have really committed, as stock git packs it: each a stretch of one history, to a branch of its own.

Such packs are smaller than those of `push_load.py`, and make far more: a few lines of a lock file are all of it anew.
"""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from tests.bench.push_load import TimedPushes, push_request
from tests.e2e.cluster import git


class ReplayLoad(TimedPushes):
    """The writers of one server."""

    def __init__(self, stretches: Sequence[Sequence[bytes]]) -> None:
        super().__init__()
        self._stretches = stretches

    def run(self, ports: Sequence[int], start: int, end: int) -> float:
        """Have each writer send these of its pushes; seconds a push."""
        clients = [([ports[number % len(ports)]], one[start:end]) for number, one in enumerate(self._stretches)]
        self.sent = sum(len(requests) for _, requests in clients)
        return self._send(clients)


def make_stretches(history: str, source: Path, slug: str, writers: int, pushes_max: int) -> list[list[bytes]]:
    """The requests of each writer, out of the end of the longest line of a bundle or repository. `source` gets the branches that they begin at."""
    git("clone", "--quiet", "--bare", history, str(source))
    trees = _longest_line(source)
    length = min(pushes_max + 1, len(trees) // writers)
    trees = trees[-writers * length :]
    root = _commit(source, trees[0])
    git("update-ref", "refs/start/main", root, cwd=source)
    stretches = []
    for number in range(writers):
        first, *later = trees[number * length : (number + 1) * length]
        tip, requests = _commit(source, first, root), []
        git("update-ref", f"refs/start/w{number}", tip, cwd=source)
        request = partial(push_request, slug, f"refs/heads/w{number}")
        for tree in later:
            old, tip = tip, _commit(source, tree, tip)
            requests.append(request(old, tip, _thin_pack(source, old, tip)))
        stretches.append(requests)
    return stretches


def _longest_line(source: Path) -> list[str]:
    """The trees of the most commits of which each is a parent of the next."""
    found: dict[str, tuple[int, str, str]] = {"": (0, "", "")}
    log = git("log", "--branches", "--topo-order", "--reverse", "--format=%H %T %P", cwd=source).stdout
    for commit, tree, *parents in map(str.split, log.splitlines()):
        parent = max(parents, key=found.get, default="")
        found[commit] = found[parent][0] + 1, tree, parent
    commit, trees = max(found, key=found.get), []
    while commit:
        _, tree, commit = found[commit]
        trees.append(tree)
    return trees[::-1]


def _commit(source: Path, tree: str, parent: str = "") -> str:
    return git("commit-tree", tree, "-m", tree, *(["-p", parent] if parent else []), cwd=source).stdout.strip()


def _thin_pack(source: Path, old: str, new: str) -> bytes:
    command = ["git", "pack-objects", "--revs", "--thin", "--delta-base-offset", "--stdout", "-q"]
    return subprocess.run(
        command, cwd=source, input=f"{new}\n^{old}\n".encode(), capture_output=True, check=True
    ).stdout
