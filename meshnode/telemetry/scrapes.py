"""Writes out the metrics beside the event loop: a node that has served many methods has thousands of lines, 30 ms and more."""

from __future__ import annotations

import asyncio
from concurrent.futures import Future

from meshnode.base.thread_pool import ThreadPool
from meshnode.telemetry.metrics import Metrics


class Scrapes:
    """One page is being written and one waits, however many ask."""

    def __init__(self, metrics: Metrics) -> None:
        self._metrics = metrics
        self._thread = ThreadPool("metrics", 1)
        """Its own: the page is wanted most when the others wait for a disk."""
        self._last: Future[bytes] | None = None

    async def page(self) -> bytes:
        """`Metrics.render`, begun after this call."""
        self._metrics.look_up()
        if self._last is None or self._last.running() or self._last.done():
            self._last = self._thread.submit(self._metrics.render)
        return await asyncio.shield(asyncio.wrap_future(self._last))
