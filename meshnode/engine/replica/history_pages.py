"""Reads a replica's history backward from a position, page by page, as far as the reader wants and the replica knows.

A replica tells nothing where it has forgotten the first round that is asked for; then half as many are.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing
from typing import Final

from meshnode.base.ids import Generation
from meshnode.config import ReplicationSettings
from meshnode.core.participant import Position
from meshnode.core.repair import HISTORY_PAGE
from meshnode.core.round import Round

ROUNDS_MAX: Final = 30_000
EDITS_MAX: Final = 120_000
"""After so many of either no earlier page is read: about what a history keeps for their age at most."""

RoundsAfter = Callable[[Generation], Awaitable[Sequence[Round]]]
"""As `Peers.history`."""


async def pages_before(position: Position, rounds_after: RoundsAfter) -> AsyncGenerator[list[Round]]:
    """The rounds that lead to a position, the last page first; none is empty. Raises MeshError."""
    size, rounds, edits = HISTORY_PAGE, 0, 0
    while (size := min(size, position.generation)) and rounds < ROUNDS_MAX and edits < EDITS_MAX:
        told = await rounds_after(Generation(position.generation - size))
        page = [one for one in told if one.generation <= position.generation]
        if not page or page[-1].round_id != position.round_id:
            size //= 2
            continue
        yield page
        rounds, edits = rounds + len(page), edits + sum([len(one.edits) for one in page])
        position = _base_of(page[0])


async def read_kept(
    position: Position, known: Sequence[Round], rounds_after: RoundsAfter, settings: ReplicationSettings
) -> list[Round]:
    """The rounds that lead to a position, as many as a history keeps; `known` are the last of them, or none. Raises MeshError."""
    rounds = list(known)
    async with aclosing(pages_before(_base_of(known[0]) if known else position, rounds_after)) as pages:
        while len(rounds) < settings.history_rounds or rounds[0].is_within(settings.history_ms, rounds[-1]):
            if (page := await anext(pages, None)) is None:
                break
            rounds[:0] = page
    return rounds


def _base_of(round_: Round) -> Position:
    return Position(round_.base_generation, round_.base_round_id)
