"""Operations on one reference wait for each other before they build, callers alternately: each needs what the one before it wrote.

So a reference takes one operation a round, however many ask. A refusal costs the nodes nearly what a write does and its caller
comes back, so the line is long, and who is refused is told how long the last one has waited.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final

from meshnode.base.errors import Overloaded
from meshnode.base.ids import RefName
from meshnode.base.quick_dataclass import dataclass
from meshnode.base.turns import Turns
from meshnode.base.waits import patience_s
from meshnode.config import LimitSettings
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.slots import RETRY_AFTER_MS

LINE_FACTOR: Final = 4
"""Times `limits.queue_per_repository` that may wait: by default half of the calls that a node takes. Callers who have none in the
line have as many places more as that setting says."""

_Place = tuple[ReplicaKey, RefName]


@dataclass(eq=False, slots=True)
class _Line:
    actors: Counter[str]
    """Operations that wait or are at work."""
    waited_ms: int = 0
    """By the one that is at work."""


class ReferenceTurns:
    """Those of one node."""

    def __init__(self, limits: LimitSettings) -> None:
        self._limits = limits
        self._turns = Turns(at_once=1, turn_ms=None)
        self._lines: dict[_Place, _Line] = {}

    def is_taken(self, key: ReplicaKey, ref: RefName) -> bool:
        """Whether an operation that comes now has to wait."""
        return (key, ref) in self._lines

    @asynccontextmanager
    async def take(self, key: ReplicaKey, ref: RefName, actor: str) -> AsyncIterator[None]:
        """Have the turn at a reference.

        Raises:
            Overloaded: too many wait already, or the wait took too long, for the node or for its caller; nothing was done.
        """
        place = key, ref
        line = self._lines.get(place)
        if line is None:
            line = self._lines[place] = _Line(Counter())
        elif line.actors.total() > (LINE_FACTOR + (actor not in line.actors)) * self._limits.queue_per_repository:
            raise _overloaded("too many operations wait for this reference", ref, line)
        line.actors[actor] += 1
        try:
            end = await (self._turns.begin(place) if self._turns.is_free(place) else self._wait(place, actor, line))
            try:
                yield
            finally:
                end()
        finally:
            line.actors[actor] -= 1
            if not line.actors[actor]:
                del line.actors[actor]
            if not line.actors:
                del self._lines[place]

    async def _wait(self, place: _Place, actor: str, line: _Line) -> Callable[[], None]:
        now_s = asyncio.get_running_loop().time
        began_s = now_s()
        try:
            async with asyncio.timeout(patience_s(self._limits.queue_wait_ms / 1_000)):
                end = await self._turns.begin(place, actor)
        except TimeoutError as error:
            raise _overloaded("waited too long for other operations on this reference", place[1], line) from error
        line.waited_ms = int(1_000 * (now_s() - began_s))
        return end


def _overloaded(message: str, ref: RefName, line: _Line) -> Overloaded:
    return Overloaded(message, ref=ref, waiting=line.actors.total(), retry_after_ms=max(RETRY_AFTER_MS, line.waited_ms))
