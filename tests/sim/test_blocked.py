"""A replica that has voted and cannot apply: reads go elsewhere at once, the record lists it, and it comes back by itself."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from dataclasses import replace
from itertools import combinations
from typing import cast
from unittest.mock import AsyncMock

import pytest

from meshnode.base.errors import (
    Corrupt,
    Draining,
    Hindered,
    InvalidRequest,
    MeshError,
    Overloaded,
    ReadOnly,
    ReplicaBehind,
)
from meshnode.base.ids import NodeId, ObjectId, RefName, RepositoryName
from meshnode.core.keys import record_key
from meshnode.core.record import encode_record
from meshnode.core.round import ReplicaKey, Round
from meshnode.core.scrub import Verdict
from meshnode.engine.ground import entry_feed
from meshnode.engine.replica.reader import Reader
from meshnode.engine.replica.settling import WAIT_MAX_MS, WAIT_MIN_MS
from meshnode.engine.write.git_transport import GitTransport
from meshnode.engine.write.push_attempts import PAUSE_MS, WAIT_MS
from meshnode.git.memory.store import MemoryReplicaStore
from meshnode.ports import (
    Consistency,
    ConsistencyLevel,
    GitService,
    Inspection,
    Put,
    RefChange,
    RemoteTransport,
    ReplicaState,
    Trouble,
)
from tests.sim.memory_cluster import MAIN, MemoryCluster
from tests.sim.pushes import in_pieces, push_bytes, request
from tests.sim.test_handed_pushes import Leaders
from tests.sim.virtual_time import run_virtual

A, B, C = "a" * 40, "b" * 40, "c" * 40
NAME = "demo/one"

Story = Callable[[MemoryCluster], Awaitable[None]]


class BlockedStore(MemoryReplicaStore):
    """Applies nothing: a call hangs until the way is free, or is told at once what is in it."""

    def __init__(self, like: MemoryReplicaStore, trouble: MeshError | None) -> None:
        vars(self).update(vars(like))
        self.trouble = trouble
        self.is_free = asyncio.Event()
        self.tried = 0

    async def apply(self, round_: Round, *, is_published: bool = True) -> ReplicaState:
        if not self.is_free.is_set():
            self.tried += 1
            if self.trouble is not None:
                raise type(self.trouble)(self.trouble.message, **self.trouble.fields)  # with a traceback of its own
            await self.is_free.wait()
        return await super().apply(round_, is_published=is_published)


def play(story: Story) -> None:
    async def run() -> None:
        cluster = MemoryCluster(["n1", "n2", "n3"])
        await cluster.start()
        try:
            await cluster.create("n1", NAME)
            await cluster.set_ref("n1", NAME, A)
            await cluster.wait_until_consistent(NAME)
            await story(cluster)
        finally:
            await cluster.stop()

    run_virtual(run())


def block(cluster: MemoryCluster, node: str, trouble: MeshError | None) -> BlockedStore:
    replicas = cluster.engine(node).replicas
    assert isinstance(replicas.disk.store, MemoryReplicaStore)
    store = BlockedStore(replicas.disk.store, trouble)
    replicas.disk = replace(replicas.disk, store=store)
    return store


async def refused_after_ms(cluster: MemoryCluster, node: str) -> int:
    """How long a read waited before it was sent elsewhere."""
    began_ms = cluster.clock.monotonic_ms()
    with pytest.raises(ReplicaBehind):
        await cluster.read(node, NAME)
    return cluster.clock.monotonic_ms() - began_ms


IN_THE_WAY = [None, Overloaded("reference file stays locked"), MeshError("file operation failed", cause="denied")]


@pytest.mark.parametrize("trouble", IN_THE_WAY)
def test_a_read_goes_elsewhere_within_a_second_and_the_replica_is_listed_and_told(trouble: MeshError | None) -> None:
    async def story(cluster: MemoryCluster) -> None:
        store = block(cluster, "n2", trouble)
        await cluster.set_ref("n1", NAME, B)
        assert await refused_after_ms(cluster, "n2") < 1_000
        waits = await asyncio.gather(*(refused_after_ms(cluster, "n2") for _ in range(100)))
        assert max(waits) < 100
        assert await cluster.read("n3", NAME) == B
        await cluster.clock.sleep(10_000)
        assert (await cluster.record(NAME)).inconsistent == {"n2"}
        told = {one.trouble for one in cluster.engine("n2").activity.troubles()}
        assert told == {Trouble.BLOCKED, Trouble.LISTED}
        assert store.tried < 20
        assert (await cluster.set_ref("n1", NAME, C)).record.inconsistent == {"n2"}
        store.is_free.set()
        await cluster.wait_until_consistent(NAME)
        assert await cluster.read("n2", NAME) == C
        assert cluster.engine("n2").activity.troubles() == []

    play(story)


@pytest.mark.parametrize("trouble", IN_THE_WAY)
def test_a_write_is_not_led_where_nothing_can_be_applied(trouble: MeshError | None) -> None:
    async def story(cluster: MemoryCluster) -> None:
        store = block(cluster, "n2", trouble)
        await cluster.set_ref("n1", NAME, B)
        began_ms = cluster.clock.monotonic_ms()
        with pytest.raises(ReplicaBehind):
            await cluster.set_ref("n2", NAME, C)
        assert cluster.clock.monotonic_ms() - began_ms < 1_000
        store.is_free.set()
        await cluster.wait_until_consistent(NAME)
        assert (await cluster.set_ref("n2", NAME, C)).generation == 4

    play(story)


@pytest.mark.parametrize("trouble", [*IN_THE_WAY[1:], Hindered("git was killed")])
def test_a_round_that_is_published_during_a_start_and_cannot_be_applied_does_not_end_the_start(
    trouble: MeshError,
) -> None:
    async def story(cluster: MemoryCluster) -> None:
        store = block(cluster, "n2", trouble)
        record = (await cluster.set_ref("n1", NAME, B)).record
        assert await cluster.engine("n2").first_use.look.at_record(record)
        assert (await cluster.record(NAME)).inconsistent == {"n2"}
        store.is_free.set()
        await cluster.wait_until_consistent(NAME)
        assert await cluster.read("n2", NAME) == B

    play(story)


async def push_by(cluster: MemoryCluster, node: str, old: str, new: str) -> str:
    """Push through a node that finds out who leads it; the report."""
    transport = cluster.engine(node).transport
    assert isinstance(transport, GitTransport)
    transport.remote = cast("RemoteTransport", Leaders(cluster))
    body = in_pieces(push_bytes([(MAIN, old, new)]))
    reply = await transport.receive_pack(request(NAME, is_forwarded=False), body)
    return b"".join([chunk async for chunk in reply.body]).decode(errors="replace")


async def leaders(cluster: MemoryCluster) -> list[NodeId]:
    return await cluster.engine("n1").router.write_candidates(RepositoryName(NAME))


@pytest.mark.parametrize("trouble", IN_THE_WAY)
def test_a_push_goes_to_the_next_leader_though_the_first_is_heard_from_all_the_time(trouble: MeshError | None) -> None:
    async def story(cluster: MemoryCluster) -> None:
        first, *others = await leaders(cluster)
        store = block(cluster, first, trouble)
        await cluster.set_ref(others[0], NAME, B)
        for node in cluster.nodes:  # a call from the suspect, which is there after all
            cluster.engine(node).membership.suspect = cluster.engine(node).membership.note_alive
        for node, old, new in ((first, B, C), (others[0], C, B), (others[1], B, C)):
            assert f"ok {MAIN}" in await push_by(cluster, node, old, new)
        store.is_free.set()
        await cluster.wait_until_consistent(NAME)

    play(story)


@pytest.mark.parametrize(("stall_ms", "answer"), [(2_500, "ok"), (60_000, "ng")])
def test_a_push_outlasts_a_short_stall_of_all_disks_and_is_refused_in_a_long_one(stall_ms: int, answer: str) -> None:
    async def story(cluster: MemoryCluster) -> None:
        stores = [block(cluster, node, None) for node in cluster.nodes]
        await cluster.set_ref("n1", NAME, B)
        for store in stores:
            asyncio.get_running_loop().call_later(stall_ms / 1_000, store.is_free.set)
        began_ms = cluster.clock.monotonic_ms()
        assert f"{answer} {MAIN}" in await push_by(cluster, "n1", B, C)
        assert cluster.clock.monotonic_ms() - began_ms < 5_000
        await cluster.clock.sleep(stall_ms)
        await cluster.wait_until_consistent(NAME)
        assert await cluster.read("n1", NAME) == {"ok": C, "ng": B}[answer]

    play(story)


def test_what_a_leader_has_lost_is_not_called_the_clients_fault() -> None:
    async def story(cluster: MemoryCluster) -> None:
        first = (await leaders(cluster))[0]
        key = (await cluster.record(NAME)).key
        replica = cluster.nodes[first].disk.replicas[key]
        cluster.plant(C)
        replica.objects.discard(ObjectId(C))
        asked = [RefChange(name=RefName("refs/heads/again"), expected=None, new=C)]
        with pytest.raises(InvalidRequest):
            await cluster.engine(first).writes.update_refs(RepositoryName(NAME), asked, request_key="1", actor="t")
        replica.absent.append("objects/pack/pack-1.pack has no .idx file")
        with pytest.raises(Corrupt):
            await cluster.engine(first).writes.update_refs(RepositoryName(NAME), asked, request_key="2", actor="t")
        assert f"ok {MAIN}" in await push_by(cluster, first, A, B)

    play(story)


def test_a_read_at_a_position_does_not_wait_either() -> None:
    async def story(cluster: MemoryCluster) -> None:
        store = block(cluster, "n2", None)
        written = await cluster.set_ref("n1", NAME, B)
        began_ms = cluster.clock.monotonic_ms()
        at = Consistency(level=ConsistencyLevel.AT_LEAST, generation=written.generation)
        with pytest.raises(ReplicaBehind):
            await cluster.engine("n2").reads.view(RepositoryName(NAME), at)
        assert cluster.clock.monotonic_ms() - began_ms < 1_000
        seen = await cluster.engine("n2").reads.view(RepositoryName(NAME), Consistency(level=ConsistencyLevel.ANY))
        assert seen.snapshot.refs[MAIN] == A
        store.is_free.set()
        await cluster.wait_until_consistent(NAME)

    play(story)


@pytest.mark.parametrize("trouble", IN_THE_WAY)
def test_one_replica_stays_believed_in_where_none_can_apply(trouble: MeshError | None) -> None:
    async def story(cluster: MemoryCluster) -> None:
        stores = [block(cluster, node, trouble) for node in ("n1", "n2", "n3")]
        await cluster.set_ref("n1", NAME, B)
        await cluster.clock.sleep(30_000)
        assert len((await cluster.record(NAME)).inconsistent) < 3
        for store in stores:
            store.is_free.set()
        await cluster.wait_until_consistent(NAME)
        assert await cluster.read("n1", NAME) == B

    play(story)


def test_where_applying_is_slow_everywhere_a_read_waits_longer() -> None:
    """On a busy machine every replica took more than the shortest wait, and all refused."""

    async def story(cluster: MemoryCluster) -> None:
        store = block(cluster, "n2", None)
        settling = cluster.engine("n2").replicas.settling
        assert settling.wait_ms == WAIT_MIN_MS
        await cluster.set_ref("n1", NAME, B)
        await refused_after_ms(cluster, "n2")
        await cluster.clock.sleep(1_000)
        store.is_free.set()
        await cluster.wait_until_consistent(NAME)
        assert settling.wait_ms == WAIT_MAX_MS
        store.is_free.clear()
        await cluster.set_ref("n1", NAME, C)
        reading = asyncio.ensure_future(cluster.read("n2", NAME))
        await cluster.clock.sleep(2_000)
        store.is_free.set()
        assert await reading == C

    play(story)


@pytest.mark.parametrize("trouble", IN_THE_WAY)
def test_what_was_in_the_way_once_has_nobody_wait_longer_the_next_time(trouble: MeshError | None) -> None:
    async def story(cluster: MemoryCluster) -> None:
        store = block(cluster, "n2", trouble)
        for oid in (B, C):
            store.is_free.clear()
            await cluster.set_ref("n1", NAME, oid)
            assert await refused_after_ms(cluster, "n2") < 1_000
            await cluster.clock.sleep(8_000)
            store.is_free.set()
            await cluster.wait_until_consistent(NAME)

    play(story)


def test_a_damaged_replica_that_cannot_apply_is_replaced_all_the_same() -> None:
    """Its directory of objects was gone: nothing could be applied without it, and it was kept for as long."""

    async def story(cluster: MemoryCluster) -> None:
        store = block(cluster, "n2", MeshError("file operation failed", cause="no such file or directory"))
        key = (await cluster.set_ref("n1", NAME, B)).record.key
        cluster.engine("n2").damaged.take_out(key, "objects are missing")
        await cluster.clock.sleep(20_000)
        assert len(cluster.nodes[NodeId("n2")].disk.damaged) == 1
        store.is_free.set()
        await cluster.wait_until_consistent(NAME)
        assert await cluster.read("n2", NAME) == B

    play(story)


def test_a_scrub_finds_what_is_absent_though_nothing_can_be_applied() -> None:
    async def story(cluster: MemoryCluster) -> None:
        engine = cluster.engine("n2")
        block(cluster, "n2", MeshError("file operation failed", cause="no such file or directory"))
        inspect = engine.replicas.disk.reader.inspect
        key = (await cluster.set_ref("n1", NAME, B)).record.key
        assert (await engine.scrubber.scrub(key)).verdict is Verdict.UNFINISHED

        async def without_objects(key: ReplicaKey, *, is_deep: bool) -> Inspection:
            return replace(await inspect(key, is_deep=is_deep), absent=("objects is missing",))

        engine.replicas.disk.reader.inspect = without_objects
        report = await engine.scrubber.scrub(key)
        assert (report.verdict, report.findings) == (Verdict.DAMAGED, ("objects is missing",))
        assert report.kept

    play(story)


@pytest.mark.parametrize(("away_ms", "answer"), [(2_500, "ok"), (60_000, "ng")])
def test_a_push_outlasts_a_short_want_of_votes_and_is_refused_in_a_long_one(away_ms: int, answer: str) -> None:
    """It gave up after its third attempt, within a second and a half."""

    async def story(cluster: MemoryCluster) -> None:
        await cluster.set_ref("n1", NAME, B)
        for one, other in combinations(cluster.nodes, 2):
            cluster.links.cut_both(one, other)
        asyncio.get_running_loop().call_later(away_ms / 1_000, cluster.links.mend_all)
        began_ms = cluster.clock.monotonic_ms()
        assert f"{answer} {MAIN}" in await push_by(cluster, "n1", B, C)
        assert cluster.clock.monotonic_ms() - began_ms < 5_000

    play(story)


def test_a_replica_that_was_left_out_is_back_for_the_next_attempt_when_another_node_goes(monkeypatch) -> None:
    """A busy node hears late that it is listed."""
    monkeypatch.setattr(entry_feed, "GATHER_MS", 60_000)

    async def story(cluster: MemoryCluster) -> None:
        await cluster.set_ref("n1", NAME, B)
        record = await cluster.wait_until_consistent(NAME)
        first, listed, gone = (await cluster.engine("n1").router.leaders(NAME))[0]
        await cluster.clock.sleep(6_000)  # until each has looked at all that it has
        record = replace(record, inconsistent=frozenset({listed}))
        await cluster.catalog.transact([], [Put(record_key(record.repository), encode_record(record))])
        await cluster.crash(gone)
        began_ms = cluster.clock.monotonic_ms()
        assert f"ok {MAIN}" in await push_by(cluster, first, B, C)
        assert cluster.clock.monotonic_ms() - began_ms < 2 * PAUSE_MS

    play(story)


async def begin_push_by(cluster: MemoryCluster, node: str, _old: str, _new: str) -> str:
    """Ask what stock git asks before it pushes."""
    reply = await cluster.engine(node).transport.info_refs(request(NAME, is_forwarded=False), GitService.RECEIVE_PACK)
    return b"".join([chunk async for chunk in reply.body]).decode()


async def list_as_inconsistent(cluster: MemoryCluster, nodes: list[NodeId]) -> None:
    record = replace(await cluster.record(NAME), inconsistent=frozenset(nodes))
    await cluster.catalog.transact([], [Put(record_key(record.repository), encode_record(record))])


@pytest.mark.parametrize(
    ("ask", "listed_after_ms", "answer"),
    [(begin_push_by, 0, f"{B} {MAIN}"), (push_by, 0, f"ok {MAIN}"), (push_by, PAUSE_MS // 2, f"ok {MAIN}")],
    ids=["advertisement", "first attempt", "second attempt"],
)
def test_a_push_waits_a_moment_where_the_record_has_too_few_replicas(ask, listed_after_ms: int, answer: str) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.set_ref("n1", NAME, B)
        await cluster.wait_until_consistent(NAME)
        first, *others = await leaders(cluster)
        for node in others:
            await cluster.crash(node)
        if not listed_after_ms:
            await list_as_inconsistent(cluster, others)
        asked = asyncio.create_task(ask(cluster, first, B, C))
        await cluster.clock.sleep(listed_after_ms)
        await list_as_inconsistent(cluster, others)
        await cluster.clock.sleep(3 * PAUSE_MS)
        await cluster.restart(others[0])
        assert answer in await asked

    play(story)


@pytest.mark.parametrize("refusal", [ReplicaBehind, Draining])
@pytest.mark.parametrize("slow_ms", [3 * PAUSE_MS, 2 * WAIT_MS])
def test_what_a_push_begins_with_waits_a_moment_where_the_only_replica_in_service_refuses(
    refusal, slow_ms: int, monkeypatch
) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.set_ref("n1", NAME, B)
        began_ms, view = cluster.clock.monotonic_ms(), Reader.view_of_references

        async def slow(*arguments):
            if cluster.clock.monotonic_ms() < began_ms + slow_ms:
                raise refusal("not just now")
            return await view(*arguments)

        monkeypatch.setattr(Reader, "view_of_references", slow)
        monkeypatch.setattr(cluster.engine("n1").router, "read_candidates", AsyncMock(return_value=["n1"]))
        with pytest.raises(refusal) if slow_ms > WAIT_MS else nullcontext():
            assert f"{B} {MAIN}" in await begin_push_by(cluster, "n1", B, C)
        assert 3 * PAUSE_MS <= cluster.clock.monotonic_ms() - began_ms <= WAIT_MS + PAUSE_MS

    play(story)


@pytest.mark.parametrize("ask", [begin_push_by, push_by])
def test_a_push_is_told_in_the_end_that_the_record_has_too_few_replicas(ask) -> None:
    async def story(cluster: MemoryCluster) -> None:
        first, *others = await leaders(cluster)
        for node in others:
            await cluster.crash(node)
        await list_as_inconsistent(cluster, others)
        began_ms = cluster.clock.monotonic_ms()
        with pytest.raises(ReadOnly, match="too few consistent replicas"):
            await ask(cluster, first, A, B)
        assert WAIT_MS <= cluster.clock.monotonic_ms() - began_ms <= WAIT_MS + 2 * PAUSE_MS

    play(story)
