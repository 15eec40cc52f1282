"""Measures what a write that this node leads waits for, several times each: the way to the catalog, and the node's own disk.

    a ping, and a small write, each second --> five slow ones in a row: the figure rises --> the sum is told with the lease
                                               half of thirty are quick: it falls

`core/nodes.py` says who lags. Figures rise sooner than they fall, so that leaders do not come and go where times vary by chance.
Looks are counted, not time: a node that is busy leading blames neither the way nor its disk.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from statistics import median_low
from typing import Final

from meshnode.base.errors import MeshError
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.site import Site

BEAT_MS: Final = 1_000
LOOK_MS: Final = 10
RISE_SAMPLES: Final = 5
FALL_SAMPLES: Final = 30
CHANGED_TIMES: Final = 1.5
CHANGED_MS: Final = 20
"""What differs by less than both together is no change: all nodes read the leases again whenever one changes."""
DISK_FREE_MS: Final = 60
"""What does not count of a small write: on a busy node its thread waits so long for the processor and the interpreter."""
DISK_SLOW_MS: Final = 150
"""From here on operators are told, also where the other nodes are no quicker."""

Ping = Callable[[], Awaitable[None]]


class Wait:
    """How long one thing takes, as far as that lasts."""

    def __init__(self) -> None:
        self.ms = 0
        self._samples: deque[int] = deque(maxlen=FALL_SAMPLES)
        """Since the figure last changed."""

    @contextmanager
    def timed(self) -> Iterator[None]:
        """Take what is inside for a sample, however it ends."""
        loop, looks = asyncio.get_running_loop(), 0
        timer: asyncio.TimerHandle

        def look() -> None:
            nonlocal looks, timer
            looks, timer = looks + 1, loop.call_later(LOOK_MS / 1_000, look)

        timer = loop.call_later(LOOK_MS / 1_000, look)
        try:
            yield
        finally:
            timer.cancel()
            self.note(looks * LOOK_MS)

    def note(self, took_ms: int) -> None:
        """Take a sample."""
        samples = self._samples
        samples.append(took_ms)
        least_ms, usual_ms = min(list(samples)[-RISE_SAMPLES:]), median_low(samples)
        if len(samples) >= RISE_SAMPLES and _is_far_more(least_ms, self.ms):
            self.ms = least_ms
            samples.clear()
        elif len(samples) == FALL_SAMPLES and _is_far_more(self.ms, usual_ms):
            self.ms = usual_ms
            samples.clear()


class OwnWaits:
    """The two of this node."""

    def __init__(self, site: Site, membership: ClusterMembership) -> None:
        self._site = site
        self._membership = membership
        self._is_told = False
        self._catalog = Wait()
        self.disk: Final = Wait()
        """Timed by `engine/replica/disk_watch.py`."""

    def start(self, ping: Ping) -> None:
        """Begin to measure the way, and to tell."""
        self._is_told = True
        self._site.supervisor.keep("catalog-ping", partial(self._ping_forever, ping))

    def told_ms(self) -> int | None:
        """What the lease is to say."""
        return self._catalog.ms + max(0, self.disk.ms - DISK_FREE_MS) if self._is_told else None

    def warnings(self) -> list[str]:
        """That this node lags, where it does, and why; else that its disk is slow."""
        cause = f"its disk takes some {self.disk.ms} ms for a small write; look at its limits, and at what else uses it"
        if self._site.own not in self._membership.lagging_among(self._membership.online()):
            return [cause] if self.disk.ms >= DISK_SLOW_MS else []
        if self.disk.ms - DISK_FREE_MS <= self._catalog.ms:
            cause = f"the catalog answers it in some {self._catalog.ms} ms; look at the network between them"
        return [f"it lags, so others lead its writes: {cause}"]

    async def _ping_forever(self, ping: Ping) -> None:
        while True:
            with self._catalog.timed(), suppress(MeshError):  # a wait in vain counts; what is wrong is told elsewhere
                await ping()
            await self._site.clock.sleep(BEAT_MS)


def _is_far_more(more_ms: int, less_ms: int) -> bool:
    return more_ms >= CHANGED_TIMES * less_ms + CHANGED_MS
