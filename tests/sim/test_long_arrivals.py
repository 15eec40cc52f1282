"""A push that takes long to come outlasts what happens to the cluster meanwhile."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress

import pytest

from meshnode.base.iterators import closing
from meshnode.base.waits import ends_within
from meshnode.engine.write.long_arrivals import LOOK_MS, WAIT_MS_MAX
from meshnode.engine.write.push_attempts import AGAIN
from meshnode.engine.write.shared_rounds import MEDIUM_BYTES_MAX
from tests.sim.memory_cluster import MAIN, MemoryCluster
from tests.sim.plan import UPLOADS_FROM
from tests.sim.pool import run_many
from tests.sim.pushes import push, push_bytes, request
from tests.sim.test_cluster import NAME, A, B, play
from tests.sim.test_pushes import TOPIC, leftovers


async def slow_push(cluster: MemoryCluster, meanwhile: Callable[[], Awaitable[object]]) -> tuple[str, int]:
    """Have n1 lead a push that trickles in for two seconds and all of `meanwhile`; the report, and how long after the last byte it came."""
    data = push_bytes([(TOPIC, "", B)], padding=2 * MEDIUM_BYTES_MAX)
    ends_ms = []

    async def body() -> AsyncIterator[bytes]:
        yield data
        await cluster.clock.sleep(2_000)
        happening = asyncio.ensure_future(meanwhile())
        while not await ends_within(happening, 0.1):
            yield b"."
        happening.result()
        ends_ms.append(cluster.clock.monotonic_ms())

    reply = await cluster.engine("n1").transport.receive_pack(request(NAME, may_create=True), body())
    report = b""
    async with closing(reply.body) as chunks:
        with suppress(*AGAIN):
            async for chunk in chunks:
                report += chunk
    return report.decode(errors="replace"), cluster.clock.monotonic_ms() - ends_ms[0]


async def lose(cluster: MemoryCluster, *nodes: str, for_ms: int) -> None:
    for node in nodes:
        cluster.links.cut("n1", node)
        await cluster.crash(node)
    await cluster.clock.sleep(for_ms)
    cluster.links.mend_all()


async def begin(cluster: MemoryCluster) -> None:
    await cluster.create("n1", NAME)
    await push(cluster, "n1", NAME, [(MAIN, "", A)])
    await cluster.wait_until_consistent(NAME)


async def check_everywhere(cluster: MemoryCluster, report: str) -> None:
    assert f"ok {TOPIC}" in report
    await cluster.wait_until_consistent(NAME)
    assert [await cluster.read(node, NAME, TOPIC) for node in cluster.running()] == [B] * 3
    assert all(B in one.objects for node in cluster.nodes.values() for one in node.disk.replicas.values())
    assert leftovers(cluster) == []


@pytest.mark.parametrize("is_first", [False, True])
def test_the_others_restart_one_after_the_other_and_get_the_pack_again(is_first: bool) -> None:
    async def story(cluster: MemoryCluster) -> None:
        async def restart_both() -> None:
            for node in ("n2", "n3"):
                await lose(cluster, node, for_ms=3_000)
                await cluster.restart(node)

        if not is_first:
            await begin(cluster)
        await check_everywhere(cluster, (await slow_push(cluster, restart_both))[0])

    play(story)


@pytest.mark.parametrize("gone_ms", [1_500, 20_000], ids=["with their leases", "without"])
def test_a_quorum_that_is_gone_when_the_pack_ends_is_waited_for(gone_ms: int) -> None:
    async def story(cluster: MemoryCluster) -> None:
        async def come_back() -> None:
            await cluster.clock.sleep(2_000)
            await asyncio.gather(cluster.restart("n2"), cluster.restart("n3"))

        async def lose_both() -> None:
            await lose(cluster, "n2", "n3", for_ms=gone_ms)
            group.create_task(come_back())

        await begin(cluster)
        async with asyncio.TaskGroup() as group:
            report, _ = await slow_push(cluster, lose_both)
        await check_everywhere(cluster, report)

    play(story)


@pytest.mark.parametrize(("gone_ms", "waited_ms"), [(10_000, 12_000), (300_000, WAIT_MS_MAX)])
def test_one_that_stays_away_is_waited_for_as_long_as_the_pack_took_or_half_a_minute(
    gone_ms: int, waited_ms: int
) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        report, after_ms = await slow_push(cluster, lambda: lose(cluster, "n2", "n3", for_ms=gone_ms))
        assert f"ng {TOPIC} quorum lost, nothing was written: 1 of 3 replicas voted" in report
        assert waited_ms <= after_ms < waited_ms + 2_000

    play(story)


def test_replicas_that_have_the_pack_are_not_waited_for_whatever_else_is_thought_of_them() -> None:
    async def story(cluster: MemoryCluster) -> None:
        async def suspect_both() -> None:
            for node in ("n2", "n3"):
                cluster.engine("n1").membership.suspect(node)

        await begin(cluster)
        report, after_ms = await slow_push(cluster, suspect_both)
        assert after_ms < LOOK_MS
        await check_everywhere(cluster, report)

    play(story)


def test_a_leader_that_has_just_missed_a_write_waits_for_its_repair() -> None:
    async def story(cluster: MemoryCluster) -> None:
        async def miss_one() -> None:
            cluster.links.cut("n2", "n1")
            await cluster.set_ref("n2", NAME, A, ref="refs/heads/missed")
            assert "n1" in (await cluster.record(NAME)).inconsistent
            cluster.links.mend_all()

        await begin(cluster)
        await check_everywhere(cluster, (await slow_push(cluster, miss_one))[0])

    play(story)


@pytest.mark.parametrize("runs", [8, pytest.param(300, marks=pytest.mark.proof)])
def test_long_pushes_under_faults(runs: int) -> None:
    failed, counts = run_many(UPLOADS_FROM, runs, jobs=2)
    assert failed == []
    assert min(counts["streams that broke"], counts["pushes handed over and not answered for"]) > runs, counts
