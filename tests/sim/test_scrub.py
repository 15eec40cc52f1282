"""Damage met by a scrub, on memory adapters: noticed, out of the record, kept aside, filled again."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from copy import deepcopy
from dataclasses import replace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from meshnode.base.errors import (
    CatalogUnavailable,
    Corrupt,
    Hindered,
    MeshError,
    Overloaded,
    PeerUnavailable,
    ReplicaBehind,
)
from meshnode.base.ids import NodeId, ObjectId, RefValue, RepositoryId, RepositoryName
from meshnode.catalog.memory import CatalogCall
from meshnode.config import ScrubSettings
from meshnode.core import keys
from meshnode.core.record import Record, encode_record, record_excluding
from meshnode.core.round import ReplicaKey
from meshnode.core.scrub import Verdict
from meshnode.engine.replica import scrubber
from meshnode.git.memory.disk import MemoryReplica
from meshnode.ports import Put, RepairProgress, ScrubReport, Trouble, WriteResult
from meshnode.telemetry.logs import CONTEXT, bound
from tests.sim.held_calls import held
from tests.sim.memory_cluster import MAIN, MemoryCluster
from tests.sim.virtual_time import run_virtual

A, B, C = "a" * 40, "b" * 40, "c" * 40
NAME = "demo/one"

Story = Callable[[MemoryCluster], Awaitable[None]]


def play(story: Story) -> None:
    async def run() -> None:
        cluster = MemoryCluster(["n1", "n2", "n3"])
        await cluster.start()
        try:
            await cluster.create("n1", NAME)
            await cluster.set_ref("n1", NAME, A)
            await cluster.set_ref("n1", NAME, B)
            await cluster.wait_until_consistent(NAME)
            await story(cluster)
        finally:
            await cluster.stop()

    run_virtual(run())


async def key_of(cluster: MemoryCluster) -> ReplicaKey:
    record = await cluster.record(NAME)
    return record.key


async def replica_of(cluster: MemoryCluster, node: str) -> MemoryReplica:
    return cluster.nodes[NodeId(node)].disk.replicas[await key_of(cluster)]


async def scrub(cluster: MemoryCluster, node: str) -> ScrubReport:
    return await cluster.engine(node).scrubber.scrub(await key_of(cluster))


async def until_damaged(cluster: MemoryCluster, node: str) -> None:
    """Until the replica is out of use."""
    while not cluster.engine(node).activity.is_damaged(await key_of(cluster)):
        await cluster.clock.sleep(10)


def edit_reference(replica: MemoryReplica) -> None:
    replica.refs[MAIN] = RefValue(C)
    replica.objects.add(ObjectId(C))


def lose_object(replica: MemoryReplica) -> None:
    replica.objects.discard(ObjectId(B))


def flip_byte(replica: MemoryReplica) -> None:
    replica.problems.append("error: packfile is damaged")


def lose_state(replica: MemoryReplica) -> None:
    replica.is_unreadable = True


@pytest.mark.parametrize("harm", [edit_reference, lose_object, flip_byte, lose_state])
def test_damage_is_found_set_aside_and_repaired(harm: Callable[[MemoryReplica], None]) -> None:
    async def story(cluster: MemoryCluster) -> None:
        harm(await replica_of(cluster, "n2"))
        report = await scrub(cluster, "n2")
        assert report.verdict is Verdict.DAMAGED
        assert report.findings
        assert report.kept
        disk = cluster.nodes[NodeId("n2")].disk
        assert len(disk.damaged) == 1
        await cluster.wait_until_consistent(NAME)
        assert await cluster.read("n2", NAME) == B
        assert (await scrub(cluster, "n2")).verdict is Verdict.SOUND
        assert (await scrub(cluster, "n1")).verdict is Verdict.SOUND

    play(story)


def test_a_directory_rolled_back_under_a_running_node_is_found() -> None:
    async def story(cluster: MemoryCluster) -> None:
        disk = cluster.nodes[NodeId("n2")].disk
        key = await key_of(cluster)
        old = deepcopy(disk.replicas[key])
        await cluster.set_ref("n1", NAME, C)
        await cluster.wait_until_consistent(NAME)
        disk.replicas[key] = old
        report = await scrub(cluster, "n2")
        assert report.verdict is Verdict.DAMAGED
        assert "rolled back" in report.findings[0]
        await cluster.wait_until_consistent(NAME)
        assert await cluster.read("n2", NAME) == C

    play(story)


def test_a_directory_rolled_back_while_the_node_was_down_is_set_aside_at_its_start() -> None:
    async def story(cluster: MemoryCluster) -> None:
        disk = cluster.nodes[NodeId("n2")].disk
        key = await key_of(cluster)
        old = deepcopy(disk.replicas[key])
        await cluster.set_ref("n1", NAME, C)
        await cluster.wait_until_consistent(NAME)
        await cluster.crash("n2")
        disk.replicas[key] = old
        await cluster.restart("n2")
        assert len(disk.damaged) == 1
        await cluster.wait_until_consistent(NAME)
        assert await cluster.read("n2", NAME) == C

    play(story)


def test_a_lost_directory_is_found_and_filled_although_nothing_can_be_kept() -> None:
    async def story(cluster: MemoryCluster) -> None:
        disk = cluster.nodes[NodeId("n3")].disk
        del disk.replicas[await key_of(cluster)]
        report = await scrub(cluster, "n3")
        assert report.verdict is Verdict.DAMAGED
        assert not report.kept
        await cluster.wait_until_consistent(NAME)

    play(story)


def test_the_background_finds_an_edited_reference_without_being_asked() -> None:
    async def story(cluster: MemoryCluster) -> None:
        edit_reference(await replica_of(cluster, "n3"))
        await cluster.clock.sleep(61_000)
        assert len(cluster.nodes[NodeId("n3")].disk.damaged) == 1
        await cluster.wait_until_consistent(NAME)
        assert await cluster.read("n3", NAME) == B

    play(story)


def test_the_background_looks_at_a_replica_too_damaged_to_be_tidied(monkeypatch) -> None:
    async def story(cluster: MemoryCluster) -> None:
        monkeypatch.setattr(cluster.engine("n3").replicas.disk.store, "purge", AsyncMock(side_effect=Corrupt("bad")))
        edit_reference(await replica_of(cluster, "n3"))
        await cluster.clock.sleep(61_000)
        assert len(cluster.nodes[NodeId("n3")].disk.damaged) == 1

    play(story)


def test_the_background_reads_objects_too() -> None:
    async def story(cluster: MemoryCluster) -> None:
        flip_byte(await replica_of(cluster, "n3"))
        await cluster.clock.sleep(120_000)
        assert not cluster.nodes[NodeId("n3")].disk.damaged, "its time has not come"
        cluster.engine("n3").scrubber._settings = ScrubSettings(interval_ms=60_000)
        await cluster.clock.sleep(63_000)
        assert len(cluster.nodes[NodeId("n3")].disk.damaged) == 1
        await cluster.wait_until_consistent(NAME)

    play(story)


def test_a_damaged_replica_serves_nothing_until_it_is_replaced() -> None:
    async def story(cluster: MemoryCluster) -> None:
        flip_byte(await replica_of(cluster, "n2"))
        down = True

        async def hook(call: CatalogCall) -> None:
            if down and call.operation == "transact":
                raise CatalogUnavailable("down")

        cluster.engine("n2").world.catalog.hook = hook  # type: ignore[attr-defined]
        asked = asyncio.ensure_future(scrub(cluster, "n2"))
        await until_damaged(cluster, "n2")
        with pytest.raises(ReplicaBehind, match="damaged"):
            await cluster.read("n2", NAME)
        down = False
        assert (await asked).verdict is Verdict.DAMAGED
        await cluster.wait_until_consistent(NAME)

    play(story)


def test_the_last_replica_the_record_believes_in_is_left_where_it_is() -> None:
    async def story(cluster: MemoryCluster) -> None:
        for node in ("n2", "n3"):
            await cluster.crash(node)
        flip_byte(await replica_of(cluster, "n1"))
        await exclude_by_hand(cluster, "n2", "n3")
        report = await scrub(cluster, "n1")
        assert report.verdict is Verdict.DAMAGED
        assert "left in place" in report.action
        assert not (await cluster.record(NAME)).inconsistent >= {"n1"}
        assert not cluster.nodes[NodeId("n1")].disk.damaged

    play(story)


NODES = ("n1", "n2", "n3")


@pytest.mark.parametrize("harm", [flip_byte, lose_object])
def test_replicas_that_are_all_damaged_stay_in_use_and_are_told(harm: Callable[[MemoryReplica], None]) -> None:
    """Each looked at a record that believed in the others, and took itself out: there was nothing left to read."""

    async def story(cluster: MemoryCluster) -> None:
        for node in NODES:
            harm(await replica_of(cluster, node))
        reports = await asyncio.gather(*(scrub(cluster, node) for node in NODES))
        assert {report.verdict for report in reports} == {Verdict.DAMAGED}
        assert all("left in place" in report.action for report in reports)
        await cluster.clock.sleep(120_000)
        assert (await cluster.record(NAME)).inconsistent == frozenset()
        for node in NODES:
            assert await cluster.read(node, NAME) == B
            (trouble,) = cluster.engine(node).activity.troubles()
            assert (trouble.trouble, trouble.is_serving) == (Trouble.DAMAGED, True)
        assert (await cluster.set_ref("n1", NAME, C)).record.inconsistent == frozenset()

    play(story)


class SilentPeers:
    """Nobody answers; while they are asked, a vote finds the damage too."""

    def __init__(self, on_asked: Callable[[], None]) -> None:
        self.on_asked = on_asked
        self.asked = 0

    async def describe(self, node: NodeId, key: ReplicaKey, *, deep: bool) -> None:
        assert deep
        self.asked += 1
        if self.asked == 1:
            self.on_asked()
        raise PeerUnavailable("node did not answer", node=node, repository=key.repository)


def test_a_replica_that_stays_is_in_use_though_its_damage_was_found_twice() -> None:
    """It was out of use for ever: the second time had taken it out, and the first look ended with leaving it."""

    async def story(cluster: MemoryCluster) -> None:
        engine, key = cluster.engine("n1"), await key_of(cluster)
        flip_byte(await replica_of(cluster, "n1"))
        right = engine.damaged.peers
        silent: Any = SilentPeers(lambda: engine._on_damaged(key, "found by a vote"))
        engine.damaged.peers = silent
        removal = await engine.damaged.take_out(key, "found by a scrub")
        assert not removal.is_out
        await cluster.clock.sleep(1_000)
        assert not engine.activity.is_damaged(key)
        assert await cluster.read("n1", NAME) == B
        engine.damaged.peers = right
        assert (await engine.damaged.take_out(key, "found once more")).is_out

    play(story)


@pytest.mark.parametrize(
    ("gone", "listed", "may_forget"),
    [(["n2", "n3"], [], False), (["n3"], [], True), (["n2", "n3"], ["n2", "n3"], True)],
)
def test_a_history_is_not_cut_because_nobody_answers(gone, listed, may_forget, monkeypatch) -> None:
    async def story(cluster: MemoryCluster) -> None:
        for node in ("n1", "n2"):
            flip_byte(await replica_of(cluster, node))
        for node in gone:
            await cluster.crash(node)
        await exclude_by_hand(cluster, *listed)
        mend = AsyncMock(return_value=[])
        monkeypatch.setattr(cluster.engine("n1").replicas.disk.store, "mend", mend)
        assert "left in place" in (await scrub(cluster, "n1")).action
        mend.assert_awaited_once_with(await key_of(cluster), may_forget=may_forget)

    play(story)


def test_damaged_replicas_are_replaced_as_soon_as_one_is_sound_again() -> None:
    async def story(cluster: MemoryCluster) -> None:
        for node in NODES:
            flip_byte(await replica_of(cluster, node))
        await asyncio.gather(*(scrub(cluster, node) for node in NODES))
        (await replica_of(cluster, "n3")).problems.clear()  # somebody put the file back
        await cluster.clock.sleep(200_000)
        await cluster.wait_until_consistent(NAME)
        assert [len(cluster.nodes[NodeId(node)].disk.damaged) for node in NODES] == [1, 1, 0]
        assert all(not cluster.engine(node).activity.troubles() for node in NODES)

    play(story)


def test_two_damaged_replicas_are_both_replaced_from_the_third() -> None:
    async def story(cluster: MemoryCluster) -> None:
        for node in ("n1", "n3"):
            flip_byte(await replica_of(cluster, node))
        reports = await asyncio.gather(*(scrub(cluster, node) for node in NODES))
        assert [bool(report.kept) for report in reports] == [True, False, True]
        await cluster.wait_until_consistent(NAME)
        assert {(await scrub(cluster, node)).verdict for node in NODES} == {Verdict.SOUND}

    play(story)


def test_a_replica_stays_where_the_sound_one_leaves_before_it_is_listed() -> None:
    """What was true when it was asked no longer is when the record is written."""

    async def story(cluster: MemoryCluster) -> None:
        async def meanwhile(call: CatalogCall) -> None:
            nonlocal is_over
            if call.operation == "transact" and not is_over:
                is_over = True
                await exclude_by_hand(cluster, "n2", "n3")

        is_over = True
        cluster.hooks[NodeId("n1")] = meanwhile
        await cluster.crash("n1")
        await cluster.restart("n1")
        await cluster.wait_until_consistent(NAME)
        flip_byte(await replica_of(cluster, "n1"))
        is_over = False
        report = await scrub(cluster, "n1")
        assert is_over
        assert report.verdict is Verdict.DAMAGED
        assert len((await cluster.record(NAME)).inconsistent) < 3

    play(story)


def test_a_read_that_fails_has_the_replica_looked_at_and_replaced() -> None:
    async def story(cluster: MemoryCluster) -> None:
        engine, key = cluster.engine("n2"), await key_of(cluster)
        engine.reads.report_damage(key, "git could not serve the fetch")
        await cluster.clock.sleep(10_000)
        assert not cluster.nodes[NodeId("n2")].disk.damaged  # the reader's own fault
        flip_byte(await replica_of(cluster, "n2"))
        engine.reads.report_damage(key, "git could not serve the fetch")
        await cluster.clock.sleep(10_000)
        assert len(cluster.nodes[NodeId("n2")].disk.damaged) == 1
        await cluster.wait_until_consistent(NAME)

    play(story)


def test_replicas_that_were_all_set_aside_come_back_by_themselves() -> None:
    """As an earlier version left them: everyone is listed, and the data is in `damaged/`."""

    async def story(cluster: MemoryCluster) -> None:
        key = await key_of(cluster)
        await exclude_by_hand(cluster, *NODES)
        for node in NODES:
            flip_byte(await replica_of(cluster, node))
            await cluster.engine(node).repairer.set_aside(key, "objects are damaged")
        await cluster.clock.sleep(60_000)
        assert (await cluster.record(NAME)).inconsistent == frozenset()
        for node in NODES:
            assert await cluster.read(node, NAME) == B
            assert [one.is_serving for one in cluster.engine(node).activity.troubles()] == [True]
        await cluster.set_ref("n2", NAME, C)

    play(story)


def test_a_copy_comes_back_where_no_peer_can_give_all_that_is_needed() -> None:
    async def story(cluster: MemoryCluster) -> None:
        for node in NODES:
            lose_object(await replica_of(cluster, node))
        await exclude_by_hand(cluster, "n2")
        await cluster.engine("n2").repairer.set_aside(await key_of(cluster), "objects are missing")
        await cluster.wait_until_consistent(NAME)
        assert cluster.nodes[NodeId("n2")].disk.damaged == []
        assert await cluster.read("n2", NAME) == B

    play(story)


async def exclude_by_hand(cluster: MemoryCluster, *nodes: str) -> None:
    record = await cluster.record(NAME)
    for node in nodes:
        record = record_excluding(record, NodeId(node))
    await cluster.catalog.transact([], [Put(keys.record_key(record.repository), encode_record(record))])


def test_a_scrub_amid_writes_finds_nothing() -> None:
    async def story(cluster: MemoryCluster) -> None:
        async def write() -> None:
            for number in range(1, 60):
                await cluster.set_ref("n1", NAME, f"{number:040x}")

        writing = asyncio.ensure_future(write())
        while not writing.done():
            for node in cluster.nodes:
                assert (await scrub(cluster, node)).verdict is not Verdict.DAMAGED
            await cluster.clock.sleep(5)
        await writing
        assert not any(node.disk.damaged for node in cluster.nodes.values())

    play(story)


def test_two_who_ask_at_once_share_one_scrub_and_one_who_leaves_does_not_end_it() -> None:
    async def story(cluster: MemoryCluster) -> None:
        flip_byte(await replica_of(cluster, "n2"))
        first = asyncio.ensure_future(scrub(cluster, "n2"))
        second = asyncio.ensure_future(scrub(cluster, "n2"))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        first.cancel()
        assert (await second).verdict is Verdict.DAMAGED
        assert len(cluster.nodes[NodeId("n2")].disk.damaged) == 1

    play(story)


def test_scrubs_beyond_the_bound_are_refused() -> None:
    async def story(cluster: MemoryCluster) -> None:
        engine = cluster.engine("n2")
        key = await key_of(cluster)
        others = [
            asyncio.ensure_future(engine.scrubber.scrub(ReplicaKey(key.home, f"{number:032x}")))  # type: ignore[arg-type]
            for number in range(scrubber.WAITING_MAX)
        ]
        await asyncio.sleep(0)
        with pytest.raises(Overloaded):
            await engine.scrubber.scrub(key)
        for other in others:
            assert (await other).verdict is Verdict.SOUND

    play(story)


def test_a_scrub_without_the_catalog_says_so() -> None:
    async def story(cluster: MemoryCluster) -> None:
        async def hook(_call: CatalogCall) -> None:
            raise CatalogUnavailable("down")

        cluster.engine("n2").world.catalog.hook = hook  # type: ignore[attr-defined]
        with pytest.raises(CatalogUnavailable):
            await scrub(cluster, "n2")
        cluster.engine("n2").world.catalog.hook = None  # type: ignore[attr-defined]
        assert (await scrub(cluster, "n2")).verdict is Verdict.SOUND

    play(story)


def test_the_background_pauses_for_as_long_as_the_rate_wants() -> None:
    async def story(cluster: MemoryCluster) -> None:
        engine = cluster.engine("n2")
        key = await key_of(cluster)
        for number in range(10_000):
            (await replica_of(cluster, "n2")).objects.add(ObjectId(f"{number:040x}"))
        size_bytes = await engine.replicas.disk.reader.size_bytes(key)
        assert size_bytes < scrubber.REPLICA_BYTES  # very many small ones must not take the processor for themselves
        slow = scrubber.Scrubber(
            site=engine.site,
            records=engine.records,
            replicas=engine.replicas,
            damaged=engine.damaged,
            activity=engine.activity,
            settings=ScrubSettings(bytes_per_s_max=1 << 16),
        )
        began_ms = cluster.clock.monotonic_ms()
        await slow._scrub_quietly(key, is_deep=True)
        took_ms = cluster.clock.monotonic_ms() - began_ms
        assert took_ms >= (size_bytes + scrubber.REPLICA_BYTES) * 1_000 // (1 << 16)
        began_ms = cluster.clock.monotonic_ms()
        await slow._scrub_quietly(key, is_deep=False)
        await slow._scrub_quietly(ReplicaKey(key.home, RepositoryId("e" * 32)), is_deep=True)  # deleted meanwhile
        assert cluster.clock.monotonic_ms() - began_ms < 100

    play(story)


@pytest.mark.parametrize("error", [Hindered("git was killed"), Overloaded("cannot start git now")])
def test_a_look_that_git_cannot_end_says_so_and_the_replica_stays(error) -> None:
    async def story(cluster: MemoryCluster) -> None:
        reader = cluster.engine("n2").replicas.disk.reader
        inspect = reader.inspect

        async def killed(key: ReplicaKey, *, is_deep: bool) -> Any:
            if is_deep:
                raise error
            return await inspect(key, is_deep=False)

        reader.inspect = killed
        report = await scrub(cluster, "n2")
        assert (report.verdict, list(report.findings)) == (Verdict.UNFINISHED, [error.message])
        assert not (await cluster.record(NAME)).inconsistent

    play(story)


def test_a_replica_under_repair_is_left_alone() -> None:
    async def story(cluster: MemoryCluster) -> None:
        flip_byte(await replica_of(cluster, "n2"))
        key, activity = await key_of(cluster), cluster.engine("n2").activity
        activity.note_repair(RepairProgress(key=key, phase="test", percent=-1, source=None))
        report = await scrub(cluster, "n2")
        assert (report.verdict, report.action) == (Verdict.UNFINISHED, "left to repair")
        assert not cluster.nodes[NodeId("n2")].disk.damaged
        activity.note_repair_over(key)
        assert (await scrub(cluster, "n2")).verdict is Verdict.DAMAGED
        await cluster.wait_until_consistent(NAME)

    play(story)


@pytest.mark.parametrize("nodes", [["n2"], ["n1", "n2", "n3"]])
@pytest.mark.parametrize("is_whole", [True, False])
def test_a_replica_whose_disk_was_away_stays_if_all_of_it_can_be_read_again(nodes: list[str], is_whole: bool) -> None:
    async def story(cluster: MemoryCluster) -> None:
        key, replicas = await key_of(cluster), {node: await replica_of(cluster, node) for node in nodes}
        for node, replica in replicas.items():
            replica.is_unreadable = cluster.nodes[NodeId(node)].disk.is_full = True
            assert (await scrub(cluster, node)).action.startswith("out of use")
        if not is_whole:
            flip_byte(replicas["n2"])
        for node, replica in replicas.items():
            replica.is_unreadable = cluster.nodes[NodeId(node)].disk.is_full = False
        await cluster.clock.sleep(30_000)
        assert [name for name, node in cluster.nodes.items() if node.disk.damaged] == ["n2"] * (not is_whole)
        assert not (await cluster.record(NAME)).inconsistent
        assert not any(cluster.engine(node).activity.trouble_of(key, Trouble.DAMAGED) for node in nodes)

    play(story)


def test_a_disk_that_spoils_every_copy_is_given_new_ones_ever_more_slowly(monkeypatch) -> None:
    async def story(cluster: MemoryCluster) -> None:
        async def unreadable(_key: ReplicaKey) -> None:
            await cluster.clock.sleep(10)
            raise Corrupt("file operation failed")

        engine = cluster.engine("n2")
        with monkeypatch.context() as patch:
            patch.setattr(engine.replicas.disk.store, "load", unreadable)
            await scrub(cluster, "n2")
            await cluster.clock.sleep(120_000)
        assert 10 < engine.activity.copies_set_aside < 20
        await cluster.wait_until_consistent(NAME)

    play(story)


def test_a_scrub_that_may_not_read_the_objects_says_so(monkeypatch) -> None:
    async def story(cluster: MemoryCluster) -> None:
        reader = cluster.engine("n2").replicas.disk.reader
        inspect = reader.inspect

        async def unless_deep(key: ReplicaKey, *, is_deep: bool):
            if is_deep:
                raise MeshError("file operation failed", cause="Permission denied")
            return await inspect(key, is_deep=False)

        monkeypatch.setattr(reader, "inspect", unless_deep)
        report = await scrub(cluster, "n2")
        assert report.verdict is Verdict.UNFINISHED
        assert report.findings == ("its objects could not be read: file operation failed: Permission denied",)

    play(story)


def test_damage_on_a_full_disk_is_set_aside_when_there_is_room() -> None:
    """Setting aside writes a note of why. Where it found no room nobody tried again: neither served nor repaired, until the
    next start.
    """

    async def story(cluster: MemoryCluster) -> None:
        disk = cluster.nodes[NodeId("n2")].disk
        disk.is_full = True
        flip_byte(await replica_of(cluster, "n2"))
        report = await scrub(cluster, "n2")
        assert (report.verdict, report.kept) == (Verdict.DAMAGED, "")
        assert report.action.startswith("out of use")
        await cluster.clock.sleep(60_000)
        assert (await cluster.record(NAME)).inconsistent == {"n2"}
        disk.is_full = False
        await cluster.wait_until_consistent(NAME)
        assert len(disk.damaged) == 1
        assert await cluster.read("n2", NAME) == B

    play(story)


@pytest.mark.parametrize("harm", [edit_reference, lose_state])
def test_a_node_starts_with_a_damaged_replica_on_a_full_disk(harm: Callable[[MemoryReplica], None]) -> None:
    async def story(cluster: MemoryCluster) -> None:
        disk = cluster.nodes[NodeId("n2")].disk
        await cluster.crash("n2")
        harm(await replica_of(cluster, "n2"))
        disk.is_full = True
        await cluster.restart("n2")
        assert (await cluster.record(NAME)).inconsistent == {"n2"}
        with pytest.raises(ReplicaBehind):
            await cluster.read("n2", NAME)
        disk.is_full = False
        await cluster.wait_until_consistent(NAME)
        assert len(disk.damaged) == 1
        assert await cluster.read("n2", NAME) == B

    play(story)


def test_a_replica_that_is_known_to_be_damaged_neither_votes_nor_leads() -> None:
    """Its vote promises what is about to be moved out of the way. Here the catalog holds its exclusion up."""

    async def story(cluster: MemoryCluster) -> None:
        is_cut = False

        async def cut(call: CatalogCall) -> None:
            if is_cut and call.operation == "transact":
                raise CatalogUnavailable("out of reach")

        cluster.hooks[NodeId("n2")] = cut
        await cluster.crash("n2")
        engine = await cluster.restart("n2")
        await cluster.wait_until_consistent(NAME)
        is_cut = True
        flip_byte(await replica_of(cluster, "n2"))
        engine.damaged.take_out(await key_of(cluster), "a test says so")
        await until_damaged(cluster, "n2")
        assert (await cluster.set_ref("n1", NAME, C)).record.inconsistent == {"n2"}
        await cluster.catalog.transact([], [_believing(await cluster.record(NAME))])
        is_cut = False
        with pytest.raises(ReplicaBehind):
            await cluster.set_ref("n2", NAME, A)
        await cluster.wait_until_consistent(NAME)
        assert await cluster.read("n2", NAME) == C

    play(story)


def test_a_fork_is_neither_led_nor_voted_for_where_its_parent_is_known_to_be_damaged() -> None:
    """It shares the parent's objects. Here the catalog holds the exclusion of the parent's replica up."""

    async def story(cluster: MemoryCluster) -> None:
        is_cut = False

        async def cut(call: CatalogCall) -> None:
            if is_cut and call.operation == "transact":
                raise CatalogUnavailable("out of reach")

        cluster.hooks[NodeId("n2")] = cut
        await cluster.crash("n2")
        engine = await cluster.restart("n2")
        await cluster.wait_until_consistent(NAME)
        is_cut = True
        engine.damaged.take_out(await key_of(cluster), "a test says so")
        await until_damaged(cluster, "n2")
        with pytest.raises(ReplicaBehind, match="damaged"):
            await fork(cluster, "n2", "demo/led")
        assert (await fork(cluster, "n1", "demo/fork")).record.inconsistent == {"n2"}
        is_cut = False
        await cluster.wait_until_consistent("demo/fork")
        assert await cluster.read("n2", "demo/fork") == B

    play(story)


async def fork(cluster: MemoryCluster, at: str, name: str) -> WriteResult:
    writes = cluster.engine(at).writes
    return await writes.fork(RepositoryName(NAME), RepositoryName(name), request_key="", actor="t")


def _believing(record: Record) -> Put:
    """As if nobody had listed anyone."""
    return Put(keys.record_key(record.repository), encode_record(replace(record, inconsistent=frozenset())))


def test_a_node_starts_with_a_replica_that_it_may_not_read_and_serves_the_others() -> None:
    """Somebody ran git there as another user, say. It is listed and no damage: repair looks at it again."""

    async def story(cluster: MemoryCluster) -> None:
        other = "demo/other"
        await cluster.create("n1", other)
        await cluster.wait_until_consistent(other)
        replica = await replica_of(cluster, "n2")
        await cluster.crash("n2")
        replica.trouble = "Permission denied"
        await cluster.restart("n2")
        assert (await cluster.record(NAME)).inconsistent == {"n2"}
        assert (await cluster.record(other)).inconsistent == frozenset()
        with pytest.raises(ReplicaBehind):
            await cluster.read("n2", NAME)
        assert await cluster.read("n2", other) is None
        assert (await cluster.set_ref("n1", NAME, C)).record.inconsistent == {"n2"}
        await cluster.clock.sleep(60_000)
        assert cluster.nodes[NodeId("n2")].disk.damaged == []
        replica.trouble = ""
        await cluster.wait_until_consistent(NAME)
        assert await cluster.read("n2", NAME) == C

    play(story)


@pytest.mark.parametrize("how", ["deleted", "set aside"])
def test_a_copy_that_goes_during_a_scrub_is_not_called_damaged(how: str) -> None:
    async def story(cluster: MemoryCluster) -> None:
        engine, key = cluster.engine("n3"), await key_of(cluster)
        with held(engine.scrubber, "_compare") as is_reached:
            report = asyncio.ensure_future(scrub(cluster, "n3"))
            await is_reached.wait()
            if how == "deleted":
                await cluster.engine("n1").writes.delete(RepositoryName(NAME), request_key="", actor="test")
                await cluster.clock.sleep(100)
            else:
                await engine.repairer.set_aside(key, "by somebody else")
        assert (await report).verdict is Verdict.UNFINISHED

    play(story)


def test_a_repair_under_way_does_not_have_a_copy_believed_in_that_is_on_its_way_out() -> None:
    async def story(cluster: MemoryCluster) -> None:
        engine, key = cluster.engine("n3"), await key_of(cluster)
        with held(engine.repairer, "set_aside") as is_going:
            with held(engine.records, "read") as is_reading:
                engine.replicas.report_behind(key, "for no reason")
                await is_reading.wait()
                (await replica_of(cluster, "n3")).problems = ["an object is damaged"]
                engine.damaged.take_out(key, "an object is damaged")
                await cluster.clock.sleep(100)
                assert (await cluster.record(NAME)).inconsistent == {"n3"}
            await is_going.wait()
            assert (await cluster.record(NAME)).inconsistent == {"n3"}
        await cluster.wait_until_consistent(NAME)

    play(story)


def test_doubts_behind_a_long_scrub_are_one_look_and_their_wait_puts_off_no_later_one() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", "demo/large")
        large = (await cluster.wait_until_consistent("demo/large")).key
        engine, key = cluster.engine("n3"), await key_of(cluster)
        with held(engine.scrubber, "_object_problems") as is_reading:
            engine.scrubber.doubt(large, "a read failed")
            await is_reading.wait()
            for _ in range(10):
                engine.scrubber.doubt(key, "a read failed")
                await cluster.clock.sleep(11_000)
            assert engine.site.supervisor.count("scrub-doubted") == 2
        await cluster.clock.sleep(1_000)
        lose_object(await replica_of(cluster, "n3"))
        engine.scrubber.doubt(key, "a read failed")
        engine.scrubber.doubt(large, "a read failed")
        assert engine.site.supervisor.count("scrub-doubted") == 1, "what took long to read rests"
        await cluster.clock.sleep(5_000)
        assert B in (await replica_of(cluster, "n3")).objects

    play(story)


def test_damage_is_logged_under_the_id_of_the_read_that_met_it() -> None:
    request_ids = []

    def note(record: logging.LogRecord) -> bool:
        if record.msg == "replica_damaged":
            request_ids.append(CONTEXT["request_id"].get())
        return True

    async def story(cluster: MemoryCluster) -> None:
        key = await key_of(cluster)
        lose_object(await replica_of(cluster, "n3"))
        with bound(request_id="r1"):
            cluster.engine("n3").scrubber.doubt(key, "a read failed")
        await cluster.clock.sleep(5_000)

    logging.getLogger("meshnode.engine").addFilter(note)
    try:
        play(story)
    finally:
        logging.getLogger("meshnode.engine").removeFilter(note)
    assert request_ids == ["r1"]
