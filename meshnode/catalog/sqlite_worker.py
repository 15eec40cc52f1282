"""A thread that works on the catalog's file, and the deadlines of what waits for it.

Rule: a job that has not begun by its deadline is taken back (surely not applied); a write that has begun and does not end is an
unknown outcome.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Final, TypeVar

from meshnode.base.errors import CatalogUnavailable, MeshError, OutcomeUnknown
from meshnode.catalog.sqlite_batch import Transaction
from meshnode.catalog.sqlite_file import CatalogFile

QUEUE_MAX: Final = 1_000
"""Jobs waiting for a thread: a second's worth of writes, so a full queue would miss the deadline anyway."""
TOGETHER_MAX: Final = 32
"""Transactions that share a sync: other processes wait for the file meanwhile."""
LOCK_SHARE: Final = 0.8
"""Part of the deadline that may be spent waiting for a lock, so that its error arrives before the deadline's."""

T = TypeVar("T")


class Worker:
    """A thread with a connection of its own, and the jobs waiting for it."""

    def __init__(self, name: str, path: Path, deadline_ms: int, now_ms: Callable[[], int]) -> None:
        self._path = path
        self._deadline_ms = deadline_ms
        self._now_ms = now_ms
        self._executor = ThreadPoolExecutor(1, thread_name_prefix=name)
        self._file: CatalogFile | None = None
        self._waiting = 0
        self._transactions: deque[tuple[Transaction, Future[int | None], float]] = deque()
        """Those that wait, each with its result and until when it waits for locks."""
        self._is_closed = False

    async def open(self, *, is_known_sound: bool) -> None:
        """Open the connection in the worker's thread."""
        await asyncio.wrap_future(self._executor.submit(self._open, is_known_sound=is_known_sound))

    async def ask(self, job: Callable[[CatalogFile], T]) -> T:
        """Run a job that may run twice without harm; raises CatalogUnavailable at the deadline."""
        try:
            return await self._run(lambda lock_deadline_s: self._executor.submit(self._work, job, lock_deadline_s))
        except OutcomeUnknown as error:
            raise CatalogUnavailable("the catalog's file does not answer", path=str(self._path)) from error

    async def transact(self, transaction: Transaction) -> int | None:
        """Make a transaction, with others that wait; raises OutcomeUnknown at the deadline if it has begun."""

        def submit(lock_deadline_s: float) -> Future[int | None]:
            result: Future[int | None] = Future()
            self._transactions.append((transaction, result, lock_deadline_s))
            self._executor.submit(self._transact_together)
            return result

        return await self._run(submit)

    async def close(self) -> None:
        """Take back waiting jobs, let the running one end (for at most a deadline), close the connection."""
        if self._is_closed:
            return
        self._is_closed = True
        self._executor.shutdown(wait=False, cancel_futures=True)
        for _, result, _ in self._transactions.copy():
            result.cancel()
        ended = asyncio.to_thread(self._executor.shutdown, wait=True)
        try:
            await asyncio.wait_for(ended, self._deadline_ms / 1_000)
        except TimeoutError:
            return
        if self._file is not None:
            await asyncio.to_thread(self._file.close)

    async def _run(self, submit: Callable[[float], Future[T]]) -> T:
        if self._is_closed:
            raise CatalogUnavailable("the catalog is closed", path=str(self._path))
        if self._waiting >= QUEUE_MAX:
            raise CatalogUnavailable("too many requests wait for the catalog", waiting=self._waiting)
        future = submit(time.monotonic() + self._deadline_ms * LOCK_SHARE / 1_000)
        self._waiting += 1
        try:
            async with asyncio.timeout(self._deadline_ms / 1_000):
                return await asyncio.wrap_future(future)
        except TimeoutError as error:
            if future.cancelled():
                raise CatalogUnavailable("the catalog is too busy", path=str(self._path)) from error
            raise OutcomeUnknown("the catalog's file does not answer", path=str(self._path)) from error
        except asyncio.CancelledError as error:
            if self._is_closed and future.cancelled() and not _is_cancelling():
                raise CatalogUnavailable("the catalog is closed", path=str(self._path)) from error
            raise
        finally:
            self._waiting -= 1

    def _open(self, *, is_known_sound: bool) -> None:
        # Kept here, not by the awaiting task: that one may be cancelled, and `close` must find what was opened.
        self._file = CatalogFile.open(self._path, self._deadline_ms, self._now_ms, is_known_sound=is_known_sound)

    def _transact_together(self) -> None:
        """Make those that wait; nothing is left of them where a job before this one has."""
        waiting = [self._transactions.popleft() for _ in range(min(len(self._transactions), TOGETHER_MAX))]
        begun = [one for one in waiting if one[1].set_running_or_notify_cancel()]
        if not begun:
            return
        transactions, results, deadlines_s = zip(*begun, strict=True)
        try:
            outcomes = self._work(lambda file: file.transact(transactions), deadlines_s[0])
        except Exception as error:  # noqa: BLE001 - goes to each that waits, as an error of its own where facts are added to it
            for result in results:
                result.set_exception(error.copy() if isinstance(error, MeshError) else error)
            return
        for result, outcome in zip(results, outcomes, strict=True):
            if isinstance(outcome, MeshError):
                result.set_exception(outcome)
            else:
                result.set_result(outcome)

    def _work(self, job: Callable[[CatalogFile], T], lock_deadline_s: float) -> T:
        assert self._file is not None
        self._file.wait_for_locks_until(lock_deadline_s)
        return job(self._file)


def _is_cancelling() -> bool:
    """Whether someone asked the current task to stop, as opposed to its job having been taken back."""
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0
