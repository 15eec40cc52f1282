"""Who may write when, in virtual time."""

from __future__ import annotations

import asyncio
from collections import Counter
from random import Random

import pytest

from meshnode.base.errors import Overloaded
from meshnode.base.waits import caller_waits, patience_s
from meshnode.config import LimitSettings
from meshnode.engine.write import write_turns
from meshnode.engine.write.write_turns import FLOOD, TURN_MS, WEIGHED_MS, WriteTurns
from tests.sim.virtual_time import run_virtual


@pytest.fixture(autouse=True)
def _two_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(write_turns, "TURNS_MAX", 2)


def begins(*writes: tuple[str, str, int, int], wait_ms: int = 30_000) -> list[int | None]:
    """When each write (repository, actor, when it comes, how long it takes) begins; None: it was refused."""

    async def story() -> list[int | None]:
        turns, now_s = WriteTurns(LimitSettings(queue_wait_ms=wait_ms)), asyncio.get_running_loop().time
        start_s = now_s()

        async def write(key: str, actor: str, comes_ms: int, takes_ms: int) -> int | None:
            await asyncio.sleep(comes_ms / 1_000)
            try:
                async with turns.take(key, actor), turns.ensure(key, actor):
                    begun_ms = round((now_s() - start_s) * 1_000)
                    await asyncio.sleep(takes_ms / 1_000)
                    return begun_ms
            except Overloaded as error:
                assert "too many repositories" in error.message  # noqa: PT017 - some are refused, others not
                return None

        begun = await asyncio.gather(*(write(*one) for one in writes))
        assert turns.is_unused
        return begun

    return run_virtual(story())


def test_repositories_wait_in_order_and_the_writes_of_one_go_together() -> None:
    assert begins(*((key, "job", 0, 10) for key in "abacdecc")) == [0, 0, 0, 10, 10, 20, 10, 10]


def test_a_person_waits_for_one_write_of_a_flood_and_not_for_all() -> None:
    begun = begins(*((f"{number}", "job", 0, 10) for number in range(100)), ("own", "person", 5, 10))
    assert (begun[-1], max(begun)) == (10, 500)


def test_a_person_stands_in_line_by_herself_for_a_repository_that_a_flood_waits_for_too() -> None:
    begun = begins(*((f"{number}", "job", 0, 10) for number in range(100)), ("99", "person", 5, 10))
    assert begun[-1] == 10


