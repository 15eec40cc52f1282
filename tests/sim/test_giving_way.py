"""What a move of many small replicas leaves to users, and what it does not ask for again and again."""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import replace
from itertools import pairwise
from typing import Self

import pytest

from meshnode.base.ids import NodeId, PartitionId
from meshnode.catalog.memory import CatalogCall
from meshnode.config import RebalanceSettings
from meshnode.core import keys
from meshnode.engine.replica.pace import REST_FACTOR
from tests.sim.memory_cluster import MemoryCluster
from tests.sim.moves import create_in, order
from tests.sim.virtual_time import run_virtual

PARTITION = PartitionId(1)
COUNT = 60
N4 = NodeId("n4")
SNAPSHOT_MS = DROP_MS = 20


class Move:
    """n4 takes the place of n3; each source takes its time to tell of a replica."""

    def __init__(self, **settings: int) -> None:
        self.cluster = MemoryCluster(["n1", "n2", "n3", "n4"], rebalance=RebalanceSettings(interval_ms=500, **settings))
        self.names: list[str] = []
        self.asked: list[tuple[str, int]] = []
        """Which source was asked when."""

    async def __aenter__(self) -> Self:
        await self.cluster.start()
        self.names = await create_in(self.cluster, "n1", PARTITION, COUNT)
        await self.cluster.clock.sleep(10_000)
        for node in ("n1", "n2", "n3"):
            self.cluster.replications[NodeId(node)] = SlowSource(self, node)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.cluster.stop()

    async def begin(self) -> None:
        await order(self.cluster, PARTITION, "n1", "n2", "n4")

    async def end(self) -> None:
        async with asyncio.timeout(120):
            while N4 not in (await self.cluster.partition(PARTITION)).replicas:
                await self.cluster.clock.sleep(100)


class SlowSource:
    def __init__(self, move: Move, node: str) -> None:
        self._move, self._node = move, node
        self._inner = move.cluster.replications[NodeId(node)]

    def __getattr__(self, name: str) -> object:
        return getattr(self._inner, name)

    async def snapshot(self, key):
        self._move.asked.append((self._node, self._move.cluster.clock.monotonic_ms()))
        await self._move.cluster.clock.sleep(SNAPSHOT_MS)
        return await self._inner.snapshot(key)


@pytest.mark.parametrize(("used", "gap_ms"), [(None, 1_000 // 30), ("n1", 200), ("n2", 200), ("n3", 200)])
def test_a_move_takes_from_all_replicas_and_gives_way_to_users_of_any(used: str | None, gap_ms: int) -> None:
    async def story() -> None:
        async with Move() as move:

            async def use() -> None:
                while used:
                    await move.cluster.read(used, move.names[0])
                    await move.cluster.clock.sleep(500)

            user = asyncio.create_task(use())
            await move.begin()
            await move.end()
            user.cancel()
        sources = Counter(node for node, _ in move.asked)
        assert (sources.total(), len(sources)) == (COUNT, 3)
        assert (move.asked[-1][1] - move.asked[-41][1]) / 40 == pytest.approx(gap_ms, abs=2)

    run_virtual(story())


@pytest.mark.parametrize(("has_users", "percent", "rests"), [(True, 10, 1), (False, 10, 0), (True, 100, 0)])
def test_a_node_that_has_left_a_partition_drops_its_copies_with_rests_for_its_users(has_users, percent, rests) -> None:
    async def story() -> list[int]:
        async with Move(share_percent=percent, drop_after_ms=1_000) as move:
            clock, engine, begun_ms = move.cluster.clock, move.cluster.engine("n3"), []
            disk = engine.replicas.disk

            class SlowStore:
                def __getattr__(self, name: str) -> object:
                    return getattr(disk.store, name)

                async def drop(self, key):
                    begun_ms.append(clock.monotonic_ms())
                    await clock.sleep(DROP_MS)
                    if has_users:
                        engine.activity.note_read()
                    return await disk.store.drop(key)

            engine.replicas.disk = replace(disk, store=SlowStore())
            await move.begin()
            async with asyncio.timeout(120):
                while await disk.store.list_replicas():
                    await clock.sleep(100)
            return begun_ms

    gaps_ms = [later - first for first, later in pairwise(run_virtual(story()))]
    assert gaps_ms == [DROP_MS * (1 + rests * REST_FACTOR)] * (COUNT - 1)


@pytest.mark.parametrize("is_paused", [False, True])
def test_records_of_replicas_that_wait_to_be_filled_are_not_read_again(is_paused: bool) -> None:
    async def story() -> None:
        read: Counter[str] = Counter()

        async def note(call: CatalogCall) -> None:
            read.update(key for key in call.keys if key.startswith(keys.RECORDS))

        move = Move(replicas_per_s_max=1)
        move.cluster.hooks[N4] = note
        async with move:
            await move.cluster.engine("n4").mover.retire()  # whoever plans reads them too
            await move.begin()
            await move.cluster.clock.sleep(5_000)
            await move.cluster.engine("n1").moves.pause(is_paused=is_paused)
            await move.cluster.clock.sleep(15_000)
            read.clear()
            await move.cluster.clock.sleep(11_000)
            assert len(read) <= (0 if is_paused else COUNT // 2)
            await move.cluster.engine("n1").moves.pause(is_paused=False)
            await move.end()

    run_virtual(story())
