"""The threads that wait for the disk, and waiting that cannot be broken off.

A write goes to a thread six times over its replicas. An executor's future, asyncio's around it and a shield around that cost more
than the steps of a small write themselves; here there is one future, and the thread sets it.

Source: `Task.cancel` in asyncio: where the future that a task waits for refuses to be cancelled, the task is, once that has ended.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Callable, Coroutine
from contextlib import suppress
from queue import SimpleQueue
from typing import Any, Final, TypeVar

T = TypeVar("T")

THREADS_MAX: Final = min(32, (os.cpu_count() or 1) + 4)
"""As many as asyncio takes. They are started when work finds none that waits."""


class _Begun(asyncio.Future[T]):
    """The result of work that nobody can take back."""

    def cancel(self, msg: object = None) -> bool:
        del msg
        return False


class _Threads:
    """Work is begun in the order of its coming. Whoever brings some waits for it, which bounds the queue."""

    def __init__(self) -> None:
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
                threading.Thread(target=self._serve, name=f"disk-{self._started}", daemon=True).start()
                self._started += 1
            self._unfinished += 1
        self._jobs.put((work, result))
        return result

    def _serve(self) -> None:
        while True:
            self._do(*self._jobs.get())

    def _do(self, work: Callable[[], object], result: _Begun[Any]) -> None:
        end: Callable[..., None]
        value: Any
        try:
            end, value = result.set_result, work()
        except StopIteration as error:  # which no future takes
            end, value = result.set_exception, RuntimeError(repr(error))
        except BaseException as error:  # noqa: BLE001 - goes to whoever waits
            end, value = result.set_exception, error
        with self._lock:
            self._unfinished -= 1
        with suppress(RuntimeError):  # the loop is closed
            result.get_loop().call_soon_threadsafe(end, value)


in_thread: Final = _Threads().begin


async def finish_once_begun(work: Coroutine[Any, Any, T]) -> T:
    """Await `work`; a cancelled caller gets its CancelledError only when `work` has ended."""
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
