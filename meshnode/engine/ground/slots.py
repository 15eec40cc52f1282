"""Places to wait in: one writer a repository, in order of arrival, with a bounded queue and a bounded wait."""

from __future__ import annotations

import asyncio
from collections.abc import Hashable
from contextlib import AbstractAsyncContextManager
from typing import Final

from meshnode.base.errors import Overloaded
from meshnode.base.keyed_locks import Held, Turn
from meshnode.config import LimitSettings

RETRY_AFTER_MS: Final = 1_000


class KeyedLocks:
    """One lock a key (a replica), made on demand and forgotten when nobody holds or waits for it."""

    def __init__(self, limits: LimitSettings | None = None) -> None:
        """With `limits`, their queue bounds how many wait for one key, and how long; without, nothing does."""
        self._held: Held = {}
        self._limits = limits

    def hold(self, key: Hashable) -> AbstractAsyncContextManager[None]:
        """Hold the key's lock.

        Raises:
            Overloaded: too many wait already, or the wait took too long; nothing was done.
        """
        return Turn(self._held, key) if self._limits is None else _BoundedTurn(self._held, key, self._limits)

    def waiting(self) -> int:
        """How many hold or wait, over all keys."""
        return sum(1 + len(waiting or ()) for waiting in self._held.values())


class _BoundedTurn(Turn):
    __slots__ = ("_limits",)

    def __init__(self, held: Held, key: Hashable, limits: LimitSettings) -> None:
        super().__init__(held, key)
        self._limits = limits

    async def _wait(self) -> None:
        users = 1 + len(self._held[self._key] or ())
        if users > self._limits.queue_per_repository:
            raise Overloaded("too many writes wait for this repository", retry_after_ms=RETRY_AFTER_MS, waiting=users)
        try:
            async with asyncio.timeout(self._limits.queue_wait_ms / 1000):
                await super()._wait()
        except TimeoutError as error:
            raise Overloaded(
                "waited too long for the repository's write slot", retry_after_ms=RETRY_AFTER_MS
            ) from error
