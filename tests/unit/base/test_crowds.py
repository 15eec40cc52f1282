"""Waits for company end when everybody is back, and nobody waits for writers that have gone."""

from __future__ import annotations

import asyncio

import pytest

from meshnode.base.company import MET_MS, CompanyWait
from meshnode.base.crowds import PATIENCE, PAUSES, Crowds
from tests.sim.virtual_time import run_virtual

WAIT_MS = 60
PAUSE_MS = WAIT_MS // PAUSES
ENOUGH = 8


class Busy:
    stays_so = False

    async def is_still_busy(self) -> bool:
        return self.stays_so

    async def begin_known_ms(self) -> int:
        return WAIT_MS

    def time_turn(self) -> None:
        pass


class Place:
    def __init__(self) -> None:
        self.wait = Busy()
        self.crowds = Crowds(self.wait, ENOUGH)

    async def round(self, writers: int, *, apart_ms: int = 1, has_other_work: bool = False) -> tuple[int, int]:
        """Have writers come one after the other; how many the wait ended with, and after how many milliseconds."""
        loop, waiting = asyncio.get_running_loop(), []
        answer, is_begun = loop.create_future(), asyncio.Event()

        async def write(number: int) -> None:
            await asyncio.sleep(number * apart_ms / 1_000)
            waiting.append(number)
            is_begun.set()
            await self.crowds.join("here", answer)

        tasks, began_s = [asyncio.create_task(write(number)) for number in range(writers)], loop.time()
        await is_begun.wait()
        await self.crowds.gather("here", waiting, has_other_work=has_other_work)
        found = len(waiting), round(1_000 * (loop.time() - began_s))
        await asyncio.sleep(writers * apart_ms / 1_000)
        answer.set_result(None)
        await asyncio.gather(*tasks)
        return found


def rounds(*writers: int, apart_ms: int = 1, pause_ms: int = 0) -> list[tuple[int, int]]:
    async def run() -> list[tuple[int, int]]:
        place, found = Place(), []
        for count in writers:
            found.append(await place.round(count, apart_ms=apart_ms))
            await asyncio.sleep(pause_ms / 1_000)
        return found

    return run_virtual(run())


def test_a_lone_writer_never_waits() -> None:
    assert rounds(1, 1, 1) == [(1, 0)] * 3


def test_the_wait_ends_with_the_last_of_those_who_were_there_before() -> None:
    assert rounds(5, 5, 5) == [(1, 0), (5, 4), (5, 4)]


def test_no_more_are_waited_for_than_are_enough() -> None:
    assert rounds(20, 20)[1] == (ENOUGH, ENOUGH - 1)


def test_slow_writers_are_not_waited_for_beyond_the_limit() -> None:
    assert rounds(8, 8, apart_ms=13)[1] == (5, WAIT_MS)


def test_the_wait_ends_when_nobody_has_come_for_a_part_of_it() -> None:
    assert rounds(5, 3)[1] == (3, 2 * PAUSE_MS)
    assert rounds(5, 5, apart_ms=PAUSE_MS + 1)[1] == (1, PAUSE_MS)


@pytest.mark.parametrize(("writers", "apart_ms", "ending"), [(3, 1, (3, 8)), (8, 3, (8, 21)), (8, 5, (1, 4))])
def test_shorter_parts_end_a_wait_sooner_only_where_nobody_comes(writers: int, apart_ms: int, ending: tuple) -> None:
    async def run() -> tuple[int, int]:
        place = Place()
        place.crowds = Crowds(place.wait, ENOUGH, pause_ms_max=4)
        await place.round(8)
        return await place.round(writers, apart_ms=apart_ms)

    assert run_virtual(run()) == ending


