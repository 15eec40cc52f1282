"""A thread that works on the catalog's file, and the deadlines of what waits for it.

Rule: a job that has not begun by its deadline is taken back (surely not applied); a write that has begun and does not end is an
unknown outcome.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Final, TypeVar

from meshnode.base.errors import CatalogUnavailable, MeshError, OutcomeUnknown
from meshnode.base.quick_dataclass import dataclass
from meshnode.base.waits import is_cancelled_from_outside
from meshnode.catalog.sqlite_batch import Transaction
from meshnode.catalog.sqlite_file import CatalogFile

QUEUE_MAX: Final = 1_000
"""Jobs waiting for a thread: a second's worth of writes, so a full queue would miss the deadline anyway."""
TOGETHER_MAX: Final = 32
"""Transactions that share a sync: other processes wait for the file meanwhile."""
LOCK_SHARE: Final = 0.8
"""Part of the deadline that may be spent waiting for a lock, so that its error arrives before the deadline's."""

T = TypeVar("T")


@dataclass(eq=False, slots=True)
class _Waiting:
    """A transaction. Whoever takes it out of the queue, the thread or the loop, says what becomes of it."""

    transaction: Transaction
    lock_deadline_s: float
    result: asyncio.Future[int | None]


class Worker:
    """A thread with a connection of its own, and the jobs waiting for it."""

    def __init__(self, name: str, path: Path, deadline_ms: int, now_ms: Callable[[], int]) -> None:
        self._path = path
        self._deadline_ms = deadline_ms
        self._now_ms = now_ms
        self._executor = ThreadPoolExecutor(1, thread_name_prefix=name)
        self._file: CatalogFile | None = None
        self._waiting = 0
        self._transactions: deque[_Waiting] = deque()
        self._unannounced = 0
        """How many came in this turn of the loop: the thread is woken once for all of them."""
        self._is_closed = False

    async def open(self, *, is_known_sound: bool) -> None:
        """Open the connection in the worker's thread."""
        await asyncio.wrap_future(self._executor.submit(self._open, is_known_sound=is_known_sound))

    async def ask(self, job: Callable[[CatalogFile], T]) -> T:
        """Run a job that may run twice without harm; raises CatalogUnavailable at the deadline."""
        try:
            return await self._run(job)
        except OutcomeUnknown as error:
            raise CatalogUnavailable("the catalog's file does not answer", path=str(self._path)) from error

    async def transact(self, transaction: Transaction) -> int | None:
        """Make a transaction, with others that wait; raises OutcomeUnknown at the deadline if it has begun."""
        self._check_room()
        loop = asyncio.get_running_loop()
        one = _Waiting(transaction, self._lock_deadline_s(), loop.create_future())
        self._transactions.append(one)
        if not self._unannounced:
            loop.call_soon(self._announce)
        self._unannounced += 1
        self._waiting += 1
        timer = loop.call_later(self._deadline_ms / 1_000, self._give_up, one)
        try:
            return await one.result
        except asyncio.CancelledError:
            self._take_back(one)
            raise
        finally:
            timer.cancel()
            self._waiting -= 1

    async def close(self) -> None:
        """Take back waiting jobs, let the running one end (for at most a deadline), close the connection."""
        if self._is_closed:
            return
        self._is_closed = True
        self._executor.shutdown(wait=False, cancel_futures=True)
        for one in self._transactions.copy():
            if self._take_back(one):
                _end([one], [CatalogUnavailable("the catalog is closed", path=str(self._path))])
        ended = asyncio.to_thread(self._executor.shutdown, wait=True)
        try:
            await asyncio.wait_for(ended, self._deadline_ms / 1_000)
        except TimeoutError:
            return
        if self._file is not None:
            await asyncio.to_thread(self._file.close)

    def _announce(self) -> None:
        count, self._unannounced = self._unannounced, 0
        for _ in range(0, 0 if self._is_closed else count, TOGETHER_MAX):
            self._executor.submit(self._transact_together)

    def _take_back(self, one: _Waiting) -> bool:
        """Whether a transaction has not begun, and so never will."""
        try:
            self._transactions.remove(one)
        except ValueError:
            return False
        return True

    def _give_up(self, one: _Waiting) -> None:
        if self._take_back(one):
            _end([one], [CatalogUnavailable("the catalog is too busy", path=str(self._path))])
        else:
            _end([one], [OutcomeUnknown("the catalog's file does not answer", path=str(self._path))])

    def _lock_deadline_s(self) -> float:
        return time.monotonic() + self._deadline_ms * LOCK_SHARE / 1_000

    def _check_room(self) -> None:
        if self._is_closed:
            raise CatalogUnavailable("the catalog is closed", path=str(self._path))
        if self._waiting >= QUEUE_MAX:
            raise CatalogUnavailable("too many requests wait for the catalog", waiting=self._waiting)

    async def _run(self, job: Callable[[CatalogFile], T]) -> T:
        self._check_room()
        future = self._executor.submit(self._work, job, self._lock_deadline_s())
        self._waiting += 1
        try:
            async with asyncio.timeout(self._deadline_ms / 1_000):
                return await asyncio.wrap_future(future)
        except TimeoutError as error:
            if future.cancelled():
                raise CatalogUnavailable("the catalog is too busy", path=str(self._path)) from error
            raise OutcomeUnknown("the catalog's file does not answer", path=str(self._path)) from error
        except asyncio.CancelledError as error:
            if self._is_closed and future.cancelled() and not is_cancelled_from_outside():
                raise CatalogUnavailable("the catalog is closed", path=str(self._path)) from error
            raise
        finally:
            self._waiting -= 1

    def _open(self, *, is_known_sound: bool) -> None:
        # Kept here, not by the awaiting task: that one may be cancelled, and `close` must find what was opened.
        self._file = CatalogFile.open(self._path, self._deadline_ms, self._now_ms, is_known_sound=is_known_sound)

    def _transact_together(self) -> None:
        """Make those that wait; nothing is left of them where a job before this one has."""
        begun: list[_Waiting] = []
        with suppress(IndexError):
            while len(begun) < TOGETHER_MAX:
                begun.append(self._transactions.popleft())
        if not begun:
            return
        outcomes: Sequence[int | Exception | None]
        try:
            outcomes = self._work(
                lambda file: file.transact([one.transaction for one in begun]), begun[0].lock_deadline_s
            )
        except Exception as error:  # noqa: BLE001 - goes to each that waits, as an error of its own where facts are added to it
            outcomes = [error.copy() if isinstance(error, MeshError) else error for _ in begun]
        with suppress(RuntimeError):  # the loop is closed
            begun[0].result.get_loop().call_soon_threadsafe(_end, begun, outcomes)

    def _work(self, job: Callable[[CatalogFile], T], lock_deadline_s: float) -> T:
        assert self._file is not None
        self._file.wait_for_locks_until(lock_deadline_s)
        return job(self._file)


def _end(waiting: Sequence[_Waiting], outcomes: Sequence[int | Exception | None]) -> None:
    for one, outcome in zip(waiting, outcomes, strict=True):
        if one.result.done():
            continue
        if isinstance(outcome, Exception):
            one.result.set_exception(outcome)
        else:
            one.result.set_result(outcome)
