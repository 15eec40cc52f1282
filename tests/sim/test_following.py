"""What follows the catalog for those who watch events."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from dataclasses import replace

import pytest

from meshnode.base.errors import CatalogUnavailable
from meshnode.base.ids import Generation, RepositoryId, RepositoryName
from meshnode.core.record import decode_record
from meshnode.core.round import WriteKind
from meshnode.engine.replica import repository_positions
from meshnode.engine.replica.repository_positions import BATCH, Follower, PositionsTable
from meshnode.ports import Catalog, Change, Deleted, Event, Heartbeat, Scope, WatchEvent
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


def play(story: Callable[[MemoryCluster], Awaitable[None]]) -> None:
    async def run() -> None:
        cluster = MemoryCluster(["n1", "n2", "n3"])
        await cluster.start()
        try:
            await story(cluster)
        finally:
            await cluster.stop()

    run_virtual(run())


async def delete(cluster: MemoryCluster, name: str) -> RepositoryId:
    return (await cluster.engine("n1").writes.delete(RepositoryName(name), request_key="", actor="t")).record.repository


async def ends(events: AsyncIterator[Event]) -> list[str]:
    """Names of the repositories whose delete is told before it becomes quiet."""
    names = []
    while not isinstance(event := await anext(events), Heartbeat):
        if isinstance(event, Deleted):
            names.append(event.position.name)
        elif isinstance(event, Change) and event.round.kind is WriteKind.DELETE:
            names.append(event.round.name)
    return sorted(names)


def test_a_node_that_is_followed_keeps_nothing_of_deleted_repositories(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(cluster: MemoryCluster) -> None:
        for name in ("demo/before", "demo/meanwhile"):
            await cluster.create("n1", name)
        await delete(cluster, "demo/before")
        feed = cluster.engine("n2").feed
        async with aclosing(feed.watch(Scope(), None, 5_000)) as events:
            assert await ends(events) == []
            assert decoded == ["demo/meanwhile"]
            await delete(cluster, "demo/meanwhile")
            assert await ends(events) == ["demo/meanwhile"]
            (follower,) = feed._followers
            assert not feed._table.records
            assert not follower.ended
            assert not events.ag_frame.f_locals["told"].count

    def decode(value: bytes):
        decoded.append(decode_record(value).name)
        return decode_record(value)

    decoded: list[str] = []
    monkeypatch.setattr(repository_positions, "decode_record", decode)
    play(story)


@pytest.mark.parametrize("is_failing", [False, True], ids=["all is well", "the catalog fails once"])
def test_whoever_resumes_is_told_of_each_delete_that_it_missed_and_of_no_other(is_failing: bool) -> None:
    async def story(cluster: MemoryCluster) -> None:
        names = [f"demo/{number:03}" for number in range(BATCH + 6)]
        points = {(await cluster.create("n1", name)).record.repository: Generation(1) for name in names}
        await cluster.create("n1", "demo/never-seen")
        for name in ("demo/never-seen", *names[2:]):
            await delete(cluster, name)
        points[await delete(cluster, names[1])] = Generation(2)
        feed = cluster.engine("n2").feed
        if is_failing:
            feed._table._catalog = FailsOnce(feed._table._catalog)
        async with aclosing(feed.watch(Scope(), points, 5_000)) as events:
            assert await ends(events) == names[2:]

    play(story)


class FailsOnce:
    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog

    def __getattr__(self, name: str):
        return getattr(self._catalog, name)

    async def get(self, _):
        self.get = self._catalog.get
        raise CatalogUnavailable("the catalog is too busy")
