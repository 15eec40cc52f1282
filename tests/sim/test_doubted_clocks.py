"""What ends by the time of day waits while a node doubts its clock, and ends when it is believed again."""

from __future__ import annotations

from meshnode.core import keys
from meshnode.engine.moves.catalog_gc import INTERVAL_MS
from meshnode.engine.replica.forgetting import LOOK_MS
from meshnode.ports import Put
from tests.sim import test_forgetting, test_soft_deletes
from tests.unit.engine.moves.test_catalog_gc import mark


def doubt(cluster):
    for node in cluster.running():
        cluster.engine(node).site.own_clock.await_peers()


def believe(cluster):
    for node in cluster.running():
        own = cluster.engine(node).site.own_clock
        own.note_heard({}, setting_ms=own.setting_ms())


def test_a_deleted_repository_and_the_mark_of_a_request_stay():
    async def story(cluster):
        old = (await test_soft_deletes.delete(cluster)).record.repository
        doubt(cluster)
        await cluster.catalog.transact([], [Put(f"{keys.REQUESTS}old", mark(0))])
        await cluster.clock.sleep(max(test_soft_deletes.KEPT_MS, INTERVAL_MS) + 120_000)
        assert test_soft_deletes.copies(cluster, old) == ["n1"]
        assert await cluster.catalog.get([f"{keys.REQUESTS}old"]) != [None]
        believe(cluster)
        await test_soft_deletes.wait_until_gone(cluster, old)
        await cluster.clock.sleep(10_000)
        assert await cluster.catalog.get([f"{keys.REQUESTS}old"]) == [None]

    test_soft_deletes.play(story, nodes=1, factor=1)


def test_no_tombstone_is_forgotten():
    async def story(cluster):
        doubt(cluster)
        await test_forgetting.delete(cluster)
        await cluster.clock.sleep(2 * LOOK_MS + 10_000)
        assert await test_forgetting.records(cluster)
        believe(cluster)
        await cluster.clock.sleep(2 * LOOK_MS + 10_000)
        assert not await test_forgetting.records(cluster)

    test_forgetting.play(story, forget_after_ms=test_forgetting.KEPT_MS)
