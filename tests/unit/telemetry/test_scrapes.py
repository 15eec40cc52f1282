"""The page of metrics is written beside the event loop, and is never older than the request for it."""

from __future__ import annotations

import asyncio
import threading

import pytest

from meshnode.telemetry.metrics import Metrics
from meshnode.telemetry.scrapes import Scrapes


class Held(Metrics):
    """Counts its pages, and is done with none until it is let go."""

    def __init__(self) -> None:
        super().__init__(node="n1", version="1")
        self.pages = 0
        self.written, self.go = threading.Event(), threading.Event()

    def render(self) -> bytes:
        page = super().render()
        self.pages += 1
        self.written.set()
        assert self.go.wait(30)
        return page


async def test_those_who_ask_meanwhile_share_the_next_page_though_one_of_them_leaves() -> None:
    metrics = Held()
    scrapes = Scrapes(metrics)
    first = asyncio.create_task(scrapes.page())
    assert await asyncio.to_thread(metrics.written.wait, 30)

    metrics.before_render(lambda: metrics.health.set_ready(is_ready=True))
    leaving, *later = [asyncio.create_task(scrapes.page()) for _ in range(20)]
    await asyncio.sleep(0)
    leaving.cancel()
    await asyncio.wait([leaving])
    metrics.go.set()

    assert b"meshnode_ready 0.0" in await first
    assert [b"meshnode_ready 1.0" in page for page in await asyncio.gather(*later)] == [True] * 19
    assert metrics.pages == 2


async def test_a_page_that_failed_is_not_given_again(monkeypatch: pytest.MonkeyPatch) -> None:
    metrics = Metrics(node="n1", version="1")
    scrapes = Scrapes(metrics)
    with monkeypatch.context() as broken:
        broken.setattr(metrics, "render", lambda: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            await scrapes.page()
    assert b"meshnode_info" in await scrapes.page()
