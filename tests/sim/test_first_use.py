"""Starts of nodes whose replicas mostly rest: what happened is looked at first, the others before their first use."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace

import pytest

from meshnode.base.errors import Corrupt, MeshError, ReplicaBehind
from meshnode.base.ids import NodeId, PartitionId, RepositoryName
from meshnode.core.keys import online_key, partition_key, record_key
from meshnode.core.nodes import decode_online
from meshnode.core.partition import decode_partition, encode_partition
from meshnode.core.record import encode_record
from meshnode.core.round import ReplicaKey
from meshnode.core.targets import partition_with_target
from meshnode.engine.replica.catalog_age import CatalogOlder
from meshnode.engine.replica.first_look import FirstLook
from meshnode.engine.replica.recovery import Recovery
from meshnode.engine.replica.run_notes import INTERVAL_MS
from meshnode.engine.replica.sweep import Sweeper
from meshnode.ports import OBJECTS_MISSING, Compare, Consistency, ConsistencyLevel, Put, RefChange
from tests.sim.held_calls import held
from tests.sim.memory_cluster import MAIN, MemoryCluster
from tests.sim.pushes import in_pieces, push, push_bytes, request
from tests.sim.test_catalog_age import Backup
from tests.sim.test_cluster import A, B, play

RESTING = tuple(f"demo/r{number}" for number in range(12))
LONG_MS = 4 * INTERVAL_MS


@pytest.fixture
def looks(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Names of the replicas that were looked at, by any node."""
    found: list[str] = []
    right = FirstLook.at_files

    async def at_files(self, key):
        state = self.replicas.disk.store._disk.replicas.get(key)
        found.append("nothing" if state is None else state.state.name)
        return await right(self, key)

    monkeypatch.setattr(FirstLook, "at_files", at_files)
    return found


async def rest(cluster: MemoryCluster) -> None:
    """Some repositories on all nodes, and time enough for notes that nothing happened since."""
    for name in RESTING:
        await cluster.create("n1", name)
    for name in RESTING:
        await cluster.wait_until_consistent(name)
    await cluster.clock.sleep(LONG_MS)


def replica_of(cluster: MemoryCluster, node: str, name: str):
    disk = cluster.nodes[NodeId(node)].disk
    return next(one for one in disk.replicas.values() if one.state.name == name)


async def is_looking(cluster: MemoryCluster, node: str) -> bool:
    (entry,) = await cluster.catalog.get([online_key(NodeId(node))])
    assert entry is not None
    return decode_online(entry.value).is_looking


def test_a_start_looks_at_what_happened_and_later_at_the_others_once(looks: list[str]) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await rest(cluster)
        await cluster.crash("n3")
        await cluster.set_ref("n1", RESTING[4], A)
        looks.clear()
        await cluster.restart("n3")
        assert looks == [RESTING[4]]
        assert await is_looking(cluster, "n3")
        assert (await cluster.wait_until_consistent(RESTING[4], within_ms=5_000)).generation == 2
        while await is_looking(cluster, "n3"):
            await cluster.clock.sleep(100)
        assert sorted(looks) == sorted(RESTING)

    play(story)


