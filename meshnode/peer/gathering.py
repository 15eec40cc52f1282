"""Says whether a round goes to the other nodes now, or with those that come in the next moments.

    a round comes, and none have met of late      it goes
    other writes have just come, and are checked  it waits for their rounds
    rounds have met                               it begins a wait for company (`base/company.py`), or joins one
    the wait is over, or all writers are back     all of them go
    all writes of the node are in it              the same, when those that it has just answered could be back
    none comes or is checked, the loop rests      the same: the other writers have done their work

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
from meshnode.base.ids import RepositoryId, RoundId

TURNS: Final = 60
"""A third of those that a write takes on a busy node."""
GATHER_MS_MAX: Final = 250
PAUSE_MS: Final = 20
"""Time between two looks whether more are coming. With 8 ms, waits end between two bunches of writers, and a flood costs a tenth more."""
BACK_MS: Final = 5
"""How long a writer that was answered takes to be back, if it writes in a closed loop."""
CHECKS_MS: Final = 2 * PAUSE_MS
"""How long writes that are being checked are waited for; one that takes longer waits for something else."""
BUSY_CHECKS_MS_MAX: Final = 100
"""The same on a busy node, where it is as long as the wait for company, up to this. Writers that are parted stay so, and cost two calls."""
ENOUGH_MIN: Final = 2
ENOUGH_MAX: Final = 16
"""A wait ends with as many rounds as were under way at once since the last one began, within these: for more there may be no
writers. Larger calls would save little, and leave the other nodes idle meanwhile."""
REST_MIN: Final = ENOUGH_MAX // 2
"""Fewer that are being checked then are waited for all the same: they are not worth a call."""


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
        self._settling: asyncio.TimerHandle | None = None
        self._met_s = self._answered_s = -math.inf
        self._crowd = 0
        self._enough = ENOUGH_MIN
        self._writes: Counter[RepositoryId] = Counter()
        """Small writes between `begin_write` and `end_write`."""
        self._coming: dict[RepositoryId, float] = {}
        """When the last of them came, of repositories whose round is not here yet; the newest last."""
        self._checks_ms = CHECKS_MS
        self._are_known = True
        """Whether all that are held are rounds of such writes."""

    def expect_write(self, repository: RepositoryId) -> None:
        """Note a small write that is likely to begin in a moment; one that does not is forgotten."""
        self._coming.pop(repository, None)
        now_s = self._coming[repository] = asyncio.get_running_loop().time()
        while now_s - self._coming[oldest := next(iter(self._coming))] > BUSY_CHECKS_MS_MAX / 1_000:
            del self._coming[oldest]

    def begin_write(self, repository: RepositoryId) -> None:
        """Note a small write that is likely to want votes in a moment, until `end_write`."""
        self._writes[repository] += 1
        self.expect_write(repository)

    def end_write(self, repository: RepositoryId) -> None:
        """Note that such a write has its answer."""
        self._answered_s = asyncio.get_running_loop().time()
        self._writes[repository] -= 1
        if not self._writes[repository]:
            del self._writes[repository]
            self._coming.pop(repository, None)
            self._end_if_complete()

    def enter(self, round_id: RoundId, repository: RepositoryId) -> bool:
        """Note that a round wants a node's vote, until `leave`; whether it is held."""
        self._votes[round_id] += 1
        if self._votes[round_id] == 1:
            self._coming.pop(repository, None)
            self._take(round_id, repository)
        return round_id in self._held

    def leave(self, round_id: RoundId) -> None:
        """Note that a vote has come, or is not wanted any more."""
        self._votes[round_id] -= 1
        if not self._votes[round_id]:
            del self._votes[round_id]

    def _take(self, round_id: RoundId, repository: RepositoryId) -> None:
        loop = asyncio.get_running_loop()
        if len(self._votes) > 1:
            self._met_s = loop.time()
        if self._timer is None:
            wait_ms = self._wait.begin_ms() if loop.time() - self._met_s < MET_MS / 1_000 else 0
            self._checks_ms = min(max(wait_ms, CHECKS_MS), BUSY_CHECKS_MS_MAX)
            is_more_coming = self._is_more_coming()
            if not wait_ms and not is_more_coming:
                return
            self._timer = loop.call_later(max(wait_ms, CHECKS_MS * is_more_coming) / 1_000, self._end)
            self._looking = loop.call_later(PAUSE_MS / 1_000, self._look, 1)
            self._enough = min(max(self._crowd, ENOUGH_MIN), ENOUGH_MAX) if wait_ms else 1
            self._crowd, self._are_known = 0, True
        self._crowd = max(self._crowd, len(self._votes))
        self._held.add(round_id)
        self._are_known &= repository in self._writes
        self._end_if_complete()

    def _is_more_coming(self) -> bool:
        came_s = next(reversed(self._coming.values()), -math.inf)
        return asyncio.get_running_loop().time() - came_s < self._checks_ms / 1_000

    def _end_if_complete(self) -> None:
        """Have the wait end where nobody is missing; not in this turn, in which a round goes on to the next node."""
        held = len(self._held)
        if self._timer is None or (self._is_more_coming() and (held < ENOUGH_MAX or len(self._coming) < REST_MIN)):
            return
        loop = asyncio.get_running_loop()
        if held >= self._enough:
            self._timer.cancel()
            self._timer = loop.call_later(0, self._end)
        elif self._are_known and held >= len(self._writes):
            if self._settling is not None:
                self._settling.cancel()
            self._settling = loop.call_at(self._answered_s + BACK_MS / 1_000, self._end_unless_back)

    def _end_unless_back(self) -> None:
        if self._are_known and len(self._held) >= len(self._writes):
            self._end()

    def _look(self, held_before: int) -> None:
        loop = asyncio.get_running_loop()
        self._looking = loop.call_soon(self._judge, held_before, loop.time())

    def _judge(self, held_before: int, turn_began_s: float) -> None:
        loop = asyncio.get_running_loop()
        if len(self._held) == held_before and loop.time() - turn_began_s <= BUSY_TURN_S and not self._is_more_coming():
            self._end()
        else:
            self._looking = loop.call_later(PAUSE_MS / 1_000, self._look, len(self._held))

    def _end(self) -> None:
        for handle in (self._timer, self._looking, self._settling):
            if handle is not None:
                handle.cancel()
        self._held, self._timer = set(), None
        self._on_end()
