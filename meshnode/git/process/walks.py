"""Bounds the walks over all objects of a repository that callers ask for.

a turn, which ends by itself -> one of the caller's own places -> one of all places
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from meshnode.base.turns import Turns
from meshnode.config.processors import PROCESSORS
from meshnode.telemetry.access import notes_here

WALKS_AT_ONCE: Final = max(2, PROCESSORS)
"""More would end no sooner, and leave the node no time to keep its lease. One caller never has more."""
WALK_TURN_MS: Final = 10_000
"""One that takes longer lets the next one begin."""
WALKS_MAX: Final = 3 * WALKS_AT_ONCE
"""However long they take: each has a git process with a large repository's worth of memory."""


class Walks:
    """Those of one node or sidecar."""

    def __init__(self) -> None:
        self._turns = Turns(at_once=WALKS_AT_ONCE, turn_ms=WALK_TURN_MS)
        self._own = Turns(at_once=WALKS_AT_ONCE, turn_ms=None)
        self._all = Turns(at_once=WALKS_MAX, turn_ms=None)

    @asynccontextmanager
    async def take(self) -> AsyncIterator[None]:
        """Wait until the caller may walk; its deadline ends the wait."""
        actor = notes_here().actor
        async with self._turns.take(None, actor), self._own.take(actor), self._all.take(None, actor):
            yield
