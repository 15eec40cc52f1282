"""Waits for one task without a say in its fate, at a third of what `asyncio.wait` costs: a push does so three times."""

from __future__ import annotations

import asyncio
from typing import Any


async def ends_within(task: asyncio.Future[Any], time_s: float) -> bool:
    """Whether `task` has ended, in whatever way, before the time is over. It goes on whatever becomes of who waits."""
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
