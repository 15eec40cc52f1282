"""Where two nodes that are online cannot talk, all leave writes to one that reaches both: each write keeps all its copies."""

from __future__ import annotations

from meshnode.base.ids import NodeId
from meshnode.engine.write.lone_writers import IN_A_ROW
from tests.sim.memory_cluster import SETTINGS, MemoryCluster, play_on_five
from tests.sim.test_cluster import NAME, play
from tests.sim.test_lagging_leaders import leaders
from tests.sim.test_lone_writers import led_by, nodes


async def tell(cluster: MemoryCluster, unreached: dict[str, list[str]]) -> None:
    """Have each node say in its lease whom it does not reach."""
    for node in cluster.running():
        cluster.engine(node).lease.note_unreached(frozenset(map(NodeId, unreached.get(node, ()))))
    await cluster.clock.sleep(SETTINGS.lease_ms)


def test_the_node_between_two_that_cannot_talk_leads_for_all() -> None:
    async def story(cluster: MemoryCluster) -> None:
        usual, second, third = await nodes(cluster)
        version = cluster.engine(third).membership.version
        cluster.links.cut(NodeId(usual), NodeId(second))
        await tell(cluster, {usual: [second]})
        for number, node in enumerate((usual, second, third), 1):
            assert await leaders(cluster, node) == [third, usual, second], "one way is as bad as both"
            led = [await led_by(cluster, node, 10 * number + push) for push in range(IN_A_ROW + 2)]
            assert set(led) == {third}, "also a lone writer's pushes"
            assert not (await cluster.record(NAME)).inconsistent
        assert cluster.engine(third).membership.version == version, "no reason for a sweep"
        firsts = {(await cluster.engine(third).router.leaders(f"new/{number}"))[0][0] for number in range(20)}
        assert len(firsts) == 3, "new repositories are spread as before"
        cluster.links.mend_all()
        await tell(cluster, {})
        assert await leaders(cluster, third) == [usual, second, third]

    play(story)


def test_a_node_that_nobody_reaches_changes_nothing_among_the_others() -> None:
    async def story(cluster: MemoryCluster) -> None:
        usual, second, third = await nodes(cluster)
        await tell(cluster, {second: [usual], third: [usual]})
        assert await leaders(cluster, usual) == [second, third, usual]
        assert [await led_by(cluster, third, number) for number in range(1, 4)] == [second, third, third]

    play(story)


def test_the_link_to_a_node_that_is_offline_does_not_count() -> None:
    async def story(cluster: MemoryCluster) -> None:
        usual, second, third = await nodes(cluster)
        await cluster.crash(third)
        await tell(cluster, {usual: [third]})
        await cluster.clock.sleep(SETTINGS.lease_ms)
        assert await leaders(cluster, second) == [usual, second]

    play(story)


def test_links_among_the_replicas_count_first_and_those_to_other_nodes_next() -> None:
    async def story(cluster: MemoryCluster) -> None:
        usual, second, third = await nodes(cluster)
        await tell(cluster, {"n4": [usual]})
        assert await leaders(cluster, "n5") == [second, third, usual]
        await tell(cluster, {node: [second, third] for node in (usual, "n4", "n5")})
        assert await leaders(cluster, second) == [second, third, usual], "the smaller side of a split has the quorum"

    play_on_five(story)
