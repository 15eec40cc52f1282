"""What follows the catalog for those who watch events."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import replace

import pytest

from meshnode.base.errors import CatalogUnavailable
from meshnode.engine.replica.repository_positions import Follower, PositionsTable
from meshnode.ports import WatchEvent
from tests.sim.memory_cluster import MemoryCluster
from tests.sim.virtual_time import run_virtual


class Unreadable:
    async def watch(self, prefix: str) -> AsyncIterator[WatchEvent]:
        raise CatalogUnavailable("the catalog is too busy")
        yield WatchEvent(prefix, 0)


def test_a_watch_that_cannot_begin_is_a_refusal_and_no_defect(caplog: pytest.LogCaptureFixture) -> None:
    async def story() -> None:
        cluster = MemoryCluster(["n1"])
        await cluster.start()
        table = PositionsTable(replace(cluster.engine("n1").upkeeper.site, catalog=Unreadable()))
        with table.following(Follower()), pytest.raises(CatalogUnavailable):
            await table.until_complete()
        await cluster.stop()

    with caplog.at_level("INFO"):
        run_virtual(story())
    assert [one.getMessage() for one in caplog.records if one.getMessage().startswith("task_")] == ["task_refused"]
