"""Makes heavy git processes stand back where others want the processor too.

    short work    as important as the node's own: somebody waits for it
    heavy work    `HEAVY_MS` of processor time later at a low priority, so that it delays nobody else's short work
    many at once  the more, the lower: hundreds of them would leave the node no time to keep its lease

A process in a session of its own is scheduled in a group of its own where autogroups are on, as they are on most
desktops and many servers: its priority then counts inside that group only, and the group has one as well.

Source: sched(7) "The autogroup feature", setpriority(2), clock_getcpuclockid(3).
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from meshnode.git.process.running import GitProcess

HEAVY_MS: Final = 15
"""Processor time of one answer after which it is heavy. The diff of a usual commit takes a small part of it, that of a
long branch half: if it were heavy, it would wait for everybody on a busy machine, and the next one for a new process."""
CROWDED_MS: Final = 3
"""The same while others are heavy: each that joins them would else delay all short work for as long as it takes to tell."""
LONG_MS: Final = 100
"""Time after which a process of one question is heavy whatever it used: those that it started may be at work."""
CROWD_FREE: Final = 2
"""So many of one crowd keep their priority."""
_STEP: Final = 1.25
"""How much less the kernel gives for each step of niceness."""
_NICENESS_MAX: Final = 10
"""A tenth of a share. With less, a push that began in a crowd would starve beside two long clones after the crowd has gone."""


def stand_back(pid: int, niceness: int) -> None:
    """Lower the priority of a process that is not reaped, of its group and of what they will start. For good."""
    # From outside: a preexec_fn would cost the vfork. The whole group, as git may have started others by now.
    with contextlib.suppress(ProcessLookupError):
        if os.getpriority(os.PRIO_PROCESS, pid) >= niceness:  # as the node itself: only root may come forward
            return
        os.setpriority(os.PRIO_PGRP, pid, niceness)
    # No autogroups here; or set too often by somebody who is not root: then the priority above must do.
    with contextlib.suppress(OSError):
        Path(f"/proc/{pid}/autogroup").write_text(str(niceness))


class ProcessCrowd:
    """Processes that are at work for the same end: for readers, or for writers."""

    def __init__(self) -> None:
        self._count = 0

    @property
    def niceness(self) -> int:
        """How far one of them stands back that turns out to be heavy now: by the square of their number, as those before it keep their shares."""
        return min(round(2 * math.log(max(self._count / CROWD_FREE, 1), _STEP)), _NICENESS_MAX)

    @contextlib.contextmanager
    def one_more(self) -> Iterator[None]:
        """Count one."""
        self._count += 1
        try:
            yield
        finally:
            self._count -= 1


@contextlib.contextmanager
def standing_back(process: GitProcess, niceness: int, crowd: ProcessCrowd | None = None) -> Iterator[None]:
    """Have a process of one question stand back, with those it starts, where it turns out to be heavy."""
    watch = Watch(process, niceness, crowd=crowd, time_max_ms=LONG_MS)
    if niceness or crowd is not None:
        watch.begin()
    try:
        with contextlib.nullcontext() if crowd is None else crowd.one_more():
            yield
    finally:
        watch.end()


class Watch:
    """Has a process stand back as soon as one piece of work of it turns out to be heavy."""

    def __init__(
        self, process: GitProcess, niceness: int, *, crowd: ProcessCrowd | None = None, time_max_ms: float = math.inf
    ) -> None:
        """Work is heavy after `HEAVY_MS` of processor time, or when `time_max_ms` have passed. Its `crowd` may ask for more than `niceness`."""
        self.is_heavy = False
        """It stands back, and cannot be given its priority again."""
        self._process = process
        self._niceness = niceness
        self._crowd = crowd
        self._time_max_ms = time_max_ms
        self._heavy_at_ms = self._started_at = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def begin(self, heavy_ms: float = HEAVY_MS) -> None:
        """A piece of work begins, which is heavy after so much processor time."""
        self._heavy_at_ms = _used_ms(self._process) + heavy_ms
        self._started_at = asyncio.get_running_loop().time()
        self._wait(heavy_ms)

    def end(self) -> None:
        """Note that the piece of work is over. Idempotent."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _wait(self, time_ms: float) -> None:
        self._timer = asyncio.get_running_loop().call_later(time_ms / 1_000, self._look)

    def _look(self) -> None:
        if self._process.returncode is not None:
            return
        left_ms = self._heavy_at_ms - _used_ms(self._process)
        left_ms = min(left_ms, self._time_max_ms - (asyncio.get_running_loop().time() - self._started_at) * 1_000)
        if left_ms > 0:
            self._wait(max(left_ms, 1))
            return
        self.is_heavy = True
        stand_back(self._process.pid, max(self._niceness, 0 if self._crowd is None else self._crowd.niceness))


def _used_ms(process: GitProcess) -> float:
    """Processor time of a process so far; 0 where it has ended."""
    if process.returncode is not None:
        return 0
    try:
        return time.clock_gettime((~process.pid << 3) | 2) * 1_000  # as clock_getcpuclockid makes the number
    except OSError:
        return 0
