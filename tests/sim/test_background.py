"""What a node does in the background goes on after errors that nobody foresaw, and is not kept from the rest by one."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from meshnode.base.errors import CatalogUnavailable, Forbidden, ReplicaBehind
from meshnode.base.ids import NodeId, PartitionId
from meshnode.catalog.memory import CatalogCall, Moment
from meshnode.config import ScrubSettings
from meshnode.core import keys
from meshnode.core.nodes import NodeState
from meshnode.core.partition import encode_partition
from meshnode.core.record import encode_record
from meshnode.git.memory.store import MemoryReplicaStore
from meshnode.ports import Consistency, ConsistencyLevel, Put, Trouble
from tests.sim.memory_cluster import SETTINGS, MemoryCluster
from tests.sim.test_cluster import NAME, A, play

N1, N2, N3 = NodeId("n1"), NodeId("n2"), NodeId("n3")


def test_a_node_that_the_catalog_refused_for_a_while_is_a_whole_node_again() -> None:
    """An operator's mistake in the catalog's roles, put right after a minute, took a node's lease, its view of the cluster
    and its repairs away until somebody restarted it: each task ended, with a line in the log that looked harmless.
    """

    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        await cluster.wait_until_consistent(NAME)
        is_refused = False

        async def refuse(_call: CatalogCall) -> None:
            if is_refused:
                raise Forbidden("the catalog does not let this user do that")

        cluster.hooks[N3] = refuse
        await cluster.crash("n3")
        await cluster.restart("n3")
        for other in (N1, N2):
            cluster.links.cut_both(other, N3)
        is_refused = True
        await cluster.set_ref("n1", NAME, A)
        await cluster.clock.sleep(60_000)
        assert N3 not in cluster.engine("n1").membership.online()
        cluster.links.mend_all()
        is_refused = False
        await cluster.clock.sleep(30_000)
        assert N3 in cluster.engine("n1").membership.online(), "its lease is kept"
        await cluster.engine("n1").membership.set_state(N2, NodeState.DRAINING)
        await cluster.clock.sleep(1_000)
        assert not cluster.engine("n3").membership.is_available(N2), "it hears of changes, by hints"
        await cluster.wait_until_consistent(NAME)
        assert await cluster.read("n3", NAME) == A

    play(story)


class CountingStore(MemoryReplicaStore):
    """Counts the replicas that its listings came to."""

    def __init__(self, like: MemoryReplicaStore) -> None:
        vars(self).update(vars(like))
        self.listed = 0

    async def list_replicas(self, homes=None, *, is_exact=True):
        found = await super().list_replicas(homes, is_exact=is_exact)
        self.listed += len(found)
        return found


def test_neither_a_node_that_comes_and_goes_nor_a_first_read_has_all_replicas_listed() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", "demo/resting")
        await cluster.clock.sleep(5_000)
        engine = cluster.engine("n1")
        store = CountingStore(engine.replicas.disk.store)
        engine.replicas.disk = replace(engine.replicas.disk, store=store)
        await cluster.crash("n3")
        await cluster.clock.sleep(10_000)
        await cluster.restart("n3")
        await cluster.create("n1", NAME)
        await cluster.clock.sleep(10_000)
        await engine.reads.view(NAME, Consistency(level=ConsistencyLevel.ANY))
        assert store.listed == 0

    play(story)


class SlowStore(CountingStore):
    """As a disk with very many replicas: a listing takes ten seconds."""

    async def list_replicas(self, homes=None, *, is_exact=True):
        await asyncio.sleep(10)
        return await super().list_replicas(homes, is_exact=is_exact)


def test_without_the_catalog_all_reads_of_unknown_names_share_one_pass_over_the_disk_and_none_waits_long() -> None:
    async def story(cluster: MemoryCluster) -> None:
        is_away = False

        async def refuse(_call: CatalogCall) -> None:
            if is_away:
                raise CatalogUnavailable("away")

        await cluster.create("n1", NAME)
        await cluster.wait_until_consistent(NAME)
        cluster.hooks[N3] = refuse
        await cluster.crash("n3")
        engine = await cluster.restart("n3")
        await cluster.clock.sleep(5_000)
        store = SlowStore(engine.replicas.disk.store)
        engine.replicas.disk = replace(engine.replicas.disk, store=store)
        is_away, any_, began_ms = True, Consistency(level=ConsistencyLevel.ANY), cluster.clock.monotonic_ms()
        early = await asyncio.gather(*(engine.reads.view(NAME, any_) for _ in range(20)), return_exceptions=True)
        assert all("still reads the names" in str(error) for error in early), early
        assert cluster.clock.monotonic_ms() - began_ms < 3_000
        await cluster.clock.sleep(10_000)
        assert (await engine.reads.view(NAME, any_)).generation == 1
        with pytest.raises(ReplicaBehind, match="when that was read"):  # not "no such repository": it may be newer
            await engine.reads.view("demo/nowhere", any_)
        assert store.listed == 1

    play(story)


def test_a_record_that_cannot_be_read_keeps_no_other_from_the_sweep() -> None:
    """The sweep ended at the first record of a newer version, or of a partition that it had not heard of yet, for good."""

    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        record = await cluster.wait_until_consistent(NAME)
        first = keys.record_key(record.repository)[:-1]  # both sort before the record itself
        strange = encode_record(replace(record, partition=PartitionId(40_000)))
        await cluster.catalog.transact([], [Put(first, b"{}"), Put(first + "/", strange)])
        await cluster.clock.sleep(SETTINGS.repair_sweep_ms * 3)
        for other in (N1, N2):
            cluster.links.cut_both(other, N3)
        assert (await cluster.set_ref("n1", NAME, A)).record.inconsistent == {N3}
        await cluster.clock.sleep(1_000)  # nobody tells it any more what it missed
        cluster.links.mend_all()
        await cluster.wait_until_consistent(NAME, within_ms=SETTINGS.repair_sweep_ms * 2)

    play(story)


def test_a_file_that_is_gone_is_named_in_time_though_the_catalog_hangs() -> None:
    """The look for it came behind a read of the record, and each look that had waited was followed by ten seconds of rest."""

    async def story(cluster: MemoryCluster) -> None:
        answers = asyncio.Event()
        answers.set()

        async def hang(call: CatalogCall) -> None:
            if any(key.startswith(keys.RECORDS) for key in call.keys):
                await answers.wait()

        await cluster.create("n1", NAME)
        cluster.hooks[N3] = hang
        await cluster.crash("n3")
        engine = await cluster.restart("n3")
        key = (await cluster.wait_until_consistent(NAME)).key
        await cluster.clock.sleep(10_000)
        answers.clear()
        cluster.nodes[N3].disk.replicas[key].absent.append("HEAD is missing")
        await cluster.clock.sleep(ScrubSettings().quick_interval_ms + 1_000)
        trouble = engine.activity.trouble_of(key, Trouble.DAMAGED)
        assert trouble is not None
        assert (trouble.reason, trouble.is_serving) == ("HEAD is missing", True)
        answers.set()
        await cluster.clock.sleep(10_000)
        await cluster.wait_until_consistent(NAME)
        assert (cluster.nodes[N3].disk.replicas[key].absent, engine.activity.trouble_of(key, Trouble.DAMAGED)) == (
            [],
            None,
        )

    play(story)


def test_a_catalog_that_is_slow_puts_the_quick_scrub_of_few_replicas_off_by_one_interval_at_most() -> None:
    async def story(cluster: MemoryCluster) -> None:
        looks: list[str] = []

        async def slow(call: CatalogCall) -> None:
            if call.moment is Moment.BEFORE and (read := [key for key in call.keys if key.startswith(keys.RECORDS)]):
                looks.extend(read)
                await cluster.clock.sleep(200)

        for number in range(30):
            await cluster.create("n1", f"demo/{number}")
        cluster.hooks[N3] = slow
        await cluster.crash("n3")
        await cluster.restart("n3")
        await cluster.clock.sleep(60_000)
        looks.clear()
        await cluster.clock.sleep(2 * ScrubSettings().quick_interval_ms)
        assert len(set(looks)) == 30

    play(story)


def test_repositories_that_rest_are_read_by_nobody_but_the_scrub() -> None:
    """Each node read every record every two seconds."""

    async def story(cluster: MemoryCluster) -> None:
        calls: list[CatalogCall] = []

        async def note(call: CatalogCall) -> None:
            if call.moment is Moment.BEFORE and any(key.startswith(keys.RECORDS) for key in call.keys):
                calls.append(call)

        for number in range(5):
            await cluster.create("n1", f"demo/{number}")
        for number in range(5):
            await cluster.wait_until_consistent(f"demo/{number}")
        cluster.hooks[N3] = note
        await cluster.crash("n3")
        await cluster.restart("n3")
        await cluster.clock.sleep(60_000)
        calls.clear()
        await cluster.clock.sleep(600_000)
        assert len(calls) <= 5 * 600_000 // ScrubSettings().quick_interval_ms + 5
        assert {call.operation for call in calls} <= {"get"}

    play(story)


def test_a_partition_that_changes_is_read_alone() -> None:
    """While replicas move, one partition changes after the other, and each node read all of them each time."""

    async def story(cluster: MemoryCluster) -> None:
        calls: list[tuple[str, tuple[str, ...]]] = []

        async def note(call: CatalogCall) -> None:
            if (
                call.moment is Moment.BEFORE
                and call.operation != "event"
                and "".join(call.keys).startswith(keys.PARTITIONS)
            ):
                calls.append((call.operation, call.keys))

        cluster.hooks[N3] = note
        await cluster.crash("n3")
        await cluster.restart("n3")
        await cluster.clock.sleep(60_000)
        membership = cluster.engine("n3").membership
        changed = membership.partition(PartitionId(1))
        calls.clear()
        for _ in range(10):
            changed = replace(changed, epoch=changed.epoch + 1)
            await cluster.catalog.transact([], [Put(keys.partition_key(changed.partition), encode_partition(changed))])
            await cluster.clock.sleep(100)
            assert membership.partition(changed.partition) == changed
        read = [names for operation, names in calls if operation == "get"]
        assert read == [(keys.partition_key(changed.partition),)] * 10
        assert len(calls) <= 11, "all of them only as often as ever"

    play(story)


def test_a_record_is_not_read_again_where_the_replica_has_applied_the_round_that_changed_it() -> None:
    async def story(cluster: MemoryCluster) -> None:
        read: list[str] = []

        async def note(call: CatalogCall) -> None:
            read.extend(call.keys)

        cluster.hooks[N3] = note
        await cluster.crash("n3")
        sweeper = (await cluster.restart("n3")).sweeper
        await cluster.create("n1", NAME)
        record = await cluster.wait_until_consistent(NAME)
        await cluster.clock.sleep(10_000)
        key = keys.record_key(record.repository)
        read.clear()
        sweeper.took(key, encode_record(record))
        assert await sweeper.sweep() == 0
        assert key not in read
        sweeper.took(key, encode_record(replace(record, inconsistent=frozenset({N3}))))
        await sweeper.sweep()
        assert key in read

    play(story)


def test_a_look_that_was_broken_off_is_made_up_for() -> None:
    """What was still to be looked at then was forgotten for a day."""

    async def story(cluster: MemoryCluster) -> None:
        is_refused = False

        async def refuse(_call: CatalogCall) -> None:
            if is_refused:
                raise Forbidden("the catalog does not let this user do that")

        cluster.hooks[N3] = refuse
        await cluster.crash("n3")
        await cluster.restart("n3")
        await cluster.create("n1", NAME)
        record = await cluster.wait_until_consistent(NAME)
        await cluster.clock.sleep(60_000)
        sweeper = cluster.engine("n3").sweeper
        sweeper.took(keys.record_key(record.repository), encode_record(replace(record, round_id="f" * 32)))
        is_refused = True
        with pytest.raises(Forbidden):
            await sweeper.sweep()
        assert list(sweeper._open) == [record.repository]
        is_refused = False
        assert await sweeper.sweep() == 0

    play(story)
