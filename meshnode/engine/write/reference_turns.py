"""Operations on one reference wait for each other before they build, callers alternately: each needs what the one before it wrote.

So a reference takes one operation a round, however many ask. A refusal costs the nodes nearly what a write does and its caller
comes back, so the line is long, and who is refused is told how long the last one has waited.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final

from meshnode.base.errors import Overloaded
from meshnode.base.ids import RefName
from meshnode.base.turns import Turns
from meshnode.base.waits import patience_s
from meshnode.config import LimitSettings
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.slots import RETRY_AFTER_MS

LINE_FACTOR: Final = 4
"""Times `limits.queue_per_repository` that may wait: by default half of the calls that a node takes."""

_Place = tuple[ReplicaKey, RefName]


class ReferenceTurns:
    """Those of one node."""

    def __init__(self, limits: LimitSettings) -> None:
        self._limits = limits
        self._turns = Turns(at_once=1, turn_ms=None)
        self._waited_ms: dict[_Place, int] = {}
        """By the one that is at work, where it had to."""

    def is_taken(self, key: ReplicaKey, ref: RefName) -> bool:
        """Whether an operation that comes now has to wait."""
        return not self._turns.is_free((key, ref))

    @asynccontextmanager
    async def take(self, key: ReplicaKey, ref: RefName, actor: str) -> AsyncIterator[None]:
        """Have the turn at a reference.

        Raises:
            Overloaded: too many wait already, or the wait took too long, for the node or for its caller; nothing was done.
        """
        place = key, ref
        end = await (self._turns.begin(place) if self._turns.is_free(place) else self._wait(place, actor))
        try:
            yield
        finally:
            end()
            self._forget(place)

    async def _wait(self, place: _Place, actor: str) -> Callable[[], None]:
        if not self._turns.has_room(place, actor, LINE_FACTOR * self._limits.queue_per_repository):
            raise self._overloaded("too many operations wait for this reference", place)
        now_s = asyncio.get_running_loop().time
        began_s = now_s()
        try:
            async with asyncio.timeout(patience_s(self._limits.queue_wait_ms / 1_000)):
                end = await self._turns.begin(place, actor)
        except TimeoutError as error:
            raise self._overloaded("waited too long for other operations on this reference", place) from error
        finally:
            self._forget(place)  # it may have been given the turn while it left
        self._waited_ms[place] = int(1_000 * (now_s() - began_s))
        return end

    def _forget(self, place: _Place) -> None:
        if self._turns.is_free(place):
            self._waited_ms.pop(place, None)

    def _overloaded(self, message: str, place: _Place) -> Overloaded:
        retry_after_ms = max(RETRY_AFTER_MS, self._waited_ms.get(place, 0))
        return Overloaded(message, ref=place[1], waiting=self._turns.count(place), retry_after_ms=retry_after_ms)
