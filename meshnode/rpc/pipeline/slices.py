"""Keeps each pass of the event loop short, however many reads compute on it and however many answers are to be signed.

    a read could go on -> is the slice used up, or do others wait? -> no: it does, and its time is counted
                                                                   -> yes: it waits for a later pass

A push takes dozens of passes, a renewal of the lease several. Where hundreds of reads each parse for some milliseconds
in every pass, that is many seconds. Of a write only the signature of its answer waits here. Those who wait have at least half
of the loop's time.

Kinds of reads alternate: one caller's, of one method. Of each kind the oldest goes first: if all advanced side by side, each would
hold a process and its half-made answer, and all would miss their deadlines together. A stream is the newest again after every few messages,
so that a short answer waits for no long one.

To a read, a wait here is as if the loop had been late: what it waited for has happened, and it may still be cancelled first.
"""

from __future__ import annotations

import asyncio
import heapq
import types
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Generator
from itertools import count
from time import perf_counter
from typing import Any, Final, TypeVar

from meshnode.base.reading import READING, Reading

T = TypeVar("T")

SLICE_S: Final = 0.01
"""Time of all of them in one pass; a step that has begun is not cut short."""
LONG_S: Final = 0.5
"""A read that has had so much time of the loop counts as the newest again."""
LONG_MESSAGES: Final = 8
"""So does one that has sent so many. After each one, files of a megabyte would all be begun at once, each with a process of its own."""


class _Line:
    """Kinds alternate; of each the lowest number goes first."""

    def __init__(self) -> None:
        self._kinds: OrderedDict[str, list[tuple[int, int, asyncio.Future[None]]]] = OrderedDict()
        self.length = 0

    def add(self, kind: str, number: int, turn: asyncio.Future[None]) -> None:
        heapq.heappush(self._kinds.setdefault(kind, []), (number, id(turn), turn))
        self.length += 1

    def pop(self) -> asyncio.Future[None]:
        kind, own = self._kinds.popitem(last=False)
        *_, turn = heapq.heappop(own)
        if own:
            self._kinds[kind] = own
        self.length -= 1
        return turn


class Slices:
    """Those of one loop. As many wait at most as `intake.py` lets in."""

    def __init__(self) -> None:
        self._line = _Line()
        self._numbers = count()
        self._slice_s = SLICE_S
        self._spent_s = 0.0
        self._steps = 0
        """How many of those who were called have fitted into this slice."""
        self._calls = 0
        """How many are called in a pass, about as many as fit into the last one; 0: nobody waits."""

    async def run(self, caller: str, method: str, read: Awaitable[T]) -> T:
        """Await `read`, each step in a slice. What is thrown into it, a cancellation too, does not wait; nor does it with a lock."""
        reading = Reading(caller, method)
        token = READING.set(reading)
        try:
            return await self._step_through(read, reading)
        finally:
            reading.is_over = True
            READING.reset(token)

    async def do(self, caller: str, work: Callable[[], T]) -> T:
        """Do one step of computing in a slice."""
        if self._calls or self._spent_s >= self._slice_s:
            await self._wait(caller, next(self._numbers))
        began_s = perf_counter()
        try:
            return work()
        finally:
            self._spent_s += perf_counter() - began_s

    @types.coroutine
    def _step_through(self, read: Awaitable[T], reading: Reading) -> Generator[Any, None, T]:
        steps, number = read.__await__(), next(self._numbers)
        used_s = 0.0
        thrown: BaseException | None = None
        while True:
            if (self._calls or self._spent_s >= self._slice_s) and thrown is None and not reading.locks:
                if used_s >= LONG_S or reading.messages >= LONG_MESSAGES:
                    number, used_s, reading.messages = next(self._numbers), 0.0, 0
                try:
                    yield from self._wait(reading.kind, number).__await__()
                except BaseException as error:  # noqa: BLE001 - it is the read's
                    thrown = error
            began_s = perf_counter()
            try:
                awaited = steps.send(None) if thrown is None else steps.throw(thrown)
            except StopIteration as end:
                return end.value  # type: ignore[no-any-return]
            finally:
                thrown, took_s = None, perf_counter() - began_s
                used_s += took_s
                self._spent_s += took_s
            try:
                yield awaited
            except BaseException as error:  # noqa: BLE001 - it is the read's
                thrown = error

    async def _wait(self, kind: str, number: int) -> None:
        loop = asyncio.get_running_loop()
        if not self._calls:
            self._calls = 1
            loop.call_soon(self._begin_pass, perf_counter())
        while True:
            turn = loop.create_future()
            self._line.add(kind, number, turn)
            await turn
            if self._spent_s < self._slice_s:
                self._steps += 1
                return

    def _begin_pass(self, last_began_s: float) -> None:
        """Call the next ones. They run in the loop's next pass, and this after them."""
        now_s = perf_counter()
        fitting = max(self._steps, 1) if self._spent_s >= self._slice_s else 2 * self._calls
        self._calls = min(fitting, self._line.length)
        self._slice_s = max(SLICE_S, now_s - last_began_s - self._spent_s) if self._calls else SLICE_S
        self._spent_s, self._steps = 0.0, 0
        for _ in range(self._calls):
            if not (turn := self._line.pop()).done():
                turn.set_result(None)
        if self._calls:
            asyncio.get_running_loop().call_soon(self._begin_pass, now_s)
