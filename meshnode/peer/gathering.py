"""Says whether a round goes to the other nodes now, or with those that come in the next moments.

    a round comes, and none have met of late    it goes
    rounds have met                             it begins a wait for company (`base/company.py`), or joins one
    the wait is over, or all writers are back   all of them go
    none has come for a moment, the loop rests  the same: the other writers have done their work

A signed call costs as much as two small rounds do. Where work queues for the processor, a round that waits for others loses less than
all of them gain. What is said of a round holds for all nodes: else its last vote would come a wait after its quorum.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import Callable
from typing import Final

from meshnode.base.company import BUSY_TURN_S, MET_MS, CompanyWait
from meshnode.base.ids import RoundId

TURNS: Final = 60
"""A third of those that a write takes on a busy node."""
GATHER_MS_MAX: Final = 250
PAUSE_MS: Final = 20
"""Time between two looks whether more are coming. With 8 ms, waits end between two bunches of writers, and a flood costs a tenth more."""
ENOUGH_MIN: Final = 2
ENOUGH_MAX: Final = 16
"""A wait ends with as many rounds as were under way at once since the last one began, within these: for more there may be no
writers. Larger calls would save little, and leave the other nodes idle meanwhile."""


class Gathering:
    """The rounds of one node that want votes."""

    def __init__(self, on_end: Callable[[], None]) -> None:
        """`on_end` is called when those that were held may go."""
        self._on_end = on_end
        self._wait = CompanyWait(turns=TURNS, time_ms_max=GATHER_MS_MAX)
        self._votes: Counter[RoundId] = Counter()
        """How many votes each round waits for."""
        self._held: set[RoundId] = set()
        self._timer: asyncio.TimerHandle | None = None
        """Ends the wait that is running."""
        self._looking: asyncio.Handle | None = None
        self._met_s = -math.inf
        self._crowd = 0
        self._enough = ENOUGH_MIN

    def enter(self, round_id: RoundId) -> bool:
        """Note that a round wants a node's vote, until `leave`; whether it is held."""
        self._votes[round_id] += 1
        if self._votes[round_id] == 1:
            self._take(round_id)
        return round_id in self._held

    def leave(self, round_id: RoundId) -> None:
        """Note that a vote has come, or is not wanted any more."""
        self._votes[round_id] -= 1
        if not self._votes[round_id]:
            del self._votes[round_id]

    def _take(self, round_id: RoundId) -> None:
        loop = asyncio.get_running_loop()
        if len(self._votes) > 1:
            self._met_s = loop.time()
        if self._timer is None:
            wait_ms = self._wait.begin_ms() if loop.time() - self._met_s < MET_MS / 1_000 else 0
            if not wait_ms:
                return
            self._timer = loop.call_later(wait_ms / 1_000, self._end)
            self._looking = loop.call_later(PAUSE_MS / 1_000, self._look, 1)
            self._enough, self._crowd = min(max(self._crowd, ENOUGH_MIN), ENOUGH_MAX), 0
        self._crowd = max(self._crowd, len(self._votes))
        self._held.add(round_id)
        if len(self._held) == self._enough:
            self._timer.cancel()
            self._timer = loop.call_later(0, self._end)

    def _look(self, held_before: int) -> None:
        loop = asyncio.get_running_loop()
        self._looking = loop.call_soon(self._judge, held_before, loop.time())

    def _judge(self, held_before: int, turn_began_s: float) -> None:
        loop = asyncio.get_running_loop()
        if len(self._held) == held_before and loop.time() - turn_began_s <= BUSY_TURN_S:
            self._end()
        else:
            self._looking = loop.call_later(PAUSE_MS / 1_000, self._look, len(self._held))

    def _end(self) -> None:
        for handle in (self._timer, self._looking):
            if handle is not None:
                handle.cancel()
        self._held, self._timer = set(), None
        self._on_end()
