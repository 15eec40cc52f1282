"""Bounds how long anybody waits until a replica has applied what is published.

    read, write --> is one at it? wait for that, else begin --+--> applied in time: go on
                                                              +--> not in time: ReplicaBehind, others have it;
                                                                   the work goes on, the repairer is told

Rule: a caller leaves, the work stays. A round that was begun is brought to its end, and there is one at a time for each
replica, so a lock or a disk that is in the way holds up one task and not one for each reader. Who comes while somebody has
waited in vain is sent on at once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import field
from typing import Any, Final, TypeVar

from meshnode.base.company import CompanyWait
from meshnode.base.errors import (
    CatalogUnavailable,
    Corrupt,
    DeadlineExceeded,
    Fact,
    InvariantViolated,
    MeshError,
    ReplicaBehind,
    reason_of,
)
from meshnode.base.ids import NodeId
from meshnode.base.quick_dataclass import dataclass
from meshnode.base.waits import ends_within, note_left_alone
from meshnode.core.record import Record
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.ground.supervisor import Supervisor
from meshnode.ports import ReplicaState, Trouble

T = TypeVar("T")

WAIT_MIN_MS: Final = 500
WAIT_MAX_MS: Final = 5_000
"""Bounds of how long a read or write waits here before it is sent to another replica. In between it is what applying took
lately, some times over: where a machine is busy, and the others with it, a replica that is only slow must not be taken for one
that cannot."""
WAIT_FACTOR: Final = 4
WAIT_TURNS: Final = 400
"""Turns of the event loop that the wait lasts at least, within its bounds. Far more than applying takes: a single one is timed."""
_FADING: Final = 0.9
"""What a slow time counts for after the next one."""

Settle = Callable[[ReplicaKey, Record], Coroutine[Any, Any, ReplicaState | None]]


@dataclass(kw_only=True)
class Settling:
    """One replica's journal is held against its record once at a time, whoever waits for that."""

    own: NodeId
    supervisor: Supervisor
    activity: NodeActivity
    load: Callable[[ReplicaKey], Awaitable[ReplicaState | None]]
    settle: Settle
    on_blocked: Callable[[ReplicaKey, str], None]
    _running: dict[ReplicaKey, asyncio.Task[ReplicaState | None]] = field(default_factory=dict, init=False)
    _applying: dict[ReplicaKey, asyncio.Future[None]] = field(default_factory=dict, init=False)
    """Ends with what `beside` is doing."""
    _late: set[ReplicaKey] = field(default_factory=set, init=False)
    """Replicas whose running task somebody has waited for in vain."""
    _usual_ms: float = field(default=0.0, init=False)
    """How long applying took lately."""
    _turns: CompanyWait = field(
        default_factory=lambda: CompanyWait(turns=WAIT_TURNS, time_ms_max=WAIT_MAX_MS), init=False
    )

    async def within(self, key: ReplicaKey, record: Record, time_ms: int) -> ReplicaState | None:
        """The replica's state, with what `record` decides applied. Rounds of very many edits may take longer than `time_ms`.

        Raises:
            DeadlineExceeded: not done in time; it goes on.
            MeshError: it cannot be done now.
        """
        state = await self.load(key)
        if is_settled(state, record):
            return state
        time_ms += 0 if state is None else sum(waiting.extra_ms for waiting in state.prepared)
        now_s = asyncio.get_running_loop().time
        due_s = now_s() + time_ms / 1_000
        if key in self._applying and await ends_within(self._applying[key], time_ms / 1_000):
            state = await self.load(key)
            if is_settled(state, record):
                return state
        while True:
            task = self._running.get(key)
            is_for_this = task is None or task.done()
            if task is None or task.done():
                task = self._running[key] = self.supervisor.spawn("replica-settle", self._settle(key, record))
                task.add_done_callback(lambda ended: self._end(key, ended))
            if not await ends_within(task, due_s - now_s()):
                raise DeadlineExceeded("published writes are not applied in time", time_ms=time_ms)
            state = task.result()
            if is_for_this or state is None or state.generation >= record.generation:
                return state

    async def beside(self, key: ReplicaKey, applying: Awaitable[object]) -> None:
        """Await what applies a published round anyway. Whoever comes meanwhile waits for that first, and mostly needs no task."""
        ended = self._applying[key] = asyncio.get_running_loop().create_future()
        try:
            await self._timed(key, applying)
        finally:
            ended.set_result(None)
            if self._applying.get(key) is ended:
                del self._applying[key]

    async def in_time(self, key: ReplicaKey, record: Record) -> ReplicaState | None:
        """`within` for whoever may turn to another replica instead. Raises ReplicaBehind, Corrupt."""
        blocked = self.activity.trouble_of(key, Trouble.BLOCKED)
        if blocked is not None or key in self._late:
            raise self._behind(record, "" if blocked is None else blocked.reason)
        try:
            return await self._within_wait(key, record)
        except DeadlineExceeded as error:
            if key in self._running:
                self._late.add(key)
            self.on_blocked(key, error.message)
            raise self._behind(record, "") from error
        except (CatalogUnavailable, Corrupt, InvariantViolated):
            raise
        except MeshError as error:
            raise self._behind(record, reason_of(error)) from error

    async def _within_wait(self, key: ReplicaKey, record: Record) -> ReplicaState | None:
        """`within` the usual wait, or `WAIT_TURNS` where these turn out longer, as when a flood has just begun.

        That is no fault of the replica, and writes that were sent elsewhere for it would lose their rounds against those that stay.
        """
        wait_ms = self.wait_ms
        try:
            return await self.within(key, record, wait_ms)
        except DeadlineExceeded:
            more_ms = await self._turns.begin_known_ms() - wait_ms
            if more_ms <= 0:
                raise
        return await self.within(key, record, more_ms)

    @property
    def wait_ms(self) -> int:
        """How long a read or write waits just now."""
        return round(min(max(WAIT_FACTOR * self._usual_ms, WAIT_MIN_MS), WAIT_MAX_MS))

    async def _settle(self, key: ReplicaKey, record: Record) -> ReplicaState | None:
        note_left_alone()
        return await self._timed(key, self.settle(key, record))

    async def _timed(self, key: ReplicaKey, applying: Awaitable[T]) -> T:
        """Learn from how long it takes, unless something was in the way: that says nothing of other replicas."""
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        is_blocked = self.activity.trouble_of(key, Trouble.BLOCKED) is not None
        state = await applying
        took_ms = 1_000 * (loop.time() - began_s)
        if not is_blocked and took_ms <= WAIT_MAX_MS:
            self._usual_ms = max(took_ms, _FADING * self._usual_ms)
        return state

    def _end(self, key: ReplicaKey, task: asyncio.Task[ReplicaState | None]) -> None:
        if self._running.get(key) is task:
            del self._running[key]
            self._late.discard(key)

    def _behind(self, record: Record, reason: str) -> ReplicaBehind:
        facts: dict[str, Fact] = {"reason": reason} if reason else {}
        return ReplicaBehind(
            "this replica cannot apply what is published just now", node=self.own, wanted=record.generation, **facts
        )


def is_settled(state: ReplicaState | None, record: Record) -> bool:
    """Whether a replica has applied just what the record says, and has no other round in its journal."""
    return state is not None and not state.prepared and state.round_id == record.round_id
