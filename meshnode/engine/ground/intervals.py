"""Waits between one pass of background work and the next, for as long as the setting of the moment says."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from meshnode.ports import Clock

LOOK_MS: Final = 2_000
"""How often a wait looks whether its length is another one now."""

REST_MAX_MS: Final = 10_000
"""What takes long once is no reason to stay away for minutes."""
REST_USUAL_MS: Final = 500
"""The rest after a quick look on a quiet machine."""
MANY: Final = 500
MANY_REST_FACTOR: Final = 600
"""Quick scrubs, upkeep and sizes together take half a percent of the time."""


async def rest(clock: Clock, factor: int, *, since_ms: int, most_ms: int = REST_MAX_MS) -> None:
    """Rest `factor` times as long as a piece of work took that began at `since_ms` (monotonic), so that many of them take no
    more than their part of the time.
    """
    await clock.sleep(min(factor * (clock.monotonic_ms() - since_ms), most_ms))


async def elapse(clock: Clock, interval_ms: Callable[[], int], *, since_ms: int | None = None) -> None:
    """Return when the interval has gone by since `since_ms` (monotonic; None: now), 1 ms at least.

    An interval of 0 never goes by; one that is changed meanwhile counts from the same beginning.
    """
    began_ms = clock.monotonic_ms() if since_ms is None else since_ms
    is_first = True
    while True:
        wanted_ms = interval_ms()
        left_ms = began_ms + wanted_ms - clock.monotonic_ms() if wanted_ms else LOOK_MS
        if left_ms <= 0 and not is_first:
            return
        is_first = False
        await clock.sleep(max(1, min(left_ms, LOOK_MS)))


def rest_ms_max(interval_ms: int, replicas: int) -> int:
    """The longest `rest` in a pass over a node's replicas. A look that waited for the catalog was no work, and among few replicas
    must not put the pass off by more than its interval.
    """
    return REST_MAX_MS if replicas > MANY else min(REST_MAX_MS, max(REST_USUAL_MS, interval_ms // replicas))


def rest_factor(usual: int, replicas: int) -> int:
    """The factor for `rest` in a pass over all of a node's replicas. With very many a pass never ends before the next is due,
    so it is what an idle node costs.
    """
    return usual if replicas <= MANY else MANY_REST_FACTOR
