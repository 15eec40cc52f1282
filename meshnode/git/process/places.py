"""How many git processes there are at once, and how many callers wait for one.

    a question -> its lane: one caller's, of one command; held until git first waits for its reader -> a place

Hundreds of processes that all want the processor would all miss their deadlines, and leave the node no time to keep its lease.
Those whose readers are slow want none. In one lane for all, a short question would wait for the archives of somebody else.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final

from meshnode.base.errors import DeadlineExceeded, Overloaded
from meshnode.base.turns import Turns
from meshnode.config.processors import PROCESSORS
from meshnode.git.process.running import GitProcess
from meshnode.telemetry.access import notes_here

RUNS_MAX: Final = max(32, 2 * PROCESSORS)
RETRY_AFTER_MS: Final = 1_000
LOOK_S: Final = 0.1
"""How often it is looked whether a process is still at work."""


class Places:
    """Processes at once and callers waiting, both bounded."""

    def __init__(self, places_max: int, queue_max: int, *, lane_max: int | None = None) -> None:
        """`lane_max`: how many are at work in one lane; None: there are no lanes."""
        self._free = asyncio.Semaphore(places_max)
        self._waiting = 0
        self._queue_max = queue_max
        self._lanes = None if lane_max is None else Turns(at_once=lane_max, turn_ms=None)

    async def take(self, name: str, ends_s: float) -> Place:
        """Have a place for the command `name` before the loop's clock says `ends_s`. Raises Overloaded, DeadlineExceeded."""
        end_turn = None if self._lanes is None else await self._take_turn(self._lanes, name, ends_s)
        try:
            if self._free.locked():
                async with self._in_line(name, ends_s):
                    await self._free.acquire()
            else:
                await self._free.acquire()
        except BaseException:
            if end_turn is not None:
                end_turn()
            raise
        return Place(self._free.release, end_turn)

    async def _take_turn(self, lanes: Turns, name: str, ends_s: float) -> Callable[[], None]:
        lane = notes_here().actor, name
        if lanes.is_free(lane):
            return await lanes.begin(lane)
        async with self._in_line(name, ends_s):
            return await lanes.begin(lane)

    @asynccontextmanager
    async def _in_line(self, name: str, ends_s: float) -> AsyncIterator[None]:
        if self._waiting >= self._queue_max:
            raise Overloaded(
                "too many git commands wait", command=name, queue_max=self._queue_max, retry_after_ms=RETRY_AFTER_MS
            )
        self._waiting += 1
        try:
            async with asyncio.timeout_at(ends_s):
                yield
        except TimeoutError as error:
            raise DeadlineExceeded("no place for git came free in time", command=name) from error
        finally:
            self._waiting -= 1


class Place:
    """That of one process."""

    def __init__(self, release: Callable[[], None], end_turn: Callable[[], None] | None) -> None:
        self._release = release
        self._end_turn = end_turn
        self._timer: asyncio.TimerHandle | None = None

    def give_to(self, process: GitProcess) -> None:
        """Say which process has it."""
        if self._end_turn is not None:
            self._timer = asyncio.get_running_loop().call_later(LOOK_S, self._look, process)

    def leave(self) -> None:
        """Give it back, once."""
        self._leave_lane()
        self._release()

    def _look(self, process: GitProcess) -> None:
        if process.is_at_work:
            self.give_to(process)
        else:
            self._leave_lane()

    def _leave_lane(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._end_turn is not None:
            self._end_turn()
        self._end_turn = self._timer = None
