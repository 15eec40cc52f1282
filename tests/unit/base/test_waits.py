"""Waiting for a task has no say in its fate, and only a task itself is left alone."""

from __future__ import annotations

import asyncio

from meshnode.base.waits import ends_within, is_left_alone, note_left_alone
from tests.sim.virtual_time import run_virtual


def test_a_wait_ends_with_its_task_or_its_time() -> None:
    async def run() -> list[tuple[bool, float]]:
        loop, task = asyncio.get_running_loop(), asyncio.create_task(asyncio.sleep(3))
        began_s = loop.time()
        return [(await ends_within(task, 2), round(loop.time() - began_s)) for _ in range(3)]

    assert run_virtual(run()) == [(False, 2), (True, 3), (True, 3)]


def test_neither_takes_the_other_with_it() -> None:
    async def run() -> None:
        task = asyncio.create_task(asyncio.sleep(3))
        leaving, staying = (asyncio.create_task(ends_within(task, 9)) for _ in range(2))
        await asyncio.sleep(1)
        leaving.cancel()
        await asyncio.sleep(1)
        assert (leaving.cancelled(), task.done(), staying.done()) == (True, False, False)
        task.cancel()
        assert await staying

    run_virtual(run())


async def test_what_a_task_that_is_left_alone_begins_may_be_cancelled() -> None:
    async def ask() -> bool:
        return is_left_alone()

    async def left_alone() -> tuple[bool, bool, asyncio.Task[bool]]:
        note_left_alone()
        return await ask(), await asyncio.create_task(ask()), asyncio.create_task(ask())

    own, begun, outliving = await asyncio.create_task(left_alone())
    assert (own, begun, await outliving, await ask()) == (True, False, False, False)
