"""Finds out whether a replica still has its newest commits.

A pack that went together with its index leaves no file behind, nor does a directory that was put back under a running node. But nearly every
pack has commits, and references in memory say which there must be.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from meshnode.base.errors import Corrupt, InvalidRequest
from meshnode.base.ids import HEAD, RefName, RefValue, symbolic_target
from meshnode.core.round import ReplicaKey
from meshnode.git.process.queries import Queries

COMMITS_MAX: Final = 2_000
"""Some 50 ms of git's time; a refusal waits for it."""
TIPS_MAX: Final = 1_000
DEADLINE_MS: Final = 2_000


async def has_lost_commits(queries: Queries, key: ReplicaKey, refs: Mapping[RefName, RefValue]) -> bool:
    """Whether git misses one on its way from `refs`. Raises DeadlineExceeded, Overloaded, Hindered: it cannot be asked now."""
    values = list(refs.values())
    default = symbolic_target(refs.get(HEAD, RefValue("")))
    chosen = [*values[:: len(values) // TIPS_MAX + 1], None if default is None else refs.get(default)]
    tips = "".join([f"{tip}\n" for tip in chosen if tip and symbolic_target(tip) is None])
    if not tips:
        return False
    try:
        await queries.run(
            key,
            ["rev-list", "--quiet", f"--max-count={COMMITS_MAX}", "--stdin"],
            what="walk the newest commits",
            deadline_ms=DEADLINE_MS,
            stdin=tips.encode(),
            config=("core.commitGraph=false",),  # which would answer for them
        )
    except (Corrupt, InvalidRequest) as failure:
        return isinstance(failure, Corrupt)
    return False
