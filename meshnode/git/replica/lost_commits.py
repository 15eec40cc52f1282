"""Finds out whether a replica still has its newest commits.

A pack that went together with its index leaves no file behind, nor does a directory that was put back under a running node. But nearly every
pack has commits, and references in memory say which there must be.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt, DeadlineExceeded, Hindered, Overloaded
from meshnode.base.ids import HEAD, RefName, RefValue, symbolic_target
from meshnode.git.process.command import GitCommands
from meshnode.git.process.failure import failure_of
from meshnode.git.process.queries import PLAIN

COMMITS_MAX: Final = 2_000
"""Some 50 ms of git's time; a refusal waits for it."""
TIPS_MAX: Final = 1_000
DEADLINE_MS: Final = 2_000


async def has_lost_commits(commands: GitCommands, git_dir: Path, refs: Mapping[RefName, RefValue]) -> bool:
    """Whether git misses one on its way from `refs`. False also where it cannot be asked now."""
    values = list(refs.values())
    default = symbolic_target(refs.get(HEAD, RefValue("")))
    chosen = [*values[:: len(values) // TIPS_MAX + 1], None if default is None else refs.get(default)]
    tips = "".join([f"{tip}\n" for tip in chosen if tip and symbolic_target(tip) is None])
    if not tips:
        return False
    try:
        done = await commands.run(
            ["rev-list", "--quiet", f"--max-count={COMMITS_MAX}", "--stdin"],
            git_dir=git_dir,
            stdin=tips.encode(),
            environment=PLAIN,
            deadline_ms=DEADLINE_MS,
            config=("core.commitGraph=false",),  # which would answer for them
            is_question=True,
        )
    except (DeadlineExceeded, Overloaded, Hindered):
        return False
    complaint = done.stderr.decode(errors="replace")
    return done.returncode != 0 and isinstance(failure_of("walk", done.returncode, complaint, git_dir), Corrupt)
