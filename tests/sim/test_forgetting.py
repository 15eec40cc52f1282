"""Repositories that were deleted long ago leave the catalog, and never while a disk has something of them."""

from __future__ import annotations

import asyncio
import copy
from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress
from random import Random

import pytest

from meshnode.base.errors import Corrupt, Fenced, MeshError, PeerUnavailable
from meshnode.base.ids import Generation, NodeId, PartitionId, RepositoryId, RepositoryName
from meshnode.config import RepositorySettings
from meshnode.core import keys
from meshnode.core.record import Record, RepositoryState, decode_record
from meshnode.engine.ground.ranges import read_all
from meshnode.engine.replica import forgetting
from meshnode.engine.replica.forgetting import LOOK_MS, Forgetter
from meshnode.engine.replica.run_notes import INTERVAL_MS
from meshnode.ports import Delete, Deleted, Heartbeat, InitialPositions, Put, Scope
from meshnode.wire.events import told_by
from tests.sim.memory_cluster import MAIN, MemoryCluster
from tests.sim.virtual_time import run_virtual
from tests.unit.core.builders import a_round

NAME, OTHER = "demo/one", "demo/two"
KEPT_MS = 20_000
A = "a" * 40


def play(story: Callable[[MemoryCluster], Awaitable[None]], *, nodes: int = 3, seed: int = 0, **kept: int) -> None:
    """Run a story that begins with a repository of one branch."""

    async def run() -> None:
        cluster = MemoryCluster([f"n{number}" for number in range(1, nodes + 1)], seed=seed)
        cluster.repositories = RepositorySettings(**{"deleted_kept_ms": 0, **kept})
        await cluster.start()
        try:
            await cluster.create("n1", NAME, MAIN)
            await cluster.set_ref("n1", NAME, A)
            await story(cluster)
            assert not cluster.refused
        finally:
            await cluster.stop()

    run_virtual(run())


def forgetter(cluster: MemoryCluster, at: str = "n1") -> Forgetter:
    engine = cluster.engine(at)
    return Forgetter(
        site=engine.site,
        membership=engine.membership,
        peers=engine.peers,
        store=engine.world.disk.store,
        settings=RepositorySettings(forget_after_ms=KEPT_MS),
    )


