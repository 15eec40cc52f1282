"""Reads that compute leave each pass of the loop short, and are told of nothing but a late loop."""

from __future__ import annotations

import asyncio
import threading
from collections import Counter
from collections.abc import AsyncIterator
from functools import partial

import pytest

from meshnode.base.background import READER_THREADS, compute
from meshnode.base.keyed_locks import KeyedLocks
from meshnode.base.reading import read_that_may_wait
from meshnode.rpc.pipeline import slices
from meshnode.rpc.pipeline.call_messages import CallMessages
from meshnode.rpc.pipeline.slices import LONG_MESSAGES, LONG_S, SLICE_S, Slices
from tests.unit.rpc.pipeline.test_admission import READ

STEP_S = SLICE_S / 3.5
"""The fourth step of a pass uses up its slice."""


class Loop:
    """Counts passes; its clock is moved by work alone."""

    def __init__(self) -> None:
        self.slices = Slices()
        self.now_s = 0.0
        self.passes = 0
        self.others_s = 0.0
        """What writes take in each pass."""
        self.steps: list[tuple[str, int]] = []
        self.ended: list[str] = []

    async def turn(self) -> None:
        while True:
            self.passes += 1
            self.now_s += self.others_s
            await asyncio.sleep(0)

    async def work(self, name: str, steps: int) -> str:
        for _ in range(steps):
            self.now_s += STEP_S
            self.steps.append((name, self.passes))
            await asyncio.sleep(0)
        self.ended.append(name)
        return name

    def read(self, name: str, steps: int = 3, caller: str = "job", method: str = "List") -> asyncio.Task[str]:
        return asyncio.create_task(self.slices.run(caller, method, self.work(name, steps)))

    def flood(self, count: int = 100) -> asyncio.Future[list[str]]:
        return asyncio.gather(*(self.read(str(number)) for number in range(count)))

    def steps_by_pass(self) -> list[int]:
        return list(Counter(at for _, at in self.steps).values())


@pytest.fixture
async def loop(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Loop]:
    loop = Loop()
    monkeypatch.setattr(slices, "perf_counter", lambda: loop.now_s)
    turning = asyncio.create_task(loop.turn())
    yield loop
    turning.cancel()
    await asyncio.wait([turning])


async def test_a_flood_has_a_slice_of_each_pass_fills_it_and_ends_in_the_order_it_came(loop: Loop) -> None:
    assert await loop.flood() == [str(number) for number in range(100)]
    assert max(loop.steps_by_pass()) == 4
    assert loop.passes < 150
    assert loop.ended.index("0") < 5
    first_end = max(at for name, at in loop.steps if name == "0")
    assert len({name for name, at in loop.steps if at <= first_end}) < 20


async def test_single_steps_that_all_are_due_at_once_are_spread_over_passes_in_their_order(loop: Loop) -> None:
    def sign(name: str) -> str:
        loop.now_s += STEP_S
        loop.steps.append((name, loop.passes))
        return name

    names = [str(number) for number in range(100)]
    assert await asyncio.gather(*(loop.slices.do("job", partial(sign, name)) for name in names)) == names
    assert [name for name, _ in loop.steps] == names
    assert max(loop.steps_by_pass()) == 4


async def test_after_a_flood_a_read_waits_for_nothing(loop: Loop) -> None:
    await loop.flood()
    await loop.work("quiet", 3)
    began = loop.passes
    await loop.slices.run("job", "List", loop.work("alone", 2))
    assert loop.passes - began == 2


async def test_beside_writes_reads_have_as_much_time_as_they(loop: Loop) -> None:
    loop.others_s = 19.5 * STEP_S
    await loop.flood(300)
    assert max(loop.steps_by_pass()) == 20
    assert loop.passes < 100


@pytest.mark.parametrize(("caller", "method"), [("ada", "List"), ("job", "Get")])
async def test_another_kind_of_read_does_not_wait_for_the_flood(loop: Loop, caller: str, method: str) -> None:
    await asyncio.gather(loop.flood(), loop.read("other", caller=caller, method=method))
    assert loop.ended.index("other") < 15


async def test_very_long_reads_let_later_ones_pass(loop: Loop) -> None:
    steps = round(3 * LONG_S / STEP_S)
    await asyncio.gather(*(loop.read("long", steps) for _ in range(20)), loop.read("late"))
    assert loop.ended[0] == "late"


