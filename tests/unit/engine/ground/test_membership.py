"""What a node knows of its cluster, where readings of the catalog overtake each other."""

from __future__ import annotations

import asyncio

from meshnode.base.ids import NodeId
from meshnode.catalog.memory import CatalogCall, MemoryCatalog, Moment
from meshnode.core import keys
from meshnode.core.cluster import ClusterSettings, encode_settings
from meshnode.core.control import MoveControl, encode_control
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.ports import Put
from tests.sim.virtual_time import VirtualClock, run_virtual
from tests.unit.engine.sites import a_site

N1 = NodeId("n1")


def test_a_reading_that_began_earlier_and_ends_later_brings_nothing_old_back() -> None:
    async def story() -> None:
        clock = VirtualClock()
        is_slow = True

        async def hook(call: CatalogCall) -> None:
            if is_slow and call.moment is Moment.AFTER and call.keys == (keys.MOVE_CONTROL,):
                await clock.sleep(1_000)

        catalog = MemoryCatalog(clock=clock, hook=hook)
        settings = ClusterSettings(cluster_id="c" * 32, partition_count=1, replication_factor=3, format_level=1)
        await catalog.transact([], [Put(keys.CLUSTER, encode_settings(settings))])
        membership = ClusterMembership(
            site=a_site(N1, catalog=catalog, clock=clock),
            on_keys=lambda *_: None,
            on_change=lambda: None,
        )
        slow = asyncio.ensure_future(membership.refresh())
        await clock.sleep(100)
        is_slow = False
        await catalog.transact([], [Put(keys.MOVE_CONTROL, encode_control(MoveControl(is_paused=True)))])
        await membership.refresh()
        version = membership.version
        assert membership.are_moves_paused()
        await slow
        assert membership.are_moves_paused()
        assert membership.version == version

    run_virtual(story())
