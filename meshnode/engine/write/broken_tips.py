"""Finds which new values of a push are not whole, by halving, where git has only said that some are not."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import InvalidRequest
from meshnode.base.ids import RefName
from meshnode.core.refs import RefEdit
from meshnode.engine.write.edits import new_tips
from meshnode.ports import PackIngest

LOOKS_MAX: Final = 200
"""Most looks at parts of one push; what is undecided then is refused."""


async def find_reasons(ingest: PackIngest, edits: Sequence[RefEdit], error: InvalidRequest) -> dict[RefName, str]:
    """Why new values are not whole, of those that are not. `error` is what was said of all together."""
    reasons: dict[RefName, str] = {}
    waiting = [(edits, error)]
    looks = 0
    while waiting:
        group, refusal = waiting.pop()
        if len(group) == 1 or looks >= LOOKS_MAX:
            reasons.update(dict.fromkeys((edit.name for edit in group), refusal.message))
            continue
        for half in (group[: len(group) // 2], group[len(group) // 2 :]):
            looks += 1
            oids, commits = await in_background(len(half), new_tips, half)
            try:
                await ingest.check_connected(oids, commits=commits)
            except InvalidRequest as found:
                waiting.append((half, found))
    return reasons
