"""The threads that wait for the disk, and waiting that cannot be broken off.

A write goes to a thread six times over its replicas. An executor's future, asyncio's around it and a shield around that cost more
than the steps of a small write themselves; here there is one future, and the thread sets it.

Source: `Task.cancel` in asyncio: where the future that a task waits for refuses to be cancelled, the task is, once that has ended.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Callable, Coroutine, Generator
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import Any, Final, TypeVar

from meshnode.base.waits import is_left_alone

T = TypeVar("T")

THREADS_MAX: Final = min(32, (os.cpu_count() or 1) + 4)
"""As many as asyncio takes. They are started when work finds none that waits."""
BATCH_MAX: Final = 64
"""Each of a batch may hold a few files open, and the first waits for the last."""


class _Begun(asyncio.Future[T]):
    """The result of work that nobody can take back."""

    def cancel(self, msg: object = None) -> bool:
        del msg
        return False


class Threads:
    """Work is begun in the order of its coming. Whoever brings some waits for it, which bounds the queue."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._forget()
        os.register_at_fork(after_in_child=self._forget)

    def _forget(self) -> None:
        self._jobs: SimpleQueue[tuple[Callable[[], Any], _Begun[Any]]] = SimpleQueue()
        self._lock = threading.Lock()
        self._started = self._unfinished = 0

    def begin(self, work: Callable[[], T]) -> asyncio.Future[T]:
        """Have `work` done in a thread. A caller that is cancelled gets its CancelledError only when `work` has ended."""
        result: _Begun[T] = _Begun()
        with self._lock:
            if self._started <= self._unfinished and self._started < THREADS_MAX:
                self._start_another()
            self._unfinished += 1
        self._jobs.put((work, result))
        return result

    def _start_another(self) -> None:
        """At a container's limit of processes, those that are there do the work. Raises RuntimeError where there is none."""
        try:
            threading.Thread(target=self._serve, name=f"{self._name}-{self._started}", daemon=True).start()
        except RuntimeError:
            if not self._started:
                raise
        else:
            self._started += 1

    def _serve(self) -> None:
        # One that wakes is not to take the processor from the loop, whose interpreter it would only wait for: sched(7).
        with suppress(OSError):
            os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))
        while True:
            self._do(*self._jobs.get())

    def _do(self, work: Callable[[], object], result: _Begun[Any]) -> None:
        ending = _ending(work, result)
        with self._lock:
            self._unfinished -= 1
        with suppress(RuntimeError):  # the loop is closed
            result.get_loop().call_soon_threadsafe(ending)


def _ending(work: Callable[[], object], result: _Begun[Any]) -> Callable[[], None]:
    """Do `work`; what tells `result` of it."""
    try:
        return partial(result.set_result, work())
    except StopIteration as error:  # which no future takes
        return partial(result.set_exception, RuntimeError(repr(error)))
    except BaseException as error:  # noqa: BLE001 - goes to whoever waits
        return partial(result.set_exception, error)


in_thread: Final = Threads("disk").begin


class Batches:
    """Work in two halves, of one loop: one thread does the first halves of all that waits, then their second ones.

    So all can share a sync between the two, however many they are, and threads do not take the interpreter from each other at each
    system call.
    """

    def __init__(self, in_thread: Callable[[Callable[[], Any]], asyncio.Future[Any]] = in_thread) -> None:
        self._in_thread = in_thread
        self._waiting: list[tuple[Generator[None, None, Any], _Begun[Any]]] = []
        self._is_running = False
        self.together = 0
        """How many the thread is at, or was last."""

    def begin(self, halves: Generator[None, None, T]) -> asyncio.Future[T]:
        """As `in_thread`, for a generator that yields once at most."""
        result: _Begun[T] = _Begun()
        self._waiting.append((halves, result))
        if not self._is_running:
            self._is_running = True
            asyncio.get_running_loop().call_soon(self._run)  # others may come in this turn
        return result

    def _run(self) -> None:
        batch, self._waiting = self._waiting[:BATCH_MAX], self._waiting[BATCH_MAX:]
        self.together = len(batch)
        try:
            self._in_thread(partial(_do_halves, batch)).add_done_callback(self._end)
        except (
            RuntimeError
        ) as error:  # no thread could be started; nobody can take these back, so they would wait for ever
            for _, result in (*batch, *self._waiting):
                result.set_exception(error)
            self._waiting, self._is_running = [], False

    def _end(self, done: asyncio.Future[list[Callable[[], None]]]) -> None:
        for ending in done.result():
            ending()
        self._is_running = bool(self._waiting)
        if self._waiting:
            self._run()


def _do_halves(batch: list[tuple[Generator[None, None, Any], _Begun[Any]]]) -> list[Callable[[], None]]:
    """Work that ends or fails keeps no other from its end."""
    endings: list[Callable[[], None]] = []
    while batch:
        unfinished = []
        for halves, result in batch:
            try:
                next(halves)
                unfinished.append((halves, result))
            except StopIteration as end:
                endings.append(partial(result.set_result, end.value))
            except BaseException as error:  # noqa: BLE001 - goes to whoever waits
                endings.append(partial(result.set_exception, error))
        batch = unfinished
    return endings


async def finish_once_begun(work: Coroutine[Any, Any, T]) -> T:
    """Await `work`; a cancelled caller gets its CancelledError only when `work` has ended, unless it `is_left_alone`."""
    if is_left_alone():
        return await work
    task = asyncio.create_task(work)
    ended: _Begun[object] = _Begun()
    task.add_done_callback(ended.set_result)
    try:
        await ended
    except asyncio.CancelledError:
        if not task.cancelled():
            task.exception()  # the caller is gone: an error of the work has nobody left to go to
        raise
    return task.result()
