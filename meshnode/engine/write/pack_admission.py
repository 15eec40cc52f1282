"""Decides which packs may run now: some per repository, some per node, the rest waits in a bounded line.

    place(name):          semaphore of the repository (16 run, 64 wait)  ->  semaphore of the node (64 run)  ->  work
    listing_place(name):  two more of that kind (1,024 wait)
    small_place():        a semaphore of its own (1,024 run)  ->  work

A request waits for its repository first and for the node last, so a busy repository never holds more of the
node's places than its own share. In each line callers alternate. One wait has one limit over both
semaphores. That of a repository lives only while somebody is in it.

A small push takes no place of a pack: it needs no process, and mostly waits for others to share a round with.
Nor does a listing of references, which is all that a fetch asks for when nothing is new: it would wait for slow clones.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Final

from meshnode.base.ids import RepositoryName
from meshnode.config import LimitSettings
from meshnode.engine.ground.queued_semaphore import QueuedSemaphore

REPOSITORY_LIMIT: Final = "packs_per_repository"
NODE_LIMIT: Final = "packs_per_node"

_NODE_QUEUE_FACTOR: Final = 4
"""Waiting for the node's places: this many times their number, so that the line is a minute of small packs."""
_SMALL_FACTOR: Final = 16
"""Small pushes that may run for each place of a pack: 128 KiB and what is read of them, beside a process of git."""


class PackAdmission:
    """The places of one node."""

    def __init__(self, limits: LimitSettings, *, is_second: bool = False) -> None:
        """`is_second`: for small pushes that turn out to need git. They have their place as such, so all of them may wait."""
        self._limits = limits
        self._packs = _Places(limits, has_long_lines=is_second)
        self._listings = _Places(limits, has_long_lines=True)
        self._small = QueuedSemaphore(
            places=lambda: _SMALL_FACTOR * limits.packs_per_node,
            queue_max=lambda: _SMALL_FACTOR * limits.packs_per_node,
            limit=NODE_LIMIT,
        )

    @property
    def running(self) -> int:
        """Packs running on the node, small ones and listings included."""
        return self._packs.node.running + self._listings.node.running + self._small.running

    @property
    def waiting(self) -> int:
        """Those waiting in any line."""
        return self._packs.waiting + self._listings.waiting + self._small.waiting

    @property
    def repositories(self) -> int:
        """Repositories that have packs running or waiting."""
        return len(self._packs.repositories)

    def place(self, name: RepositoryName, actor: str) -> AbstractAsyncContextManager[None]:
        """Hold a place for one pack of a repository.

        Raises:
            Overloaded: a line is full, or `queue_wait_ms` went by; `limit` says whether it is the
                repository's or the node's, `retry_after_ms` when to try again.
        """
        return self._packs.hold(name, actor)

    def listing_place(self, name: RepositoryName, actor: str) -> AbstractAsyncContextManager[None]:
        """Hold a place for a listing of references. Raises Overloaded as `place`."""
        return self._listings.hold(name, actor)

    def small_place(self, actor: str) -> AbstractAsyncContextManager[None]:
        """Hold a place for a small push. Raises Overloaded as `place`."""
        return self._small if self._small.is_free else self._small_place_later(actor)

    @asynccontextmanager
    async def _small_place_later(self, actor: str) -> AsyncIterator[None]:
        held: list[QueuedSemaphore] = []
        try:
            await _take(held, actor, self._limits.queue_wait_ms, self._small)
            yield
        finally:
            for taken in held:
                taken.release()


class _Places:
    """Some for each repository, and some for the node."""

    def __init__(self, limits: LimitSettings, *, has_long_lines: bool) -> None:
        self._limits = limits
        self._has_long_lines = has_long_lines
        self.node = QueuedSemaphore(
            places=lambda: limits.packs_per_node,
            queue_max=lambda: self._line(_NODE_QUEUE_FACTOR * limits.packs_per_node),
            limit=NODE_LIMIT,
        )
        self.repositories: dict[RepositoryName, QueuedSemaphore] = {}

    @property
    def waiting(self) -> int:
        return self.node.waiting + sum(semaphore.waiting for semaphore in self.repositories.values())

    @asynccontextmanager
    async def hold(self, name: RepositoryName, actor: str) -> AsyncIterator[None]:
        semaphore = self.repositories.get(name)
        if semaphore is None:
            semaphore = self.repositories[name] = QueuedSemaphore(
                places=lambda: self._limits.packs_per_repository,
                queue_max=lambda: self._line(self._limits.queue_per_repository),
                limit=REPOSITORY_LIMIT,
            )
        held: list[QueuedSemaphore] = []
        try:
            await _take(held, actor, self._limits.queue_wait_ms, semaphore, self.node)
            yield
        finally:
            for taken in reversed(held):
                taken.release()
            if semaphore.is_unused and self.repositories.get(name) is semaphore:
                del self.repositories[name]

    def _line(self, usual: int) -> int:
        return max(usual, _SMALL_FACTOR * self._limits.packs_per_node) if self._has_long_lines else usual


async def _take(held: list[QueuedSemaphore], actor: str, wait_ms: int, *semaphores: QueuedSemaphore) -> None:
    current = semaphores[0]
    try:
        async with asyncio.timeout(wait_ms / 1_000):
            for current in semaphores:
                await current.acquire(actor)
                held.append(current)
    except TimeoutError as error:
        raise current.overloaded("no place became free in time; try again later") from error
