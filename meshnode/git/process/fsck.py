"""Runs `git fsck`, and keeps a bounded part of what it says.

An old history may draw a warning for each of its trees, and a lost pack a complaint for each object that was in it. So lines are sorted
as they come: the end of all output would begin amid a line, and its beginning may hold nothing but what is harmless.

Source: git-fsck(1) "EXTRACTED DIAGNOSTICS".
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from meshnode.git.process.command import GitCommands

LINES_MAX: Final = 1_000
"""Of damage, and as many of what objects say."""
MORE: Final = "error: and more"
"""Follows damage that was not all kept; two runs share it, whatever else they name first."""
_OF_CONTENT: Final = ("error in ", "warning in ")
"""Complaints of what an object says, which is so in every copy."""


async def run_fsck(
    commands: GitCommands,
    git_dir: Path,
    arguments: Sequence[str],
    *,
    quiet: tuple[str, ...],
    deadline_ms: int,
    config: Sequence[str] = (),
) -> list[str]:
    """Complaints, one line each and damage first, but for those that begin with one of `quiet`. Raises as `GitCommands.run`."""
    damage: list[str] = []
    content: list[str] = []

    def note(line: str) -> None:
        kept = content if line.startswith(_OF_CONTENT) else damage
        if len(kept) <= LINES_MAX and line.strip() and not line.startswith(quiet):
            kept.append(" ".join(line.replace(f"{git_dir}/", "").split()))

    process = await commands.open(
        ["fsck", *arguments, "--no-dangling", "--no-progress"],
        git_dir=git_dir,
        deadline_ms=deadline_ms,
        config=config,
        stdin=False,
        is_bulk=False,
        on_stderr=note,
        is_question=True,
        crowd=commands.readers,
    )
    async with process:
        rest = b""
        while chunk := await process.read():
            if len(damage) <= LINES_MAX:
                *lines, rest = (rest + chunk).split(b"\n")
                for line in lines:
                    note(line.decode(errors="replace"))
        if (returncode := await process.wait()) and not (damage or process.stderr_bytes.strip()):
            return [f"error: git fsck ended with {returncode}"]
    if len(damage) > LINES_MAX:
        damage[-1] = MORE
    return damage + content[:LINES_MAX]