def test_after_a_long_absence_repair_comes_to_what_a_start_had_no_time_for(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("meshnode.engine.replica.recovery.FIRST_MAX", 1)

    async def never(_self: Sweeper) -> int:
        return 1

    async def story(cluster: MemoryCluster) -> None:
        await rest(cluster)
        await cluster.crash("n3")
        for name in RESTING[:4]:
            await cluster.set_ref("n1", name, A)
        await cluster.clock.sleep(LONG_MS)  # until nobody tries to tell it of them any more
        monkeypatch.setattr(Sweeper, "sweep", never)
        await cluster.restart("n3")
        for name in RESTING[:4]:
            await cluster.wait_until_consistent(name, within_ms=5_000)

    play(story)


def test_a_start_after_a_busy_time_looks_at_few_and_first_at_what_it_has_missed(
    looks: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("meshnode.engine.replica.recovery.FIRST_MAX", 1)

    async def story(cluster: MemoryCluster) -> None:
        await rest(cluster)
        for name in RESTING:
            await cluster.set_ref("n1", name, A)
            await cluster.wait_until_consistent(name)
        await cluster.crash("n3")
        await cluster.set_ref("n1", RESTING[7], B)
        looks.clear()
        monkeypatch.setattr(Recovery, "_look_at_others", lambda *_: asyncio.sleep(0))
        await cluster.restart("n3")
        assert looks == [RESTING[7]]

    play(story)


def test_a_replica_that_cannot_be_looked_at_keeps_no_other_from_it(monkeypatch: pytest.MonkeyPatch) -> None:
    hindered: set[str] = set()
    looked: set[str] = set()
    right = FirstLook.at_files

    async def at_files(self, key):
        name = self.replicas.disk.store._disk.replicas[key].state.name
        if name in hindered:
            raise MeshError("the catalog holds what this version cannot read")
        looked.add(name)
        return await right(self, key)

    async def story(cluster: MemoryCluster) -> None:
        await rest(cluster)
        await cluster.crash("n3")
        monkeypatch.setattr(FirstLook, "at_files", at_files)
        monkeypatch.setattr("meshnode.engine.replica.sweep.KEYS_AT_ONCE", 2)
        hindered.update(RESTING[:3])
        engine = await cluster.restart("n3")
        await asyncio.wait_for(engine.sweeper.until_swept(), 60)
        assert looked == set(RESTING[3:])
        assert await is_looking(cluster, "n3")
        hindered.clear()
        while await is_looking(cluster, "n3"):
            await cluster.clock.sleep(100)
        assert looked == set(RESTING)

    play(story)


def test_what_a_crash_may_have_interrupted_is_looked_at_before_anything_is_served(looks: list[str]) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await rest(cluster)
        await cluster.set_ref("n1", RESTING[1], A)
        replica_of(cluster, "n3", RESTING[1]).is_unreadable = True
        await cluster.crash("n3")
        looks.clear()
        await cluster.restart("n3")
        assert looks == [RESTING[1]]
        assert NodeId("n3") in (await cluster.record(RESTING[1])).inconsistent
        await cluster.wait_until_consistent(RESTING[1])

    play(story)


HARMS = ("unreadable", "other references", "gone", "older")


async def harm_while_down(cluster: MemoryCluster, harm: str):
    """Have n3 come back with a replica that rests and is damaged; that replica."""
    await rest(cluster)
    assert "ok refs" in await push(cluster, "n1", RESTING[7], [(MAIN, "", A)])
    await cluster.wait_until_consistent(RESTING[7])
    await cluster.clock.sleep(LONG_MS)
    await cluster.crash("n3")
    replica = replica_of(cluster, "n3", RESTING[7])
    if harm == "unreadable":
        replica.is_unreadable = True
    elif harm == "other references":
        replica.refs.clear()
    elif harm == "gone":
        del cluster.nodes[NodeId("n3")].disk.replicas[replica.state.key]
    else:
        replica.state = replace(replica.state, generation=1, round_id=replica.history[0].round_id)
        del replica.history[1:]
        replica.objects.clear()
    await cluster.restart("n3")
    return replica


@pytest.mark.parametrize("harm", HARMS)
@pytest.mark.parametrize("padding", [None, 0, 2 << 20], ids=["by the API", "a small push", "a long push"])
def test_a_write_is_not_judged_by_a_replica_that_nobody_has_looked_at(harm: str, padding: int | None) -> None:
    """It names a commit that the others have."""

    async def write(engine) -> None:
        if padding is None:
            change = RefChange(name="refs/heads/topic", expected="", new=A)
            await engine.writes.update_refs(RESTING[7], [change], request_key="", actor="t")
            return
        body = push_bytes([("refs/heads/topic", "", A)], pack=b"PACK" + bytes(8) + b"b" * 40 + b" " + b"." * padding)
        reply = await engine.transport.receive_pack(request(RESTING[7]), in_pieces(body))
        async for report in reply.body:
            assert OBJECTS_MISSING.encode() not in report

    async def story(cluster: MemoryCluster) -> None:
        await harm_while_down(cluster, harm)
        with pytest.raises(ReplicaBehind):
            await write(cluster.engine("n3"))
        await write(cluster.engine("n1"))
        assert (await cluster.wait_until_consistent(RESTING[7])).generation == 3

    play(story)


@pytest.mark.parametrize("harm", HARMS)
def test_a_damaged_replica_is_found_by_its_first_vote(harm: str) -> None:
    async def story(cluster: MemoryCluster) -> None:
        replica = await harm_while_down(cluster, harm)
        assert not (await cluster.record(RESTING[7])).inconsistent, "nobody has looked at it yet"
        await cluster.crash("n2")
        with pytest.raises(MeshError):
            await cluster.set_ref("n1", RESTING[7], B)  # the vote of n3 would make the quorum
        await cluster.restart("n2")
        await cluster.wait_until_consistent(RESTING[7])
        assert {node.disk.replicas[replica.state.key].state.refs_digest for node in cluster.nodes.values()} == {
            (await cluster.record(RESTING[7])).refs_digest
        }

    play(story)


@pytest.mark.parametrize("target", [("n1", "n3", "n4"), ("n1", "n3")])
def test_a_move_waits_for_the_look_at_its_own_partition_and_for_no_other(
    monkeypatch: pytest.MonkeyPatch, target: tuple[str, ...]
) -> None:
    hindered: set[ReplicaKey] = set()
    right, sweep = FirstLook.at_files, Sweeper.sweep

    async def at_files(self, key):
        if self.site.own == "n3" and key in hindered:
            raise MeshError("the catalog holds what this version cannot read")
        return await right(self, key)

    async def not_at_n3(self: Sweeper) -> int:
        if self._site.own == "n3":  # as among very many replicas: it takes longer than anybody waits
            await asyncio.Event().wait()
        return await sweep(self)

    async def story(cluster: MemoryCluster) -> None:
        await rest(cluster)
        partition = (await cluster.record(RESTING[0])).partition
        monkeypatch.setattr(FirstLook, "at_files", at_files)
        monkeypatch.setattr(Sweeper, "sweep", not_at_n3)
        await cluster.crash("n3")
        lost = replica_of(cluster, "n3", RESTING[0]).state.key
        del cluster.nodes[NodeId("n3")].disk.replicas[lost]
        hindered.add(lost)
        await cluster.restart("n3")
        await retarget(cluster, partition, target)
        await cluster.clock.sleep(20_000)
        assert "n2" in (await cluster.partition(partition)).replicas
        hindered.clear()
        await cluster.clock.sleep(60_000)
        after = await cluster.partition(partition)
        assert (set(after.replicas), after.leaving) == (set(target), ())
        assert lost in cluster.nodes[NodeId("n3")].disk.replicas
        assert lost not in cluster.nodes[NodeId("n2")].disk.replicas
        (entry,) = await cluster.catalog.get([online_key(NodeId("n3"))])
        assert decode_online(entry.value).is_looking
        assert decode_online(entry.value).looked_at == {partition}

    play(story, count=4)


async def retarget(cluster: MemoryCluster, number: PartitionId, wanted: tuple[str, ...]) -> None:
    key = partition_key(number)
    (entry,) = await cluster.catalog.get([key])
    assert entry is not None
    partition = replace(decode_partition(entry.value), factor=len(wanted))
    after = partition_with_target(partition, tuple(NodeId(name) for name in wanted))
    assert await cluster.catalog.transact([Compare(key, entry.revision)], [Put(key, encode_partition(after))])


def lose_note(cluster: MemoryCluster) -> None:
    cluster.nodes[NodeId("n3")].disk.revision = 0


def lose_disk(cluster: MemoryCluster) -> None:
    cluster.nodes[NodeId("n3")].disk.replicas.clear()


def go_back(cluster: MemoryCluster) -> None:
    cluster.nodes[NodeId("n3")].disk.revision = 1_000_000


@pytest.mark.parametrize("change", [lose_note, lose_disk, go_back])
def test_everything_is_looked_at_first_where_the_disk_does_not_fit_the_catalog(
    change: Callable[[MemoryCluster], None],
) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await rest(cluster)
        await cluster.crash("n3")
        change(cluster)
        engine = await cluster.restart("n3")
        assert engine.first_use.is_over
        assert not await is_looking(cluster, "n3")
        for name in RESTING:
            await cluster.wait_until_consistent(name)

    play(story)


def test_a_catalog_that_was_put_back_is_noticed_though_its_revisions_go_on() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await rest(cluster)
        backup = Backup(cluster)
        await cluster.set_ref("n1", RESTING[2], A)
        await cluster.clock.sleep(LONG_MS)
        for node in ("n1", "n2", "n3"):
            await cluster.crash(node)
        backup.restore()
        with pytest.raises(CatalogOlder):
            await cluster.restart("n1")

    play(story)


def test_a_read_of_a_replica_that_was_not_looked_at_waits_for_the_look(looks: list[str]) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await rest(cluster)
        await cluster.crash("n3")
        await cluster.restart("n3")
        looks.clear()
        view = await cluster.read_all("n3", RepositoryName(RESTING[9]))
        assert looks[0] == RESTING[9]
        assert view

    play(story)


def test_what_changes_does_not_wait_for_the_look_at_all_that_rests(looks, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("meshnode.engine.replica.sweep.KEYS_AT_ONCE", 1)

    async def story(cluster: MemoryCluster) -> None:
        await rest(cluster)
        last = max([await cluster.record(name) for name in RESTING], key=lambda record: record.repository)

        async def slowly(_call) -> None:
            await cluster.clock.sleep(50)

        cluster.hooks[NodeId("n3")] = slowly
        await cluster.crash("n3")
        engine = await cluster.restart("n3")
        while not looks:
            await cluster.clock.sleep(10)
        listed = replace(last, inconsistent=frozenset({NodeId("n3")}))
        await cluster.catalog.transact([], [Put(record_key(last.repository), encode_record(listed))])
        await engine.sweeper.until_swept()
        assert sorted(looks) == sorted(RESTING)
        assert looks.index(last.name) < 4

    play(story)


@pytest.mark.parametrize(("pause_ms", "counts"), [(200, {len(RESTING)}), (20, {2, 3, 4})])
def test_the_look_at_all_that_rests_gives_way_to_many_writes_and_ends_all_the_same(
    looks, monkeypatch: pytest.MonkeyPatch, pause_ms: int, counts: set[int]
) -> None:
    monkeypatch.setattr("meshnode.engine.replica.sweep.KEYS_AT_ONCE", 1)
    monkeypatch.setattr("meshnode.engine.replica.sweep.BUSY_PAGE", 1)

    async def story(cluster: MemoryCluster) -> None:
        await rest(cluster)
        await cluster.crash("n3")
        engine = await cluster.restart("n3")
        sweep_ms = engine.sweeper._settings.repair_sweep_ms

        async def write() -> None:
            while True:
                engine.activity.note_write()
                await cluster.clock.sleep(pause_ms)

        writing = asyncio.create_task(write())
        await cluster.clock.sleep(3 * sweep_ms + sweep_ms // 2)
        assert len(looks) in counts
        await cluster.clock.sleep(len(RESTING) * sweep_ms)
        assert not await is_looking(cluster, "n3")
        writing.cancel()

    play(story)


@pytest.mark.parametrize("step", ["_try", "_can_answer", "_replace"])
def test_damage_that_a_read_and_the_first_look_both_meet_does_not_cost_the_new_copy(step: str) -> None:
    async def story(cluster: MemoryCluster) -> None:
        name = RepositoryName(RESTING[7])
        await rest(cluster)
        await cluster.crash("n3")
        replica_of(cluster, "n3", name).is_unreadable = True
        engine = await cluster.restart("n3")
        with held(engine.damaged, step) as is_reached:
            with pytest.raises(Corrupt):
                await engine.reads.view(name, Consistency(ConsistencyLevel.ANY))
            await is_reached.wait()
            await cluster.clock.sleep(LONG_MS)
            record = await cluster.wait_until_consistent(name)
            filled = replica_of(cluster, "n3", name)
            assert not filled.is_unreadable
        await cluster.clock.sleep(LONG_MS)
        assert replica_of(cluster, "n3", name) is filled
        assert await cluster.record(name) == record
        assert not engine.activity.troubles()

    play(story)


def test_a_listed_replica_turns_a_read_down_without_waiting_for_its_first_look(looks: list[str]) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await rest(cluster)
        await cluster.crash("n3")
        await cluster.restart("n3")
        record = await cluster.record(RESTING[5])
        listed = encode_record(replace(record, inconsistent=frozenset({"n3"})))
        await cluster.catalog.transact([], [Put(record_key(record.repository), listed)])
        looks.clear()
        with pytest.raises(ReplicaBehind, match="being repaired"):
            await cluster.read("n3", RESTING[5])
        assert RESTING[5] not in looks

    play(story)