@pytest.mark.parametrize(
    ("before", "has_other_work", "ending"),
    [
        ([2] * 5, True, (2, 40)),
        ([2] * 5, False, (1, 4)),
        ([2] * 4, True, (1, 4)),
        ([2] * 6 + [1], True, (2, 40)),
        ([1] * 20 + [2] * 5, True, (2, 40)),
        ([1, 2] * 20, True, (1, 4)),
        ([2] * 20 + [1] * 4 + [2], True, (1, 4)),
    ],
    ids=["regulars", "nothing else to do", "too few meetings", "one miss", "long alone", "by chance", "no longer"],
)
def test_regulars_are_waited_for_longer_beside_other_work(before: list, has_other_work: bool, ending: tuple) -> None:
    async def run() -> tuple[int, int]:
        place = Place()
        place.crowds = Crowds(place.wait, ENOUGH, pause_ms_max=4)
        for writers in before:
            await place.round(writers)
        return await place.round(2, apart_ms=40, has_other_work=has_other_work)

    assert run_virtual(run()) == ending


@pytest.mark.parametrize(("stays_busy", "wait_ms"), [(False, PATIENCE * PAUSE_MS), (True, PATIENCE * WAIT_MS)])
def test_a_regular_that_has_gone_costs_two_longer_waits(stays_busy: bool, wait_ms: int) -> None:
    async def run() -> list[tuple[int, int]]:
        place = Place()
        place.wait.stays_so = stays_busy
        return [await place.round(writers, has_other_work=True) for writers in [2] * 9 + [1] * 3]

    assert run_virtual(run())[-3:] == [(1, wait_ms), (1, wait_ms), (1, 0)]


def test_a_node_that_stays_busy_waits_to_the_end() -> None:
    async def run() -> tuple[int, int]:
        place = Place()
        place.wait.stays_so = True
        await place.round(5)
        return await place.round(5, apart_ms=40)

    assert run_virtual(run()) == (2, WAIT_MS)


def test_writers_that_meet_after_a_pause_wait_for_those_who_were_with_them_before() -> None:
    async def run() -> int:
        place = Place()
        await place.round(5)
        await asyncio.sleep(10 * MET_MS / 1_000)
        early = asyncio.create_task(place.crowds.join("here", asyncio.sleep(1)))
        found, _ = await place.round(4)
        await early
        return found

    assert run_virtual(run()) == 4


def test_writers_that_have_gone_cost_two_short_waits_and_none_after_a_pause() -> None:
    assert rounds(5, 1, 1, 1) == [(1, 0), (1, PAUSE_MS), (1, PAUSE_MS), (1, 0)]
    assert rounds(5, 1, pause_ms=MET_MS + 1) == [(1, 0), (1, 0)]


def test_a_place_company_while_somebody_is_there_and_just_after_several_were() -> None:
    async def run() -> list[int]:
        place = Place()
        found = [place.crowds.company("here")]
        inside = asyncio.create_task(place.crowds.join("here", asyncio.sleep(1)))
        await asyncio.sleep(0)
        found.append(place.crowds.company("here"))
        for change in (inside, place.round(3), asyncio.sleep(2 * MET_MS / 1_000)):
            await change
            found.append(place.crowds.company("here"))
        return found

    assert run_virtual(run()) == [0, 1, 0, 2, 0]


def test_the_first_writers_of_a_burst_wait_as_long_as_their_own_turn_says() -> None:
    """No turn of late was known, so they waited for nobody, and stayed one write ahead of those at other nodes."""

    async def run() -> int:
        wait = CompanyWait(turns=10, time_ms_max=WAIT_MS)
        asyncio.get_running_loop().call_soon(asyncio.get_running_loop().spend, 0.004)
        return await wait.begin_known_ms()

    assert 39 <= run_virtual(run()) <= 40


def test_writers_that_are_behind_others_do_not_wait_for_those() -> None:
    """Ten waited for an eleventh, whose leader waited for them."""

    async def run(*, is_behind_others: bool) -> int:
        loop, place = asyncio.get_running_loop(), Place()
        await place.round(4)
        answer = loop.create_future()
        tasks = [asyncio.create_task(place.crowds.join("here", answer)) for _ in range(4)]
        await asyncio.sleep(0)
        began_s = loop.time()
        await place.crowds.gather("here", [2, 3, 4], is_behind_others=is_behind_others)
        answer.set_result(None)
        await asyncio.gather(*tasks)
        return round(1_000 * (loop.time() - began_s))

    assert [run_virtual(run(is_behind_others=one)) for one in (False, True)] == [PAUSE_MS, 0]
