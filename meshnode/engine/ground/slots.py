"""One writer a repository at a time, callers alternately, with a bounded queue and a bounded wait."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final

from meshnode.base.errors import Overloaded
from meshnode.base.turns import Turns
from meshnode.config import LimitSettings
from meshnode.core.round import ReplicaKey

RETRY_AFTER_MS: Final = 1_000


class WriteSlots:
    """Those of one node; nothing is kept of one that nobody holds."""

    def __init__(self, limits: LimitSettings) -> None:
        self._turns = Turns(at_once=1, turn_ms=None)
        self._limits = limits

    @asynccontextmanager
    async def hold(self, key: ReplicaKey, actor: str = "") -> AsyncIterator[None]:
        """Hold a repository's slot. Shared rounds name no `actor`: they are a caller of their own.

        Raises:
            Overloaded: too many wait already, or the wait took too long; nothing was done.
        """
        end = await (self._turns.begin(key) if self._turns.is_free(key) else self._wait(key, actor))
        try:
            yield
        finally:
            end()

    def waiting(self) -> int:
        """How many hold or wait, over all repositories."""
        return self._turns.count_all()

    async def _wait(self, key: ReplicaKey, actor: str) -> Callable[[], None]:
        if not self._turns.has_room(key, actor, self._limits.queue_per_repository):
            raise Overloaded(
                "too many writes wait for this repository",
                retry_after_ms=RETRY_AFTER_MS,
                waiting=self._turns.count(key),
            )
        try:
            async with asyncio.timeout(self._limits.queue_wait_ms / 1000):
                return await self._turns.begin(key, actor)
        except TimeoutError as error:
            raise Overloaded(
                "waited too long for the repository's write slot", retry_after_ms=RETRY_AFTER_MS
            ) from error
