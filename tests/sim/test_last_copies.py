"""A read replica has the last good copy: replicas are filled from it, and only an operator gives up what it lacks."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from meshnode.base.errors import Corrupt, InvalidRequest, ReplicaBehind
from meshnode.base.ids import NodeId, RoundId
from meshnode.core.nodes import NodeState
from tests.sim.memory_cluster import MAIN, MemoryCluster
from tests.sim.test_losses import accept
from tests.sim.test_read_replicas import N4, NAME, oid, placed, play, until_has, want

VOTERS = ("n1", "n2", "n3")
DAMAGE = "error: packfile is damaged"


async def with_reader(cluster: MemoryCluster) -> None:
    await cluster.set_ref("n1", NAME, oid(1))
    await want(cluster, None, "n4")
    await until_has(cluster, "n4", oid(1))
    await cluster.clock.sleep(1_000)


async def with_reader_away(cluster: MemoryCluster) -> None:
    """It is down, and has missed one write."""
    await with_reader(cluster)
    await cluster.crash("n4")
    await cluster.set_ref("n1", NAME, oid(2))


async def lose_voters_disks(cluster: MemoryCluster) -> None:
    for node in VOTERS:
        await cluster.crash(node)
        cluster.nodes[NodeId(node)].disk.replicas.clear()
    for node in VOTERS:
        await cluster.restart(node)


async def copy_at(cluster: MemoryCluster, node: str):
    return cluster.nodes[NodeId(node)].disk.replicas[(await cluster.record(NAME)).key]


async def check_goes_on(cluster: MemoryCluster, value: str | None) -> None:
    """Every member shows the value, and then the next write."""
    await cluster.clock.sleep(60_000)
    partition = await placed(cluster)
    assert {await cluster.read(node, NAME) for node in partition.members} == {value}
    await cluster.set_ref(partition.replicas[0], NAME, oid(9))
    for node in partition.members:
        await until_has(cluster, node, oid(9))


def test_replicas_that_all_lost_their_disks_are_filled_from_it() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await with_reader(cluster)
        before = await cluster.record(NAME)
        await lose_voters_disks(cluster)
        assert (await cluster.wait_until_consistent(NAME)).round_id == before.round_id
        await check_goes_on(cluster, oid(1))

    play(story)


@pytest.mark.parametrize("count", [6, 9])
@pytest.mark.parametrize("is_behind", [False, True])
def test_nodes_take_the_place_of_replicas_that_are_all_gone_for_good(count: int, is_behind: bool) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await (with_reader_away if is_behind else with_reader)(cluster)
        for node in VOTERS:
            await cluster.crash(node)
        if is_behind:
            await cluster.restart("n4")
        await cluster.clock.sleep(30_000)
        for node in VOTERS:
            await cluster.engine("n5").moves.set_state(NodeId(node), NodeState.DELETING)
            await cluster.clock.sleep(60_000)
            if is_behind and node == "n1":
                await accept(cluster, "n4")
        await check_goes_on(cluster, oid(1))
        assert not set((await placed(cluster)).members) & set(VOTERS)

    play(story, count=count)


def test_one_that_missed_a_write_counts_only_when_an_operator_says_so() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await with_reader_away(cluster)
        await lose_voters_disks(cluster)
        await cluster.restart("n4")
        await cluster.clock.sleep(60_000)
        assert (await cluster.record(NAME)).inconsistent == set(VOTERS)
        assert not any(cluster.nodes[NodeId(node)].disk.replicas for node in VOTERS)
        assert (await accept(cluster, "n4")).generations_lost == 1
        await check_goes_on(cluster, oid(1))

    play(story)


def test_one_of_another_line_is_no_source() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await with_reader(cluster)
        await cluster.crash("n4")
        copy = await copy_at(cluster, "n4")
        copy.state = replace(copy.state, round_id=RoundId("f" * 32))
        await lose_voters_disks(cluster)
        await cluster.restart("n4")
        await cluster.clock.sleep(60_000)
        assert not any(cluster.nodes[NodeId(node)].disk.replicas for node in VOTERS)
        await accept(cluster, "n4")
        await check_goes_on(cluster, oid(1))

    play(story)


def test_nothing_is_given_up_while_it_has_every_write_or_may_have() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await with_reader(cluster)
        for node in VOTERS:
            cluster.links.cut_both(NodeId(node), N4)
        await lose_voters_disks(cluster)
        with pytest.raises(InvalidRequest, match="n4 is online but did not answer, and may have every write"):
            await accept(cluster, "n1")
        with pytest.raises(InvalidRequest, match="n4 does not vote but has every write"):
            await accept(cluster, "n4")
        cluster.links.mend_all()
        await check_goes_on(cluster, oid(1))

    play(story)


def test_a_damaged_one_cannot_be_chosen_and_nothing_begins_empty_until_it_is_stopped() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await with_reader_away(cluster)
        await lose_voters_disks(cluster)
        await cluster.restart("n4")
        (await copy_at(cluster, "n4")).problems.append(DAMAGE)
        with pytest.raises(InvalidRequest, match="this read replica is damaged"):
            await accept(cluster, "n4")
        with pytest.raises(InvalidRequest, match="n4 has a copy"):
            await accept(cluster, "n1", is_empty=True)
        await cluster.crash("n4")
        await cluster.clock.sleep(30_000)
        await accept(cluster, "n1", is_empty=True)
        await cluster.restart("n4")
        await check_goes_on(cluster, None)

    play(story)


@pytest.mark.parametrize("what", ["objects", "references"])
def test_replicas_that_are_all_damaged_are_replaced_by_its_copy(what: str) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await with_reader(cluster)
        for node in VOTERS:
            copy = await copy_at(cluster, node)
            if what == "objects":
                copy.problems.append(DAMAGE)
            else:
                copy.refs[MAIN] = oid(7)
        key = (await cluster.record(NAME)).key
        for node in VOTERS:
            cluster.engine(node).damaged.take_out(key, "a test says so")
        await check_goes_on(cluster, oid(1))
        assert [len(cluster.nodes[NodeId(node)].disk.damaged) for node in VOTERS] == [1, 1, 1]

    play(story)


def test_it_is_asked_where_no_replica_can_give_its_objects() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await with_reader(cluster)
        for node in ("n2", "n3"):
            cluster.engine(node).participant.snapshot = AsyncMock(side_effect=Corrupt("a pack is damaged"))
        await cluster.crash("n1")
        cluster.nodes[NodeId("n1")].disk.replicas.clear()
        await cluster.restart("n1")
        await check_goes_on(cluster, oid(1))

    play(story)


@pytest.mark.parametrize("is_dead", [True, False])
def test_the_only_replica_takes_its_damaged_copy_back_where_it_fails_before_the_repair(is_dead: bool) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await with_reader(cluster)
        await cluster.engine("n1").moves.set_factor(1, (await placed(cluster)).partition)
        await cluster.clock.sleep(60_000)
        (only,) = (await placed(cluster)).replicas
        (await copy_at(cluster, only)).problems.append(DAMAGE)
        repairer = cluster.engine(only).repairer
        set_aside = repairer.set_aside

        async def beside_a_failure(*arguments: object) -> str:
            cluster.engine("n4").participant.snapshot = AsyncMock(
                side_effect=ReplicaBehind("not known to be consistent")
            )
            if is_dead:
                await cluster.crash("n4")
            return await set_aside(*arguments)

        repairer.set_aside = beside_a_failure
        assert (await cluster.engine(only).damaged.take_out((await cluster.record(NAME)).key, DAMAGE)).is_out
        await until_has(cluster, only, oid(1))
        assert (await copy_at(cluster, only)).problems == [DAMAGE]

    play(story)


def test_its_refusal_does_not_hide_that_no_replica_can_give_its_objects() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await with_reader(cluster)
        for node, error in (("n2", Corrupt), ("n3", Corrupt), ("n4", ReplicaBehind)):
            cluster.engine(node).participant.snapshot = AsyncMock(side_effect=error("not from here"))
        (await copy_at(cluster, "n1")).problems.append(DAMAGE)
        assert (await cluster.engine("n1").damaged.take_out((await cluster.record(NAME)).key, DAMAGE)).is_out
        await until_has(cluster, "n1", oid(1))
        assert (await copy_at(cluster, "n1")).problems == [DAMAGE]

    play(story)
