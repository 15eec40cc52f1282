"""Places to wait in: one writer a repository, in order of arrival, with a bounded queue and a bounded wait."""

from __future__ import annotations

import asyncio
from collections.abc import Hashable
from contextlib import AbstractAsyncContextManager
from typing import Final

from meshnode.base.errors import Overloaded
from meshnode.config import LimitSettings

RETRY_AFTER_MS: Final = 1_000


class KeyedLocks:
    """One lock a key (a replica, a reference of one), made on demand and forgotten when nobody holds or waits for it."""

    def __init__(self, limits: LimitSettings | None = None) -> None:
        """With `limits`, their queue bounds how many wait for one key, and how long; without, nothing does."""
        self._locks: dict[Hashable, _CountedLock] = {}
        self._limits = limits

    def hold(self, key: Hashable) -> AbstractAsyncContextManager[None]:
        """Hold the key's lock.

        Raises:
            Overloaded: too many wait already, or the wait took too long; nothing was done.
        """
        return _Holding(self._locks, key, self._limits)

    def waiting(self) -> int:
        """How many hold or wait, over all keys."""
        return sum(lock.users for lock in self._locks.values())


class _CountedLock(asyncio.Lock):
    users = 0
    """How many hold it or wait for it."""


class _Holding:
    """One turn at a lock. A write takes a dozen, nearly all of them free: those cost neither a generator nor a timer."""

    __slots__ = ("_key", "_limits", "_locks")

    def __init__(self, locks: dict[Hashable, _CountedLock], key: Hashable, limits: LimitSettings | None) -> None:
        self._locks = locks
        self._key = key
        self._limits = limits

    async def __aenter__(self) -> None:
        lock = self._locks.get(self._key)
        limits = None if lock is None else self._limits
        if lock is None:
            lock = self._locks[self._key] = _CountedLock()
        elif limits is not None and lock.users > limits.queue_per_repository:
            raise Overloaded(
                "too many writes wait for this repository", retry_after_ms=RETRY_AFTER_MS, waiting=lock.users
            )
        lock.users += 1
        try:
            await (lock.acquire() if limits is None else _acquire_within(lock, limits.queue_wait_ms))
        except BaseException:
            self._leave(lock)
            raise

    async def __aexit__(self, *_: object) -> None:
        lock = self._locks[self._key]
        lock.release()
        self._leave(lock)

    def _leave(self, lock: _CountedLock) -> None:
        lock.users -= 1
        if not lock.users:
            del self._locks[self._key]


async def _acquire_within(lock: asyncio.Lock, time_ms: int) -> None:
    try:
        async with asyncio.timeout(time_ms / 1000):
            await lock.acquire()
    except TimeoutError as error:
        raise Overloaded("waited too long for the repository's write slot", retry_after_ms=RETRY_AFTER_MS) from error