def test_a_line_that_is_full_has_room_for_somebody_else(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(write_turns, "WAITING_MAX", 4)
    begun = begins(*((f"{number}", "job", 0, 10) for number in range(7)), ("own", "person", 5, 10))
    assert begun[-2:] == [None, 10]


def test_repositories_that_are_never_at_rest_keep_no_turn() -> None:
    floods = [(key, "job", comes_ms, 25) for key in "ab" for comes_ms in range(0, 1_000, 10)]
    assert begins(("c", "job", 5, 10), *floods)[0] == 45


def test_writes_that_take_long_let_the_next_ones_begin() -> None:
    assert begins(*((key, "job", 0, 60_000) for key in "abc")) == [0, 0, TURN_MS]


def crowds(repositories: int, writes: int, takes_ms: int = 10) -> list[tuple[str, str, int, int]]:
    return [(f"{number}", "job", 0, takes_ms) for number in range(repositories) for _ in range(writes)]


def test_a_flood_of_crowded_repositories_has_few_at_work_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(write_turns, "TURNS_MAX", 48)
    at_once = Counter(begins(*crowds(200, 10)))
    assert {at_once[ms] for ms in range(30, 200, 10)} == {60}


def test_so_it_has_where_the_writes_of_a_turn_come_one_by_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(write_turns, "TURNS_MAX", 48)
    firsts = [(f"{number}", "job", 0, 100) for number in range(1_000)]
    others = [(f"{number}", "job", 50, 10) for number in range(48) for _ in range(9)]
    assert Counter(begins(*firsts, *others))[100] <= 7


@pytest.mark.parametrize(("repositories", "writes"), [(32, FLOOD // 32), (5, 2 * FLOOD)])
def test_crowds_that_are_no_flood_or_are_few_wait_for_nothing(repositories: int, writes: int, monkeypatch) -> None:
    monkeypatch.setattr(write_turns, "TURNS_MAX", 48)
    assert set(begins(*crowds(repositories, writes))) == {0}


def test_crowds_that_hang_keep_a_person_waiting_for_two_seconds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(write_turns, "TURNS_MAX", 48)
    assert begins(*crowds(6, FLOOD, 60_000), ("own", "person", 5, 10))[-1] == WEIGHED_MS


def test_a_line_that_is_too_slow_or_too_long_refuses(monkeypatch: pytest.MonkeyPatch) -> None:
    writes = [(key, "job", 0, 100) for key in "abcdee"]
    assert begins(*writes, wait_ms=150) == [0, 0, 100, 100, None, None]
    monkeypatch.setattr(write_turns, "WAITING_MAX", 1)
    assert begins(*writes) == [0, 0, 100, None, None, None]


def test_a_turn_that_comes_just_after_its_repository_found_another_is_given_back() -> None:
    async def story() -> None:
        turns = WriteTurns(LimitSettings())

        async def write(key: str) -> None:
            async with turns.take(key, "job"):
                await asyncio.sleep(0.01)

        async with turns.take("a", "job"), turns.take("b", "job"):
            waiting = asyncio.create_task(write("c"))
            await asyncio.sleep(0)
        await write("c")
        await waiting
        async with asyncio.timeout(0.001), turns.take("a", "job"), turns.take("b", "job"):
            pass

    run_virtual(story())


@pytest.mark.parametrize("seed", range(20))
def test_whoever_leaves_whenever_no_turn_is_lost_and_none_is_gained(seed: int, monkeypatch) -> None:
    monkeypatch.setattr(write_turns, "FLOOD", seed * 2)

    async def story() -> None:
        chance, turns, at_work = Random(seed), WriteTurns(LimitSettings(queue_wait_ms=9)), Counter()

        async def write(key: int) -> None:
            await asyncio.sleep(chance.randrange(30) / 1_000)
            async with turns.take(key, chance.choice("xyz")):
                at_work[key] += 1
                try:
                    assert len(+at_work) <= 2
                    await asyncio.sleep(chance.randrange(4) / 1_000)
                finally:
                    at_work[key] -= 1

        tasks = [asyncio.create_task(write(chance.randrange(8))) for _ in range(100)]
        for task in tasks[::2]:
            asyncio.get_running_loop().call_later(chance.randrange(40) / 1_000, task.cancel)
        ends = await asyncio.gather(*tasks, return_exceptions=True)
        assert {type(end) for end in ends} <= {type(None), Overloaded, asyncio.CancelledError}
        assert turns.is_unused
        async with asyncio.timeout(0.001), turns.take("a", ""), turns.take("b", ""):
            pass

    run_virtual(story())


@pytest.mark.parametrize(("waits_s", "refused_s"), [(0.0, 0.0), (4.0, 3.0), (30.0, 25.0), (3_600.0, 30.0)])
def test_a_caller_is_refused_while_there_is_time_to_tell_it(waits_s: float, refused_s: float, monkeypatch) -> None:
    monkeypatch.setattr(write_turns, "TURN_MS", 3_600_000)

    async def story() -> float:
        turns, now_s = WriteTurns(LimitSettings()), asyncio.get_running_loop().time
        start_s = now_s()
        with caller_waits(waits_s):
            async with turns.take("a", "job"), turns.take("b", "job"):
                with pytest.raises(Overloaded):
                    await asyncio.create_task(turns.take("c", "job").__aenter__())
        return now_s() - start_s

    assert run_virtual(story()) == pytest.approx(refused_s, abs=0.01)


async def test_work_that_outlives_the_call_that_began_it_has_its_own_time() -> None:
    async def later() -> float:
        return patience_s(30.0)

    with caller_waits(1.0):
        task = asyncio.create_task(later())
    assert await task == 30.0
