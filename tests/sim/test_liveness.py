"""Who is listed as online: every node that serves, and none that has begun to stop."""

from __future__ import annotations

from meshnode.base.errors import OutcomeUnknown
from meshnode.base.ids import NodeId
from meshnode.catalog.memory import CatalogCall, Moment
from meshnode.core.keys import online_key
from tests.sim.memory_cluster import SETTINGS, MemoryCluster
from tests.sim.test_cluster import play

N1 = NodeId("n1")


async def is_listed(cluster: MemoryCluster) -> bool:
    return await cluster.catalog.get([online_key(N1)]) != [None]


def test_a_node_that_stops_stays_off_the_list_however_long_its_last_work_takes() -> None:
    async def story(cluster: MemoryCluster) -> None:
        assert await is_listed(cluster)
        await cluster.engine("n1").lease.retire()
        for _ in range(10):
            assert not await is_listed(cluster)
            await cluster.clock.sleep(SETTINGS.lease_ms // 3)

    play(story)


def test_a_node_whose_first_announcement_lands_after_its_second_is_listed_again() -> None:
    async def story(cluster: MemoryCluster) -> None:
        late: list[CatalogCall] = []

        async def lose(call: CatalogCall) -> None:
            if call.operation == "transact" and online_key(N1) in call.keys and not late:
                late.append(call)
                raise OutcomeUnknown("no answer")

        await cluster.crash("n1")
        await cluster.clock.sleep(SETTINGS.lease_ms)
        cluster.hooks[N1] = lose
        await cluster.restart("n1")
        while not await is_listed(cluster):
            await cluster.clock.sleep(50)
        assert late[0].moment is Moment.BEFORE
        await cluster.catalog.transact(
            late[0].compares, late[0].writes
        )  # takes the entry to the first lease, which ends
        await cluster.clock.sleep(2 * SETTINGS.lease_ms)
        for _ in range(10):
            assert await is_listed(cluster)
            await cluster.clock.sleep(SETTINGS.lease_ms // 3)

    play(story)
