"""Gives only a few git processes their input at once, where the input is work: packs that are indexed.

    write -> a turn -> the pipe;  the turn ends when git has nothing left to do, or after `TURN_MS`

What git does not take is not read from its sender and not sent on to other replicas. So this also bounds what the node's own
loop moves in one go: with sixty packs at once it took seconds to come round, and lost its lease.
A slow sender has no turn while git waits for it.
"""

from __future__ import annotations

import asyncio
from typing import Final

from meshnode.base.turns import Turns
from meshnode.config.processors import PROCESSORS
from meshnode.git.process.running import GitProcess
from meshnode.telemetry.access import notes_here

AT_ONCE: Final = max(2, PROCESSORS)
TURN_MS: Final = 3_000
"""Long, so that most packs are done in one turn: the rest of one whose turn is over is indexed beside those that follow."""
LINE_MS: Final = 30_000
"""In a long line turns are shorter, so that each has one within this time; a proxy gives up a body that stands for a minute."""
FREE_BYTES: Final = 256 << 10
"""The first bytes of an input need no turn: a small pack waits for no large one."""
LOOK_S: Final = 0.01
"""How often it is looked whether a process still needs its turn."""


class InputTurns:
    """Those of one node; callers alternate."""

    def __init__(self) -> None:
        self._turns = Turns(at_once=AT_ONCE, turn_ms=None)

    async def take(self, process: GitProcess, caller: str) -> asyncio.Future[None]:
        """Wait for a turn, which ends by itself; what is done then."""
        end = await self._turns.begin(None, caller)
        loop = asyncio.get_running_loop()
        until_s = loop.time() + min(TURN_MS, LINE_MS * AT_ONCE / self._turns.count(None)) / 1_000
        ended = loop.create_future()

        def look() -> None:
            if (
                loop.time() < until_s
                and process.returncode is None
                and (process.has_unread_input or process.is_at_work)
            ):
                loop.call_later(LOOK_S, look)
            else:
                ended.set_result(None)
                end()

        loop.call_later(LOOK_S, look)
        return ended


class InputInTurns:
    """The input of one process."""

    def __init__(self, turns: InputTurns, process: GitProcess) -> None:
        self._turns = turns
        self._process = process
        self._bytes = 0
        self._turn: asyncio.Future[None] | None = None

    async def write(self, data: bytes) -> None:
        """As `GitProcess.write`, for whoever has made the request that is served now."""
        self._bytes += len(data)
        if self._bytes > FREE_BYTES and (self._turn is None or self._turn.done()):
            self._turn = await self._turns.take(self._process, notes_here().actor)
        await self._process.write(data)
