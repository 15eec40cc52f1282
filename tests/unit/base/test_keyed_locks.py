"""Turns at a key: one at a time and in order, whenever somebody leaves."""

import asyncio
from random import Random

import pytest

from meshnode.base.keyed_locks import Turn


@pytest.mark.parametrize("seed", range(50))
async def test_whoever_leaves_at_whatever_moment_the_others_have_their_turns_alone_and_in_order(seed):
    chance, held = Random(seed), {}
    inside, order = [], []

    async def take(number):
        async with Turn(held, "key"):
            assert not inside
            inside.append(number)
            order.append(number)
            try:
                for _ in range(chance.randrange(3)):
                    await asyncio.sleep(0)
            finally:
                inside.clear()

    tasks = [asyncio.create_task(take(number)) for number in range(20)]
    for _ in range(15):
        await asyncio.sleep(0)
        waiting = [task for task in tasks if not task.done()]
        if waiting and chance.random() < 0.5:
            chance.choice(waiting[:3]).cancel()
    async with asyncio.timeout(10):
        await asyncio.wait(tasks)
    assert all(task.cancelled() or task.exception() is None for task in tasks)
    assert order == sorted(order)
    assert not held


async def test_keys_do_not_wait_for_each_other():
    held = {}
    async with asyncio.timeout(10), Turn(held, 1), Turn(held, 2):
        assert [Turn(held, key).locked() for key in (1, 2, 3)] == [True, True, False]
