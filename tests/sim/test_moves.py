"""Moves of partitions on production engines: every interrupted prefix of every plan, while clients write.

After Patroni's quorum tests: a plan is a list of steps, each safe if the process dies behind it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from itertools import pairwise

import pytest

from meshnode.base.ids import NodeId, PartitionId
from meshnode.catalog.memory import CatalogCall, Moment
from meshnode.core import keys
from meshnode.core.nodes import NodeState
from meshnode.core.partition import decode_partition
from meshnode.engine.moves.absent_nodes import GIVE_UP_MS
from meshnode.engine.moves.mover import FILLING_MS, MEMBERS_PAUSE_MS
from meshnode.engine.replica.sync import Synchroniser
from meshnode.ports import Put
from tests.sim.memory_cluster import SETTINGS, MemoryCluster
from tests.sim.moves import (
    BY_HAND,
    Clients,
    Dying,
    PlannerDiedError,
    Watcher,
    create_in,
    fail_disk,
    order,
    planner,
    run_planner,
    wait_until_dropped,
)
from tests.sim.virtual_time import run_virtual

Story = Callable[[MemoryCluster, Watcher, Clients], Awaitable[None]]
NODES = ("n1", "n2", "n3", "n4", "n5")
PARTITION = 1
N4 = NodeId("n4")


def play(story: Story, *, seed: int = 0, repositories: int = 3, pause_ms: int = 70) -> None:
    """Run a story on five nodes, partitions on the first three, with a writer on each repository of one partition."""

    async def run() -> None:
        cluster = MemoryCluster(NODES, seed=seed, rebalance=BY_HAND)
        watcher = Watcher(cluster)
        await cluster.start()
        try:
            names = await create_in(cluster, "n1", PARTITION, repositories)
            clients = Clients(cluster, names, NODES, pause_ms=pause_ms)
            clients.start()
            await cluster.clock.sleep(500)
            await story(cluster, watcher, clients)
        finally:
            await cluster.stop()

    run_virtual(run())


async def end_well(cluster: MemoryCluster, clients: Clients, *replicas: str) -> None:
    """The writers stop, everything is consistent where it is to be, and nothing acknowledged is lost."""
    await clients.stop()
    partition = await cluster.partition(PartitionId(PARTITION))
    assert set(partition.replicas) == set(replicas)
    assert not partition.joining
    assert not partition.target
    for name in clients.names:
        await cluster.wait_until_consistent(name)
    await clients.check(replicas)
    await wait_until_dropped(cluster, PARTITION, *(node for node in NODES if node not in replicas))
    await clients.check(replicas)


PLANS = {
    "swap one": ("n1", "n2", "n4"),
    "swap two": ("n1", "n4", "n5"),
    "one more": ("n1", "n2", "n3", "n4"),
    "five": NODES,
    "one less": ("n1", "n2"),
    "one less and another": ("n2", "n5"),
    "all others and fewer": ("n4", "n5"),
}


@pytest.mark.parametrize("plan", PLANS)
def test_a_plan_reaches_its_target_while_clients_write(plan: str) -> None:
    async def story(cluster: MemoryCluster, watcher: Watcher, clients: Clients) -> None:
        target = PLANS[plan]
        await order(cluster, PARTITION, *target, factor=len(target))
        await run_planner(cluster, planner(cluster, "n1"), PARTITION)
        assert watcher.switches
        await end_well(cluster, clients, *target)
        assert clients.refused == [], "no client notices a move"

    play(story)


def test_who_votes_changes_once_at_a_time_for_writes_under_way() -> None:
    """A push that met two changes was refused, however well it was."""

    async def story(cluster: MemoryCluster, _watcher: Watcher, clients: Clients) -> None:
        times_ms: list[int] = []

        async def look() -> None:
            epoch = (await cluster.partition(PartitionId(PARTITION))).epoch
            while True:
                await cluster.clock.sleep(5)
                if epoch != (epoch := (await cluster.partition(PartitionId(PARTITION))).epoch):
                    times_ms.append(cluster.clock.monotonic_ms())

        looking = asyncio.ensure_future(look())
        target = PLANS["all others and fewer"]
        await order(cluster, PARTITION, *target, factor=len(target))
        await run_planner(cluster, planner(cluster, "n1"), PARTITION)
        looking.cancel()
        assert len(times_ms) > 3
        assert min(after - before for before, after in pairwise(times_ms)) >= MEMBERS_PAUSE_MS - 5
        await end_well(cluster, clients, *target)

    play(story)


@pytest.mark.parametrize(
    ("plan", "moment"),
    [
        *((plan, Moment.BEFORE) for plan in PLANS),
        ("swap one", Moment.AFTER),
        *(pytest.param(plan, Moment.AFTER, marks=pytest.mark.proof) for plan in PLANS if plan != "swap one"),
    ],
)
def test_every_interrupted_prefix_of_a_plan_is_safe_and_another_planner_ends_it(plan: str, moment: Moment) -> None:
    """The planner dies before or after its k-th write, for every k; another one goes on from the catalog alone.

    To that one, a death behind a write is a death before the next.
    """
    deaths = 0
    while True:
        dying = Dying(at=deaths + 1, moment=moment)

        async def story(cluster: MemoryCluster, watcher: Watcher, clients: Clients, dying: Dying = dying) -> None:
            del watcher
            target = PLANS[plan]
            await order(cluster, PARTITION, *target, factor=len(target))
            try:
                await run_planner(cluster, planner(cluster, "n1", dying.hook), PARTITION)
            except PlannerDiedError:
                await cluster.clock.sleep(1_000)
                await run_planner(cluster, planner(cluster, "n2"), PARTITION)
            await end_well(cluster, clients, *target)

        play(story, repositories=2, seed=deaths, pause_ms=230)
        if not dying.is_dead:
            break
        deaths += 1
    assert deaths >= 2, "the plan has steps"


def test_two_planners_at_once_do_no_harm() -> None:
    async def story(cluster: MemoryCluster, watcher: Watcher, clients: Clients) -> None:
        target = PLANS["swap two"]
        await order(cluster, PARTITION, *target)
        async with asyncio.TaskGroup() as group:
            for node in ("n1", "n2", "n5"):
                group.create_task(run_planner(cluster, planner(cluster, node), PARTITION))
        assert len(watcher.switches) == 2
        await end_well(cluster, clients, *target)

    play(story)


@pytest.mark.parametrize("victim", NODES)
@pytest.mark.parametrize("after_ms", [0, 400, 900, 2_000])
def test_a_node_that_dies_in_the_middle_costs_time_and_nothing_else(victim: str, after_ms: int) -> None:
    async def story(cluster: MemoryCluster, watcher: Watcher, clients: Clients) -> None:
        del watcher
        target = PLANS["swap one"]
        await order(cluster, PARTITION, *target)
        planning = asyncio.ensure_future(
            run_planner(cluster, planner(cluster, "n5" if victim != "n5" else "n1"), PARTITION)
        )
        await cluster.clock.sleep(after_ms)
        await cluster.crash(victim)
        await cluster.clock.sleep(3_000)
        await cluster.restart(victim)
        await planning
        await end_well(cluster, clients, *target)

    play(story, seed=after_ms)


def test_a_node_that_goes_away_when_it_is_filled_takes_nobodys_place() -> None:
    """No record lists it, since none was written meanwhile."""

    async def story(cluster: MemoryCluster, watcher: Watcher, clients: Clients) -> None:
        await clients.stop()
        mover = planner(cluster, "n1")
        await order(cluster, PARTITION, "n1", "n2", "n4")
        while N4 not in (await cluster.partition(PartitionId(PARTITION))).listed:
            await mover.run_once()
        deadline_ms = cluster.clock.monotonic_ms() + 30_000
        while not await is_filled(cluster, clients, N4):
            assert cluster.clock.monotonic_ms() < deadline_ms
            await cluster.clock.sleep(100)
        await cluster.crash("n4")
        for _ in range(20):
            await mover.run_once()
            await cluster.clock.sleep(300)
        assert watcher.switches == []
        await cluster.restart("n4")
        await run_planner(cluster, mover, PARTITION)
        await end_well(cluster, clients, "n1", "n2", "n4")

    play(story)


def test_a_step_is_refused_where_the_node_lost_its_lease_behind_the_planners_back() -> None:
    """An empty partition: no record would ever say that somebody is missing there."""

    async def story(cluster: MemoryCluster, watcher: Watcher, clients: Clients) -> None:
        del clients
        empty = PartitionId(PARTITION + 1)

        async def hook(call: CatalogCall) -> None:
            writes = [
                write for write in call.writes if isinstance(write, Put) and write.key == keys.partition_key(empty)
            ]
            if call.moment is Moment.BEFORE and any(N4 in decode_partition(write.value).replicas for write in writes):
                await cluster.crash("n4")
                await cluster.clock.sleep(SETTINGS.lease_ms + 1_000)

        await order(cluster, empty, "n1", "n2", "n4")
        mover = planner(cluster, "n1", hook)
        for _ in range(5):
            await mover.run_once()
        assert N4 not in cluster.running(), "the step was tried"
        assert watcher.switches == [], "and refused"

    play(story)


def test_a_step_is_refused_where_the_disk_of_the_node_failed_behind_the_planners_back() -> None:
    async def story(cluster: MemoryCluster, *_: object) -> None:
        empty = PartitionId(PARTITION + 1)
        await order(cluster, empty, "n1", "n2", "n4")
        mover = planner(cluster, "n1")
        take = mover.steps.take

        async def fail_and_take(*arguments):
            await fail_disk(cluster, N4)
            return await take(*arguments)

        mover.steps.take = fail_and_take
        assert await mover.run_once() == 0
        assert cluster.engine("n1").membership.is_stalled(N4), "the step was tried"
        assert N4 not in (await cluster.partition(empty)).members

    play(story)


def test_a_planner_keeps_its_lease_during_a_step_that_takes_longer_than_that() -> None:
    async def story(cluster: MemoryCluster, watcher: Watcher, clients: Clients) -> None:
        del watcher
        await clients.stop()
        holders = []

        async def hook(call: CatalogCall) -> None:
            if call.moment is Moment.BEFORE and any(write.key.startswith(keys.RECORDS) for write in call.writes):
                await cluster.clock.sleep(2 * mover.lease.lease_ms)
                holders.extend(await cluster.catalog.get([keys.MOVE_PLANNER]))

        await order(cluster, PARTITION, "n1", "n2", "n4")
        mover = planner(cluster, "n1", hook)
        assert await mover.lease.hold()
        await mover.run_once()
        assert holders
        assert None not in holders

    play(story)


def test_a_partition_that_is_being_filled_is_read_seldom_and_a_lost_hint_only_costs_time(monkeypatch) -> None:
    go_on = asyncio.Event()
    fetch = Synchroniser.run

    async def later(*arguments) -> None:
        await go_on.wait()
        await fetch(*arguments)

    async def story(cluster: MemoryCluster, watcher: Watcher, clients: Clients) -> None:
        del watcher
        await clients.stop()
        monkeypatch.setattr(Synchroniser, "run", later)
        await order(cluster, PARTITION, "n1", "n2", "n4")
        mover, readings = planner(cluster, "n1"), []
        read = mover.records.of
        monkeypatch.setattr(mover.records, "of", lambda numbers: readings.append(numbers) or read(numbers))
        for turn in range(28):
            if turn == 3:
                readings.clear()
            await mover.run_once()
            await cluster.clock.sleep(FILLING_MS // 10)
        assert len(readings) == 2
        assert [(one.step, one.left) for one in mover.progress._moves.values()] == [("filling", 3)]
        monkeypatch.setattr(cluster.engine("n1").index, "took", lambda *_: None)
        go_on.set()
        await run_planner(cluster, mover, PARTITION, within_ms=FILLING_MS + 1_000)

    play(story)


async def is_filled(cluster: MemoryCluster, clients: Clients, node: NodeId) -> bool:
    """Whether no record lists a joining node any more."""
    return all([node not in (await cluster.record(name)).inconsistent for name in clients.names])


def test_a_node_that_never_comes_back_is_given_up_and_another_one_takes_its_place() -> None:
    async def story(cluster: MemoryCluster, watcher: Watcher, clients: Clients) -> None:
        await clients.stop()
        mover = planner(cluster, "n1")
        await cluster.engine("n1").membership.set_state(NodeId("n3"), NodeState.DELETING)
        await order(cluster, PARTITION, "n1", "n2", "n4")
        await mover.run_once()
        await cluster.crash("n4")
        await cluster.clock.sleep(5_000)
        await mover.run_once()
        assert N4 in (await cluster.partition(PartitionId(PARTITION))).joining, "it may only restart"
        await cluster.clock.sleep(GIVE_UP_MS)
        await run_planner(cluster, mover, PARTITION)
        assert watcher.switches[-1][1] == ("n1", "n2", "n5")

    play(story)


def test_a_replica_that_is_gone_for_good_is_replaced() -> None:
    async def story(cluster: MemoryCluster, watcher: Watcher, clients: Clients) -> None:
        del watcher
        await cluster.crash("n3")
        cluster.nodes[NodeId("n3")].disk.replicas.clear()
        await cluster.clock.sleep(5_000)
        await order(cluster, PARTITION, "n1", "n2", "n4")
        await run_planner(cluster, planner(cluster, "n1"), PARTITION)
        await clients.stop()
        for name in clients.names:
            await cluster.wait_until_consistent(name)
        await clients.check(["n1", "n2", "n4"])
        await cluster.restart("n3")
        await wait_until_dropped(cluster, PARTITION, "n3")

    play(story)


def test_a_target_that_changes_on_the_way_withdraws_the_node_that_was_being_filled() -> None:
    async def story(cluster: MemoryCluster, watcher: Watcher, clients: Clients) -> None:
        del watcher
        mover = planner(cluster, "n1")
        await order(cluster, PARTITION, "n1", "n2", "n4")
        await mover.run_once()
        assert (await cluster.partition(PartitionId(PARTITION))).joining == ("n4",)
        await order(cluster, PARTITION, "n1", "n2", "n5")
        await run_planner(cluster, mover, PARTITION)
        await end_well(cluster, clients, "n1", "n2", "n5")

    play(story)


def test_a_node_may_come_back_to_a_partition_it_has_just_left() -> None:
    async def story(cluster: MemoryCluster, watcher: Watcher, clients: Clients) -> None:
        mover = planner(cluster, "n1")
        for target in (("n1", "n2", "n4"), ("n1", "n2", "n3"), ("n1", "n3", "n4"), ("n1", "n2", "n3")):
            await order(cluster, PARTITION, *target)
            await run_planner(cluster, mover, PARTITION)
        assert len(watcher.switches) == 4
        await end_well(cluster, clients, "n1", "n2", "n3")

    play(story)


def test_fewer_replicas_wait_until_those_that_stay_are_consistent() -> None:
    async def story(cluster: MemoryCluster, watcher: Watcher, clients: Clients) -> None:
        mover = planner(cluster, "n1")
        await cluster.crash("n2")
        await cluster.clock.sleep(1_000)
        await order(cluster, PARTITION, "n1", "n2", factor=2)
        for _ in range(5):
            await mover.run_once()
        assert watcher.switches == [], "n3 must stay while n2 is behind"
        await cluster.restart("n2")
        await run_planner(cluster, mover, PARTITION)
        await end_well(cluster, clients, "n1", "n2")

    play(story)


@pytest.mark.parametrize("plan", ["swap one", "one less"])
def test_a_step_is_refused_where_a_record_came_to_list_a_node_behind_the_planners_back(plan: str) -> None:
    """All records are seen, none lists anyone; before the step is written, a node dies and a write goes on without."""
    target = PLANS[plan]
    victim = NodeId(target[-1])

    async def story(cluster: MemoryCluster, watcher: Watcher, clients: Clients) -> None:
        await clients.stop()
        name = clients.names[0]
        is_over = False

        async def hook(call: CatalogCall) -> None:
            nonlocal is_over
            is_switch = call.operation == "transact" and any(
                isinstance(write, Put)
                and write.key.startswith(keys.PARTITIONS)
                and decode_partition(write.value).replicas != ("n1", "n2", "n3")
                for write in call.writes
            )
            if is_switch and call.moment is Moment.BEFORE and not is_over:
                is_over = True
                await cluster.crash(victim)
                await cluster.set_ref("n1", name, "f" * 40)
                assert victim in (await cluster.record(name)).inconsistent

        mover = planner(cluster, "n1", hook)
        await order(cluster, PARTITION, *target, factor=len(target))
        for _ in range(20):
            await mover.run_once()
            await cluster.clock.sleep(300)
        assert is_over, "the step was tried"
        assert watcher.switches == [], "and refused"
        await cluster.restart(victim)
        await run_planner(cluster, mover, PARTITION)
        await end_well(cluster, clients, *target)

    play(story)
