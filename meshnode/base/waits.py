"""Who waits for a task, how long, and who may end it."""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final

_LEFT_ALONE: Final[ContextVar[Callable[[], object]]] = ContextVar("meshnode_left_alone", default=lambda: False)
"""Gives the task that said so; those that it begins have the same. A weak reference, since a task holds its context."""
_BEGIN_BY_S: Final[ContextVar[list[float]]] = ContextVar("meshnode_begin_by")
"""The loop's time; emptied when the caller has its answer, since tasks that a call begins may outlive it."""
WORK_SHARE: Final = 0.25
WORK_S_MAX: Final = 5.0


def kept_for_work_s(time_s: float) -> float:
    """The end of a caller's time, in which no write is begun any more that had to wait."""
    return min(time_s * WORK_SHARE, WORK_S_MAX)


@contextmanager
def caller_waits(time_s: float) -> Iterator[None]:
    """Say for how long somebody waits for this task, and for those that it begins."""
    begin_by_s = [asyncio.get_running_loop().time() + time_s - kept_for_work_s(time_s)]
    token = _BEGIN_BY_S.set(begin_by_s)
    try:
        yield
    finally:
        begin_by_s.clear()
        _BEGIN_BY_S.reset(token)


def patience_s(most_s: float) -> float:
    """How long work may wait in a line, and still be done while its caller waits."""
    begin_by_s = _BEGIN_BY_S.get(None)
    return min(most_s, begin_by_s[0] - asyncio.get_running_loop().time()) if begin_by_s else most_s


def note_left_alone() -> None:
    """Say of this task that only the end of its process cancels it, which the next start treats like a crash."""
    _LEFT_ALONE.set(weakref.ref(asyncio.current_task()))


def is_left_alone() -> bool:
    """Whether this very task has said so: then nothing that it does needs a task of its own to come to its end."""
    return _LEFT_ALONE.get()() is asyncio.current_task()


def is_cancelled_from_outside() -> bool:
    """Whether a CancelledError is this task's own. One is raised too where only the call or future that it awaits was cancelled."""
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


async def ends_within(task: asyncio.Future[Any], time_s: float) -> bool:
    """Whether `task` has ended, in whatever way, before the time is over. It goes on whatever becomes of who waits.

    At half of what `asyncio.wait` costs: a push waits so three times.
    """
    if task.done():
        return True
    loop = task.get_loop()
    over = loop.create_future()

    def end(_: object = None) -> None:
        if not over.done():
            over.set_result(None)

    timer = loop.call_later(time_s, end)
    task.add_done_callback(end)
    try:
        await over
    finally:
        timer.cancel()
        task.remove_done_callback(end)
    return task.done()
