"""A push whose round another leader's overtakes is led again with the pack that came: its client sends nothing twice."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from meshnode.base.ids import NodeId
from meshnode.catalog.memory import CatalogCall, Moment
from meshnode.core.keys import RECORDS
from meshnode.engine.ground.kept_body import KEPT_BYTES_MAX
from meshnode.engine.write.writer import ATTEMPTS_MAX
from tests.sim.memory_cluster import MAIN, MemoryCluster
from tests.sim.pushes import push
from tests.sim.test_cluster import NAME, A, B, C, play
from tests.sim.test_pushes import TOPIC, leftovers
from tests.sim.test_repository_config import DENY_DELETES, configure

LARGE = 2 * KEPT_BYTES_MAX


async def overtaking(cluster: MemoryCluster, times: int, write: Callable[[int], Awaitable[object]]) -> list[int]:
    """Have `write` come just before the next publishes of n1; the list counts those."""
    await cluster.create("n1", NAME)
    await push(cluster, "n1", NAME, [(MAIN, "", A)])
    publishes: list[int] = []

    async def hook(call: CatalogCall) -> None:
        is_publish = call.operation == "transact" and any(key.startswith(RECORDS) for key in call.keys)
        if is_publish and call.moment is Moment.BEFORE:
            publishes.append(len(publishes))
            if len(publishes) <= times:
                await write(len(publishes))

    cluster.hooks[NodeId("n1")] = hook
    await cluster.crash("n1")
    await cluster.restart("n1")
    await cluster.wait_until_consistent(NAME)
    assert publishes == []
    return publishes


def elsewhere(cluster: MemoryCluster) -> Callable[[int], Awaitable[object]]:
    return lambda number: cluster.set_ref("n2", NAME, A, ref=f"refs/heads/quick/{number}")


def test_a_large_push_that_is_overtaken_is_written_once_at_every_replica() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await overtaking(cluster, ATTEMPTS_MAX - 1, elsewhere(cluster))
        assert f"ok {TOPIC}" in await push(cluster, "n1", NAME, [(TOPIC, "", B)], padding=LARGE)
        assert (await cluster.wait_until_consistent(NAME)).generation == 2 + ATTEMPTS_MAX
        assert all(B in one.objects for node in cluster.nodes.values() for one in node.disk.replicas.values())
        assert leftovers(cluster) == []

    play(story)


def test_one_that_is_always_overtaken_is_refused_and_leaves_nothing() -> None:
    async def story(cluster: MemoryCluster) -> None:
        publishes = await overtaking(cluster, 100, elsewhere(cluster))
        report = await push(cluster, "n1", NAME, [(TOPIC, "", B)], padding=LARGE)
        assert f"ng {TOPIC} nothing was written: another write took this round's place" in report
        assert len(publishes) == ATTEMPTS_MAX
        await cluster.wait_until_consistent(NAME)
        await cluster.clock.sleep(100)
        assert leftovers(cluster) == []

    play(story)


def test_it_is_judged_anew_by_what_the_other_write_did() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await overtaking(cluster, 1, lambda _: push(cluster, "n2", NAME, [(MAIN, A, C)]))
        report = await push(cluster, "n1", NAME, [(MAIN, A, B), (TOPIC, "", B)], padding=LARGE)
        assert f"ng {MAIN} reference already at {C}" in report
        assert f"ok {TOPIC}" in report

    play(story)


def test_it_is_judged_anew_by_a_changed_configuration_and_its_pack_counts_once() -> None:
    async def story(cluster: MemoryCluster) -> None:
        changes = {**DENY_DELETES, "receive.maxInputSize": str(LARGE + 1_000)}
        await overtaking(cluster, 1, lambda _: configure(cluster, "n2", changes))
        report = await push(cluster, "n1", NAME, [(MAIN, A, ""), (TOPIC, "", B)], padding=LARGE)
        assert f"ng {MAIN} deletion prohibited" in report
        assert f"ok {TOPIC}" in report

    play(story)


def test_a_push_whose_client_has_left_is_not_led_again() -> None:
    async def story(cluster: MemoryCluster) -> None:
        async def leave_and_write(number: int) -> None:
            client.cancel()
            await elsewhere(cluster)(number)

        publishes = await overtaking(cluster, 1, leave_and_write)
        client = asyncio.create_task(push(cluster, "n1", NAME, [(TOPIC, "", B)], padding=LARGE))
        await asyncio.wait({client})
        await cluster.clock.sleep(1_000)
        assert (len(publishes), await cluster.read("n1", NAME, TOPIC), leftovers(cluster)) == (1, None, [])

    play(story)
