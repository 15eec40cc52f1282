"""Has reads ask some nodes last: those that an administrator wants spared, and those that have answered badly lately.

    answers of a node   good bad good bad bad bad   half of its last eight are bad, and three at least:
                                                    it is asked last for `reads.avoid_ms`, and longer while bad ones come
    bad                 none came; an error that is the node's own; many times what answers to the like take, which counts
                        while the read still waits

Each node measures the others for itself: what is wrong may be the way between two of them. Looks at what waits are counted, not
time: a node that stood still itself does not blame the others.
Rule: advice only. Who is avoided is still asked, after everybody else, so the last replica that can answer always is.
Source: Envoy's outlier detection.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Collection, Sequence
from dataclasses import field
from types import TracebackType
from typing import Final

from meshnode.base.errors import CatalogUnavailable, Corrupt, Hindered, MeshError, Overloaded, PeerUnavailable
from meshnode.base.ids import NodeId
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import ReadSettings
from meshnode.ports import Clock
from meshnode.telemetry.access import notes_here

log = logging.getLogger("meshnode.engine")

ANSWERS: Final = 8
"""How many of a node's last answers count."""
BAD_MIN: Final = 3
SPANS: Final = 2
"""How many times `reads.avoid_ms` an answer counts: when a node's time is over, one more bad answer is enough."""
LOOK_MS: Final = 250
"""Time from one look at a read that waits to the next."""
SLOW_MS_MIN: Final = 1_000
"""What takes less is never slow."""
SLOW_TIMES: Final = 8
"""Times what a method usually takes. That is what the quickest quarter of its last answers took at most, whoever gave them."""
USUAL_OF: Final = 32
UNKNOWN_MS: Final = 1_000
"""What is taken for usual before the first answer."""
OWN_FAULTS: Final = (PeerUnavailable, Overloaded, CatalogUnavailable, Corrupt, Hindered)
"""Errors that say something of the node that was asked, and not of what it was asked for."""


@dataclass(frozen=True, kw_only=True, slots=True)
class AvoidedNode:
    """A node that this one asks last, because of how it has answered."""

    node: NodeId
    reason: str
    left_ms: int


@dataclass(slots=True)
class _Record:
    """How a node has answered."""

    answers: deque[tuple[int, bool]] = field(default_factory=lambda: deque(maxlen=ANSWERS))
    """When each of the last answers came, and whether it was bad."""
    until_ms: int = 0
    reason: str = ""


class AskedRead:
    """A read that another node was asked; the `with` around it tells how the node answered."""

    __slots__ = ("_avoidance", "_is_bad", "_looks", "_looks_max", "_method", "_node", "_started_ms", "_timer")

    def __init__(self, avoidance: ReadAvoidance, node: NodeId, method: str) -> None:
        self._avoidance = avoidance
        self._node = node
        self._method = method
        self._is_bad = False
        """Counted as a bad answer, which it is only once."""
        self._looks = 0
        self._looks_max = avoidance.slow_ms(method) // LOOK_MS
        self._started_ms = 0
        self._timer: asyncio.TimerHandle | None = None
        """None: the answer has begun, or none will come."""

    def __enter__(self) -> Callable[[], None]:
        """Give what is to be called when the answer begins: what comes after takes as long as it is large."""
        self._started_ms = self._avoidance.clock.monotonic_ms()
        self._look_later()
        return self._begin

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is None:
            self._begin()
            return
        is_first = self._end_wait()
        if isinstance(error, OWN_FAULTS):
            self._count(error.message)
        elif is_first and isinstance(error, MeshError):
            self._count("")
        # Whoever went away meanwhile says nothing of the node.

    def _begin(self) -> None:
        if self._end_wait():
            self._count("")
            awake_ms = (self._looks + 1) * LOOK_MS
            took_ms = self._avoidance.clock.monotonic_ms() - self._started_ms
            self._avoidance.note_time(self._method, min(awake_ms, took_ms))

    def _look_later(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(LOOK_MS / 1_000, self._look)

    def _look(self) -> None:
        self._looks += 1
        if self._looks > self._looks_max:
            self._count("its answers take too long")
        self._look_later()

    def _end_wait(self) -> bool:
        """Look no more; whether anybody still did."""
        timer, self._timer = self._timer, None
        if timer is not None:
            timer.cancel()
        return timer is not None

    def _count(self, problem: str) -> None:
        if not self._is_bad:
            self._is_bad = bool(problem)
            self._avoidance.note_answer(self._node, problem)


@dataclass(kw_only=True)
class ReadAvoidance:
    """Whom this node asks last."""

    clock: Clock
    settings: ReadSettings
    ordered: Callable[[], Collection[NodeId]]
    """Nodes that administrators want spared."""
    _records: dict[NodeId, _Record] = field(default_factory=dict)
    _times: dict[str, deque[int]] = field(default_factory=dict)
    """How long the last answers took, in ms, by method, whoever gave them."""

    def asked(self, node: NodeId, method: str) -> AskedRead:
        """Take note of how `node` answers a read that it is about to be asked."""
        return AskedRead(self, node, method)

    def last(self, nodes: Sequence[NodeId]) -> list[NodeId]:
        """The same nodes in the same order, but for those to be avoided: they come last, the bad ones at the end."""
        spared = self.ordered()
        ordered = sorted(nodes, key=lambda node: 2 if self.is_bad(node) else int(node in spared))
        notes_here().is_avoiding = ordered[:1] != list(nodes[:1])
        return ordered

    def is_bad(self, node: NodeId) -> bool:
        """Whether a node has answered badly lately."""
        record = self._records.get(node)
        return record is not None and self.clock.monotonic_ms() < record.until_ms and self.settings.avoid_ms > 0

    def avoided(self) -> list[AvoidedNode]:
        """Who is avoided because of how they answered."""
        now_ms = self.clock.monotonic_ms()
        return [
            AvoidedNode(node=node, reason=record.reason, left_ms=record.until_ms - now_ms)
            for node, record in sorted(self._records.items())
            if self.is_bad(node)
        ]

    def slow_ms(self, method: str) -> int:
        """How long an answer may take before it is slow."""
        times = self._times.get(method)
        usual_ms = sorted(times)[len(times) // 4] if times else UNKNOWN_MS
        return max(SLOW_MS_MIN, SLOW_TIMES * usual_ms)

    def note_time(self, method: str, took_ms: int) -> None:
        """Learn from an answer what a method usually takes."""
        self._times.setdefault(method, deque(maxlen=USUAL_OF)).append(took_ms)

    def note_answer(self, node: NodeId, problem: str) -> None:
        """Count an answer; `problem` "": it was good."""
        avoid_ms, now_ms = self.settings.avoid_ms, self.clock.monotonic_ms()
        if not avoid_ms:
            return
        record = self._records.setdefault(node, _Record())
        answers = record.answers
        while answers and answers[0][0] < now_ms - SPANS * avoid_ms:
            answers.popleft()
        answers.append((now_ms, bool(problem)))
        bad = sum(is_bad for _, is_bad in answers)
        if not problem or bad < BAD_MIN or 2 * bad < len(answers):
            return
        record.reason = f"{problem} ({bad} of its last {len(answers)} answers were bad)"
        if now_ms >= record.until_ms:
            log.warning("node_avoided", extra={"peer": node, "reason": record.reason, "for_ms": avoid_ms})
        record.until_ms = now_ms + avoid_ms
