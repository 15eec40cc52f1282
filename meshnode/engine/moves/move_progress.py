"""How far moves are and how long they will take, in the planner's own reckoning."""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from typing import Final

from meshnode.base.ids import NodeId, PartitionId
from meshnode.core.control import MoveProgress, PartitionProgress
from meshnode.core.moves import AwaitNode, AwaitRepair, Fill, Join, ListEverywhere, Retire, Step, Swap
from meshnode.ports import Clock

REPORT_MS: Final = 2_000
"""Least time between two reports that say nothing new but the time."""
RECORD_BYTES: Final = 100_000
"""What filling one repository costs besides its bytes, in bytes: calls, processes, fsyncs."""
PARTITION_BYTES: Final = 10_000_000
"""The same for moving one partition, empty ones too: a place in a turn, of which there are four a second by default."""
BLOCKED_MAX: Final = 20
"""Lines of a report about what cannot be planned."""


class ProgressTracker:
    """Follows the moves of one planner."""

    def __init__(self, own: NodeId, clock: Clock) -> None:
        self._own = own
        self._clock = clock
        self._began_ms: int | None = None
        """Since when this planner has seen something move."""
        self._since: dict[PartitionId, int] = {}
        self._moves: dict[PartitionId, PartitionProgress] = {}
        self._left: dict[PartitionId, int] = {}
        self._done_bytes = 0
        self._waiting = 0
        self._waiting_bytes = 0
        self._blocked: tuple[str, ...] = ()
        self._reported: tuple[object, ...] | None = None
        self._reported_ms = 0

    def note_nothing(self) -> None:
        """Nothing moves, or another node plans."""
        self._moves.clear()
        self._since.clear()
        self._left.clear()
        self._waiting = self._waiting_bytes = 0
        self._done_bytes = 0
        self._began_ms = None

    def note_paused(self, waiting: int) -> None:
        """Everything waits for an operator."""
        self.note_nothing()
        self._waiting = waiting

    def note_moving(self, moving: Container[PartitionId]) -> None:
        """These partitions move; the others that did have arrived, with the last step that was taken."""
        for number in [number for number in self._left if number not in moving]:
            self._end(number)

    def note_waiting(self, waiting: Sequence[tuple[int, int]]) -> None:
        """Partitions have to wait for their turn: the bytes and the repositories of each."""
        self._waiting = len(waiting)
        self._waiting_bytes = sum(_work(size_bytes, records) for size_bytes, records in waiting)

    def note_blocked(self, blocked: Mapping[PartitionId, str]) -> None:
        """Take note of the partitions whose moves cannot be planned, and why."""
        lines = [f"partition {number}: {reason}" for number, reason in sorted(blocked.items())]
        more = [f"and {len(lines) - BLOCKED_MAX} more"] if len(lines) > BLOCKED_MAX else []
        self._blocked = (*lines[:BLOCKED_MAX], *more)

    def note_move(self, number: PartitionId, records: int, step: Step | None, size_bytes: int) -> None:
        """A partition with so many repositories was looked at, and this step comes next."""
        if step is None:
            self._end(number)
            return
        if self._began_ms is None:
            self._began_ms = self._clock.monotonic_ms()
        is_begun = not isinstance(step, Join | ListEverywhere)
        left = _left(step) if is_begun else records
        work = _work(size_bytes, records)
        if is_begun:
            work = work * left // max(1, records)
        self._done_bytes += max(0, self._left.get(number, work) - work)
        self._left[number] = work
        self._moves[number] = PartitionProgress(
            partition=number,
            step=_words(step),
            node=getattr(step, "node", None),
            predecessor=step.predecessor if isinstance(step, Swap) else None,
            repositories=records,
            left=left,
            size_bytes=size_bytes,
            since_ms=self._since.setdefault(number, self._clock.wall_ms()),
        )

    def report(self) -> MoveProgress | None:
        """What to tell the cluster; None where that was told already."""
        facts = (tuple(self._moves.values()), self._waiting, self._blocked)
        now_ms = self._clock.monotonic_ms()
        is_old = now_ms - self._reported_ms >= REPORT_MS
        if facts == self._reported and not (is_old and self._moves):
            return None
        self._reported, self._reported_ms = facts, now_ms
        return MoveProgress(
            planner=self._own,
            at_ms=self._clock.wall_ms(),
            waiting=self._waiting,
            moves=tuple(self._moves[number] for number in sorted(self._moves)),
            done_bytes=self._done_bytes,
            left_ms=self._left_ms(now_ms),
            blocked=self._blocked,
        )

    def note_untold(self) -> None:
        """The catalog may hold another report than the last one of this node: the next is told, new or not."""
        self._reported = None

    def _end(self, number: PartitionId) -> None:
        self._done_bytes += self._left.pop(number, 0)
        self._moves.pop(number, None)
        self._since.pop(number, None)

    def _left_ms(self, now_ms: int) -> int:
        """Estimate the time to the end of all moves, at the pace so far; -1 where nothing can be told yet."""
        if not self._done_bytes or self._began_ms is None:
            return -1
        left = sum(self._left.values()) + self._waiting_bytes
        return left * max(1, now_ms - self._began_ms) // self._done_bytes


def _work(size_bytes: int, records: int) -> int:
    return PARTITION_BYTES + size_bytes + records * RECORD_BYTES


def _left(step: Step | None) -> int:
    return step.left if isinstance(step, Fill | AwaitRepair | AwaitNode) else 0


def _words(step: Step) -> str:
    match step:
        case Join():
            return "joining"
        case ListEverywhere():
            return "listing"
        case Fill():
            return "filling"
        case Swap():
            return "switching"
        case AwaitRepair():
            return "waiting for repair"
        case AwaitNode():
            return "waiting: the node does not answer, or its disk takes no writes"
        case Retire():
            return "retiring"
        case _:
            return "ending"