async def forget(cluster: MemoryCluster) -> int:
    """Let all that is deleted by now become old, and forget it."""
    await cluster.clock.sleep(KEPT_MS // 4)
    gone = await forgetter(cluster).run_once()
    await cluster.clock.sleep(KEPT_MS)
    return gone + await forgetter(cluster).run_once()


async def delete(cluster: MemoryCluster, name: str = NAME, at: str = "n1") -> Record:
    return (await cluster.engine(at).writes.delete(RepositoryName(name), request_key="", actor="ann")).record


async def fork(cluster: MemoryCluster, source: str, name: str, at: str = "n1") -> Record:
    writes = cluster.engine(at).writes
    return (await writes.fork(RepositoryName(source), RepositoryName(name), request_key="", actor="ann")).record


async def records(cluster: MemoryCluster) -> dict[RepositoryId, Record]:
    found = [decode_record(entry.value) for entry in await read_all(cluster.catalog, keys.RECORDS)]
    return {record.repository: record for record in found}


def test_only_what_was_deleted_long_enough_ago_is_forgotten() -> None:
    async def story(cluster: MemoryCluster) -> None:
        early, late = [(await fork(cluster, NAME, name)).repository for name in ("task/early", "task/late")]
        await delete(cluster, "task/early")
        assert await forgetter(cluster).run_once() == 0
        await delete(cluster, "task/late")
        await cluster.clock.sleep(KEPT_MS - 1_000)
        assert await forgetter(cluster).run_once() == 0
        await cluster.clock.sleep(1_000)
        assert await forgetter(cluster).run_once() == 1
        assert (early in await records(cluster), late in await records(cluster)) == (False, True)
        assert await cluster.read("n2", NAME) == A

    play(story)


@pytest.mark.parametrize("forget_after_ms", [0, KEPT_MS])
def test_nodes_forget_by_themselves_where_the_setting_says_so(forget_after_ms: int) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await delete(cluster)
        await cluster.clock.sleep(2 * LOOK_MS + 10_000)
        assert bool(await records(cluster)) == (not forget_after_ms)
        assert ((await cluster.catalog.get([keys.FORGETTING])) == [None]) == (not forget_after_ms)

    play(story, forget_after_ms=forget_after_ms)


def test_what_can_be_brought_back_is_not_forgotten_though_no_disk_has_it() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await delete(cluster)
        await cluster.clock.sleep(KEPT_MS)
        for node in cluster.nodes.values():
            node.disk.replicas.clear()
        assert await forget(cluster) == 0

    play(story, deleted_kept_ms=3_600_000)


def test_nothing_is_forgotten_while_a_node_is_away() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.crash("n3")
        await delete(cluster)
        with pytest.raises(PeerUnavailable):
            await forget(cluster)
        assert await records(cluster)
        await cluster.restart("n3")
        assert await forget(cluster) == 1
        assert not cluster.nodes["n3"].disk.replicas

    play(story)


def test_a_copy_on_any_disk_keeps_the_record_and_all_tombstones(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(cluster: MemoryCluster) -> None:
        stale = copy.deepcopy(cluster.nodes["n1"].disk.replicas)
        await delete(cluster)
        await cluster.clock.sleep(KEPT_MS)
        cluster.nodes["n4"].disk.replicas.update(stale)  # no member, and nothing makes it look
        store, dropped = cluster.engine("n2").world.disk.store, []

        async def watched(asked, *, is_look, real=store.forget):
            dropped.extend([] if is_look else asked)
            return await real(asked, is_look=is_look)

        monkeypatch.setattr(store, "forget", watched)
        assert (await forget(cluster), dropped) == (0, [])
        cluster.nodes["n4"].disk.replicas.clear()
        assert (await forget(cluster), dropped) == (1, list(stale))

    play(story, nodes=4)


def test_a_family_is_forgotten_from_its_youngest_on() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await fork(cluster, NAME, "task/child")
        await fork(cluster, "task/child", "task/grandchild")
        for name in (NAME, "task/child"):
            await delete(cluster, name)
        assert await forget(cluster) == 0
        assert await cluster.read("n2", "task/grandchild") == A
        await delete(cluster, "task/grandchild")
        left = []
        for _ in range(3):
            await forget(cluster)
            left.append(sorted(record.name for record in (await records(cluster)).values()))
        assert left == [[NAME, "task/child"], [NAME], []]
        assert await read_all(cluster.catalog, keys.FORKS) == []

    play(story)


def test_more_than_one_question_and_transaction_take_go(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(cluster: MemoryCluster) -> None:
        for number in range(75):
            await fork(cluster, NAME, f"task/{number}")
            await delete(cluster, f"task/{number}")
        assert await forget(cluster) == 75
        assert len(await records(cluster)) == 1

    monkeypatch.setattr(forgetting, "ASKED_MAX", 70)
    play(story)


def test_a_record_that_cannot_be_read_may_name_any_other_and_keeps_all() -> None:
    async def story(cluster: MemoryCluster) -> None:
        old = await delete(cluster)
        await cluster.catalog.transact([], [Put(keys.RECORDS + "f" * 32, b'{"v":999}')])
        with pytest.raises(Corrupt):
            await forget(cluster)
        assert await cluster.catalog.get([keys.record_key(old.repository)]) != [None]

    play(story)


@pytest.mark.parametrize("forget_after_ms", [0, 2 * KEPT_MS])
def test_a_setting_that_is_raised_ends_the_pass(forget_after_ms: int, monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await delete(cluster)
        working = forgetter(cluster)
        await working.run_once()
        await cluster.clock.sleep(KEPT_MS)

        async def raising(*_, **__):
            working.settings = RepositorySettings(forget_after_ms=forget_after_ms)
            return []

        monkeypatch.setattr(working.store, "forget", raising)
        with pytest.raises(Fenced, match="was changed"):
            await working.run_once()
        assert await records(cluster)

    play(story)


def test_a_disk_from_before_a_forgotten_delete_has_its_copy_set_aside() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", OTHER, MAIN)
        await cluster.clock.sleep(2 * INTERVAL_MS + 1_000)
        backup = copy.deepcopy(cluster.nodes["n3"].disk)
        old = await delete(cluster)
        await cluster.set_ref("n1", OTHER, A)
        assert await forget(cluster) == 1
        await cluster.crash("n3")
        cluster.nodes["n3"].disk = backup
        engine = await cluster.restart("n3")
        await engine.age.check()
        assert old.key not in backup.replicas
        assert old.key in [key for key, _, _ in backup.damaged]
        await cluster.wait_until_consistent(OTHER)

    play(story)


def test_such_a_disk_keeps_its_vote_for_a_create_that_has_no_record_yet() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await delete(cluster)
        assert await forget(cluster) == 1
        await cluster.crash("n3")
        disk = cluster.nodes["n3"].disk
        disk.revision = 1
        await cluster.open_stores(NodeId("n3")).store.prepare(a_round(0, home=PartitionId(0), edits=()))
        await cluster.restart("n3")
        assert not disk.damaged

    play(story)


def test_a_note_that_cannot_be_read_keeps_no_node_from_starting() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.clock.sleep(2 * INTERVAL_MS + 1_000)
        await cluster.catalog.transact([], [Put(keys.FORGETTING, b"{")])
        await cluster.crash("n3")
        await cluster.restart("n3")
        assert await cluster.read("n3", NAME) == A
        with pytest.raises(Corrupt):
            await forgetter(cluster).run_once()

    play(story)


def test_a_catalog_that_went_back_is_still_noticed_where_something_was_forgotten() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await delete(cluster)
        assert await forget(cluster) == 1
        new = (await cluster.create("n1", OTHER, MAIN)).record
        await cluster.clock.sleep(2 * INTERVAL_MS + 1_000)
        await cluster.stop()
        await cluster.catalog.transact([], [Delete(keys.record_key(new.repository))])
        with pytest.raises(MeshError, match="catalog is older"):
            await (await cluster.restart("n3")).age.check()
        assert new.key in cluster.nodes["n3"].disk.replicas

    play(story)


def test_a_follower_that_slept_until_a_delete_was_forgotten_is_told_of_it() -> None:
    async def story(cluster: MemoryCluster) -> None:
        seen, alive = await cluster.record(NAME), (await cluster.create("n1", OTHER, MAIN)).record
        points = {seen.repository: seen.generation, alive.repository: alive.generation}
        await delete(cluster)
        assert await forget(cluster) == 1
        async with aclosing(cluster.engine("n2").feed.watch(Scope(prefix="demo/"), points, 1_000)) as events:
            told, after = await anext(events), await anext(events)
        assert isinstance(told, Deleted)
        assert (told.position.repository, told.position.generation) == (seen.repository, seen.generation + 1)
        assert told_by(told) == []
        assert isinstance(after, Heartbeat)

    play(story)


def test_an_unknown_resume_point_is_no_delete_where_nothing_was_forgotten() -> None:
    async def story(cluster: MemoryCluster) -> None:
        points = {RepositoryId("e" * 32): Generation(3)}
        async with aclosing(cluster.engine("n2").feed.watch(Scope(prefix="none/"), points, 1_000)) as events:
            assert isinstance(await anext(events), Heartbeat)

    play(story)


def test_a_record_that_vanishes_without_a_delete_is_told_to_no_follower() -> None:
    async def story(cluster: MemoryCluster) -> None:
        alive = await cluster.record(NAME)
        async with aclosing(cluster.engine("n2").feed.watch(Scope(), None, 1_000)) as events:
            assert isinstance(await anext(events), InitialPositions)
            await cluster.catalog.transact([], [Delete(keys.record_key(alive.repository))])
            assert [type(await anext(events)) for _ in range(2)] == [Heartbeat] * 2

    play(story)


async def churn(cluster: MemoryCluster, chance: Random, steps: int) -> None:
    """Make, fork and delete repositories while nodes die and come back, and any of them forgets."""
    names, passes = [NAME], []
    for step in range(steps):
        at, name, draw = chance.choice(cluster.running()), f"task/{step}", chance.random()
        with suppress(MeshError):
            if draw < 0.15:
                await toggle(cluster, chance.choice(list(cluster.nodes)))
            elif draw < 0.4:
                passes.append(cluster.engine(at).supervisor.spawn("forgetting", try_to_forget(cluster, at)))
            elif draw < 0.7 or not names:
                names.append(name)
                await (fork(cluster, chance.choice(names), name, at) if draw < 0.6 else cluster.create(at, name, MAIN))
            else:
                await delete(cluster, names.pop(chance.randrange(len(names))), at)
        await cluster.clock.sleep(chance.choice([0, 10, KEPT_MS // 4]))
        known = await records(cluster)
        for node, one in cluster.nodes.items():
            lost = [
                key for key, held in one.disk.replicas.items() if held.state.generation and key.repository not in known
            ]
            assert not lost, f"{node} has what the catalog has forgotten"
    await asyncio.gather(*passes, return_exceptions=True)


async def toggle(cluster: MemoryCluster, node: NodeId) -> None:
    """Bring back who is away, or else take `node` away."""
    away = [one for one in cluster.nodes if one not in cluster.running()]
    await (cluster.restart(away[0]) if away else cluster.crash(node))


async def try_to_forget(cluster: MemoryCluster, at: str) -> None:
    with suppress(MeshError):
        await forgetter(cluster, at).run_once()


@pytest.mark.parametrize("seed", range(6))
def test_under_churn_and_crashes_no_disk_has_what_is_forgotten_and_all_that_can_go_goes(seed: int) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await churn(cluster, Random(seed), 80)
        if len(cluster.running()) < len(cluster.nodes):
            await toggle(cluster, NodeId("n1"))
        await cluster.clock.sleep(KEPT_MS)
        while await forget(cluster):
            pass
        left = await records(cluster)
        needed = [record for record in left.values() if record.state is RepositoryState.ACTIVE]
        for record in needed:
            needed += [left[record.fork_parent]] if record.fork_parent else []
        assert {record.repository for record in needed} == left.keys()
        for node in cluster.nodes:
            await cluster.engine(node).age.check()

    play(story, seed=seed)