async def test_a_short_answer_waits_for_only_a_few_messages_of_each_stream_before_it(loop: Loop) -> None:
    class Context:
        async def write(self, _: bytes) -> None:
            await loop.work("stream", 1)

    async def chunks() -> AsyncIterator[bytes]:
        for _ in range(10 * LONG_MESSAGES):
            yield b"chunk"

    streams = [CallMessages(READ, Context()).answer_but_last(chunks()) for _ in range(30)]
    await asyncio.gather(*(loop.slices.run("job", "List", one) for one in (*streams, loop.work("short", 3))))
    assert 30 * LONG_MESSAGES / 2 < loop.ended.index("short") < 30 * LONG_MESSAGES * 2


async def test_a_read_that_waits_for_a_lock_or_holds_it_is_not_held_up(loop: Loop) -> None:
    locks = KeyedLocks()
    asked = asyncio.Event()

    async def locking() -> None:
        asked.set()
        async with locks.hold("replica"):
            await loop.work("locked", 3)
        await loop.work("unlocked", 1)

    go = asyncio.Event()

    async def older(number: int) -> None:
        await go.wait()
        await loop.work(str(number), 3)

    async with locks.hold("replica"):
        reads = [loop.slices.run("job", "List", work) for work in (*map(older, range(100)), locking())]
        flood = asyncio.gather(*reads)
        await asked.wait()
        go.set()
    await flood
    assert loop.ended.index("locked") < 10
    assert loop.ended.index("unlocked") > 50


async def test_a_read_that_gives_up_its_wait_for_a_lock_may_be_held_up_again(loop: Loop) -> None:
    locks = KeyedLocks()

    async def impatient() -> bool:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0), locks.hold("replica"):
                pass
        return read_that_may_wait() is not None

    async with locks.hold("replica"):
        assert await loop.slices.run("job", "List", impatient())


@pytest.mark.parametrize("steps", [1, 100], ids=["waiting for git", "in the line"])
async def test_a_read_that_is_cancelled_cleans_up_at_once(loop: Loop, steps: int) -> None:
    cleaned = asyncio.Event()

    async def careful() -> None:
        try:
            await loop.work("careful", steps)
            await asyncio.Event().wait()
        finally:
            cleaned.set()

    flood = [loop.read(str(number), 50) for number in range(20)]
    reading = asyncio.create_task(loop.slices.run("ada", "List", careful()))
    while not any(name == "careful" for name, _ in loop.steps):  # noqa: ASYNC110 - passes are what is waited for
        await asyncio.sleep(0)
    for _ in range(9):
        await asyncio.sleep(0)
    for task in (reading, flood[-1]):  # the second has not begun
        task.cancel()
    await asyncio.sleep(0)
    assert cleaned.is_set()
    assert await asyncio.gather(*flood[:-1]) == [str(number) for number in range(19)]
    assert reading.cancelled()
    assert flood[-1].cancelled()


async def test_what_a_read_awaits_fails_into_it_and_its_own_failure_comes_out(loop: Loop) -> None:
    async def failing() -> None:
        with pytest.raises(ValueError, match="invalid literal"):
            await compute(int, "x")
        await loop.work("goes on", 2)
        raise KeyError

    flood = loop.flood()
    with pytest.raises(KeyError):
        await loop.slices.run("ada", "List", failing())
    await flood


async def test_no_write_computes_behind_reads_nor_does_a_task_that_a_read_has_left(loop: Loop) -> None:
    may_end, is_left = threading.Event(), asyncio.Event()
    threads = set()

    def long_work() -> None:
        threads.add(threading.get_ident())
        assert may_end.wait(30)

    async def left_behind() -> int:
        await is_left.wait()
        return await compute(int, "2")

    async def leaving() -> asyncio.Task[int]:
        return asyncio.create_task(left_behind())

    reads = asyncio.gather(*(loop.slices.run("job", "List", compute(long_work)) for _ in range(50)))
    try:
        left = await loop.slices.run("job", "Get", leaving())
        await asyncio.sleep(0)
        is_left.set()
        async with asyncio.timeout(20):
            assert (await compute(int, "1"), await left) == (1, 2)
    finally:
        may_end.set()
        await reads
    assert len(threads) <= READER_THREADS
