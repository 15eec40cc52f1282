"""Lets tiny repositories leave together: a node writes those that come at the same moment for half of the work."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

ENOUGH: Final = 24
"""Eight for each of three nodes, as many as a node gathers (`peer/gathering.py`)."""
WAIT_MS: Final = 300


class Convoy:
    """Those that wait to leave."""

    def __init__(self) -> None:
        self._leaving = asyncio.Event()
        self._count = 0

    async def wait(self) -> None:
        """Return when enough have come, or the first of them has waited for `WAIT_MS`."""
        leaving = self._leaving
        self._count += 1
        if self._count < ENOUGH:
            with suppress(TimeoutError):
                async with asyncio.timeout(WAIT_MS / 1_000):
                    await leaving.wait()
        if leaving is self._leaving:
            self._leaving, self._count = asyncio.Event(), 0
            leaving.set()
