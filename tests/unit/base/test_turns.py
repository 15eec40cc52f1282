"""A few at once, the others in order; nobody who leaves, or takes long, keeps a turn."""

from __future__ import annotations

import asyncio

from meshnode.base.turns import Turns
from tests.sim.virtual_time import run_virtual


async def begun_ms(turns: Turns, key: str, work_ms: int) -> int:
    async with turns.take(key):
        now_ms = round(asyncio.get_running_loop().time() * 1_000)
        await asyncio.sleep(work_ms / 1_000)
        return now_ms


def test_a_few_go_at_once_and_what_takes_long_lets_the_next_begin() -> None:
    async def story() -> list[int]:
        turns = Turns(at_once=2, turn_ms=100)
        works = [("a", 10), ("a", 900), ("a", 900), ("a", 10), ("a", 10), ("b", 10)]
        begun = await asyncio.gather(*(begun_ms(turns, *work) for work in works))
        assert not turns._taken
        assert not turns._waiting
        return [one - begun[0] for one in begun]

    assert run_virtual(story()) == [0, 0, 10, 100, 110, 0]


def test_parties_have_turns_alternately_and_nothing_is_kept_of_who_left() -> None:
    async def story() -> str:
        turns, order = Turns(at_once=1, turn_ms=100), []

        async def take(party: str) -> None:
            end = await turns.begin("a", party)
            order.append(party)
            end()

        async with turns.take("a"):
            tasks = [asyncio.create_task(take(party)) for party in "xxxwyyz"]
            await asyncio.sleep(0)
            tasks[3].cancel()
            await asyncio.sleep(0)
            assert (turns.count("a"), turns.count("b"), turns.count_all()) == (7, 0, 7)
        await asyncio.wait(tasks)
        return "".join(order)

    assert run_virtual(story()) == "xyzxyx"


def test_who_leaves_before_the_turn_or_just_as_it_comes_hands_it_on() -> None:
    async def story() -> None:
        turns = Turns(at_once=1, turn_ms=100)
        async with turns.take("a"):
            early, late, last = (asyncio.create_task(begun_ms(turns, "a", 10)) for _ in range(3))
            await asyncio.sleep(0)
            early.cancel()
        late.cancel()
        async with asyncio.timeout(0.05):
            await last
        assert not turns._taken

    run_virtual(story())
