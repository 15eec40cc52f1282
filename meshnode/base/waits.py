"""Who waits for a task, and who may end it."""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, Final

_LEFT_ALONE: Final[ContextVar[Callable[[], object]]] = ContextVar("meshnode_left_alone", default=lambda: False)
"""Gives the task that said so; those that it begins have the same. A weak reference, since a task holds its context."""


def note_left_alone() -> None:
    """Say of this task that only the end of its process cancels it, which the next start treats like a crash."""
    _LEFT_ALONE.set(weakref.ref(asyncio.current_task()))


def is_left_alone() -> bool:
    """Whether this very task has said so: then nothing that it does needs a task of its own to come to its end."""
    return _LEFT_ALONE.get()() is asyncio.current_task()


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
