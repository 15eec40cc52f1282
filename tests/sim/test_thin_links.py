"""More is written than the way to the other replicas carries: writes wait or are told so, and none loses its quorum by it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace

import pytest

from meshnode.base.waits import caller_waits
from meshnode.catalog.memory import CatalogCall, Moment
from meshnode.engine.write.links import IDLE_MS
from meshnode.engine.write.shipping import STREAM, Shipment
from meshnode.peer.memory import MemoryPeers
from meshnode.ports import StageMessage, StagePrepare
from tests.sim.memory_cluster import MAIN, MemoryCluster
from tests.sim.pushes import in_pieces, push, push_bytes, request
from tests.sim.test_cluster import NAME, A, B, play
from tests.sim.test_shared_rounds import begin, branch, oid

PADDING = 100_000
NAMES = [f"demo/{number}" for number in range(40)]
FULL = "more is written than the other replicas take in"


def thin(monkeypatch, bytes_a_second: int) -> None:
    """All that is on its way shares one link evenly, as connections do."""
    carry, wire, piece = MemoryPeers._over_link, asyncio.Lock(), 10_000

    async def slowly(peers, node, messages) -> AsyncIterator[StageMessage]:
        async for message in carry(peers, node, messages):
            carried = message.pack if isinstance(message, StagePrepare) else message
            for _ in range(len(getattr(carried, "data", b"")) // piece):
                async with wire:
                    await asyncio.sleep(piece / bytes_a_second)
            yield message

    monkeypatch.setattr(MemoryPeers, "_over_link", slowly)


async def fill(cluster: MemoryCluster) -> None:
    for name in NAMES:
        await cluster.create("n1", name)
        await push(cluster, "n1", name, [(MAIN, "", A)])


def flood(cluster: MemoryCluster, number: int = 1) -> asyncio.Future[list[str]]:
    commands = [(branch(number), "", oid(number))]
    return asyncio.gather(*(push(cluster, "n1", name, commands, padding=PADDING) for name in NAMES))


@pytest.mark.parametrize("kind", ["a repository each", "first pushes", "one repository"])
def test_a_flood_goes_through_at_the_speed_of_the_link(monkeypatch, kind: str) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await (fill(cluster) if kind == "a repository each" else begin(cluster))
        thin(monkeypatch, 400_000)
        names = [NAME] * len(NAMES) if kind == "one repository" else NAMES
        began_ms = cluster.clock.monotonic_ms()
        pushes = [
            push(cluster, "n1", name, [(branch(one), "", oid(one + 1))], padding=PADDING, may_create=True)
            for one, name in enumerate(names)
        ]
        assert [report for report in await asyncio.gather(*pushes) if "ok refs/" not in report] == []
        assert 20_000 <= cluster.clock.monotonic_ms() - began_ms < 22_000

    play(story)


def test_what_was_known_of_a_link_is_forgotten_in_a_pause(monkeypatch) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await fill(cluster)
        await flood(cluster)
        await cluster.clock.sleep(IDLE_MS + 1)
        thin(monkeypatch, 400_000)
        assert all("ok refs/" in report for report in await flood(cluster, 2))

    play(story)


def test_a_link_that_has_become_thin_is_known_as_such_after_one_flood(monkeypatch) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await fill(cluster)
        await flood(cluster)
        thin(monkeypatch, 400_000)
        await flood(cluster, 2)
        assert all("ok refs/" in report for report in await flood(cluster, 3))

    play(story)


def test_a_long_link_that_is_wide_is_filled_within_a_few_rounds(monkeypatch) -> None:
    carry = MemoryPeers._over_link

    async def late(peers, node, messages) -> AsyncIterator[StageMessage]:
        await asyncio.sleep(0.1)
        async for message in carry(peers, node, messages):
            yield message

    async def story(cluster: MemoryCluster) -> None:
        await fill(cluster)
        monkeypatch.setattr(MemoryPeers, "_over_link", late)
        for number, rounds in ((1, 3), (2, 1)):
            began_ms = cluster.clock.monotonic_ms()
            await flood(cluster, number)
            assert cluster.clock.monotonic_ms() - began_ms <= rounds * 100 + 50

    play(story)


@pytest.mark.parametrize(("padding", "actor"), [(0, None), (PADDING, "user:ada")])
def test_a_flood_keeps_neither_a_tiny_push_waiting_nor_that_of_somebody_else(monkeypatch, padding, actor) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await fill(cluster)
        await begin(cluster)
        thin(monkeypatch, 400_000)
        others = flood(cluster)
        await cluster.clock.sleep(100)
        began_ms, asked = cluster.clock.monotonic_ms(), request(NAME)
        body = in_pieces(push_bytes([(branch(1), "", B)], padding=padding))
        reply = await cluster.engine("n1").transport.receive_pack(replace(asked, actor=actor or asked.actor), body)
        assert b"ok refs/" in b"".join([chunk async for chunk in reply.body])
        assert cluster.clock.monotonic_ms() - began_ms < (4_000 if padding else 100)
        await others

    play(story)


@pytest.mark.parametrize("is_first", [False, True])
@pytest.mark.parametrize(("caller_s", "limit_s"), [(600, 30), (12, 9)])
def test_who_finds_no_room_in_time_is_told_so_and_nothing_is_written(monkeypatch, is_first, caller_s, limit_s) -> None:
    async def one(cluster: MemoryCluster, name: str) -> tuple[str, int]:
        began_ms = cluster.clock.monotonic_ms()
        with caller_waits(caller_s):
            report = await push(cluster, "n1", name, [(branch(1), "", B)], padding=PADDING, may_create=True)
        return report, cluster.clock.monotonic_ms() - began_ms

    async def story(cluster: MemoryCluster) -> None:
        if not is_first:
            await fill(cluster)
        thin(monkeypatch, 200_000)
        ends = dict(zip(NAMES, await asyncio.gather(*(one(cluster, name) for name in NAMES)), strict=True))
        refused = [name for name, (report, _) in ends.items() if "ok refs/" not in report]
        assert len(NAMES) - len(refused) in range(limit_s, limit_s + 3)
        for name in refused:
            assert FULL in ends[name][0]
            assert abs(ends[name][1] - limit_s * 1_000) < 100
        await cluster.clock.sleep(30_000)
        for name in refused:
            assert "ok refs/" in await push(cluster, "n1", name, [(branch(1), "", A)], may_create=True)

    play(story)


@pytest.mark.parametrize(("step_s", "round_s", "is_written"), [(0, 12, False), (4, 12, True), (9, 31, False)])
def test_a_round_may_stand_behind_other_streams_as_long_as_its_objects_did(
    monkeypatch, step_s: int, round_s: int, is_written: bool
) -> None:
    carry = MemoryPeers._over_link

    async def behind_others(peers, node, messages) -> AsyncIterator[StageMessage]:
        async for message in carry(peers, node, messages):
            await asyncio.sleep(round_s if isinstance(message, StagePrepare) else step_s)
            yield message

    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        monkeypatch.setattr(MemoryPeers, "_over_link", behind_others)
        report = await push(cluster, "n1", NAME, [(branch(1), "", B)], padding=2_000_000)
        assert ("ok refs/" if is_written else "no vote in time") in report

    play(story)


def test_a_write_that_joins_one_which_waits_for_room_is_refused_by_its_own_time(monkeypatch) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await fill(cluster)
        thin(monkeypatch, 400_000)
        others = flood(cluster)
        await cluster.clock.sleep(100)
        with caller_waits(4):
            assert FULL in await push(cluster, "n1", NAMES[-1], [(branch(2), "", B)])
        assert all("ok refs/" in report for report in await others)

    play(story)


@pytest.mark.parametrize("padding", [PADDING, 1_200_000], ids=["waits for room", "its pack drains"])
def test_a_client_that_leaves_before_its_round_is_sent_leaves_nothing(monkeypatch, padding: int) -> None:
    let_arrive, draining = Shipment.let_arrive, set()

    async def watched(shipment: Shipment) -> None:
        draining.add(shipment)
        try:
            await let_arrive(shipment)
        finally:
            draining.remove(shipment)

    monkeypatch.setattr(Shipment, "let_arrive", watched)

    async def story(cluster: MemoryCluster) -> None:
        await fill(cluster)
        before = await begin(cluster)
        thin(monkeypatch, 400_000)
        others = flood(cluster)
        await cluster.clock.sleep(100)
        leaving = asyncio.ensure_future(push(cluster, "n1", NAME, [(branch(1), "", B)], padding=padding))
        await cluster.clock.sleep(8_000)
        assert len(draining) == (padding > PADDING)
        assert leaving.cancel()
        assert all("ok refs/" in report for report in await others)
        await cluster.clock.sleep(60_000)
        assert (await cluster.record(NAME)).generation == before
        assert not cluster.engine("n1").site.supervisor.count(STREAM)
        assert "ok refs/" in await push(cluster, "n1", NAME, [(branch(1), "", A)], padding=PADDING)

    play(story)


def test_a_write_that_has_waited_for_room_builds_on_what_another_leader_wrote_meanwhile(monkeypatch) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await fill(cluster)
        thin(monkeypatch, 400_000)
        others = flood(cluster)
        await cluster.clock.sleep(100)
        await cluster.set_ref("n2", NAMES[-1], A, ref=branch(2))
        assert all("ok refs/" in report for report in await others)

    play(story)


def test_a_slow_catalog_is_not_taken_for_a_thin_link() -> None:
    async def slowly(call: CatalogCall) -> None:
        if call.operation == "transact" and call.moment is Moment.BEFORE:
            await asyncio.sleep(1)

    async def story(cluster: MemoryCluster) -> None:
        await fill(cluster)
        cluster.engine("n1").world.catalog.hook = slowly
        began_ms = cluster.clock.monotonic_ms()
        assert all("ok refs/" in report for report in await flood(cluster))
        assert cluster.clock.monotonic_ms() - began_ms < 1_100

    play(story)
