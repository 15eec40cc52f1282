"""Who pushes to a repository alone has the pushes led where they come in; writers that meet share one leader."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from types import SimpleNamespace

import pytest

from meshnode.config import ReplicationSettings
from meshnode.engine.write.early_applies import PAUSE_MS
from meshnode.engine.write.lone_writers import IN_A_ROW
from tests.sim.memory_cluster import MemoryCluster
from tests.sim.pushes import in_pieces, push_bytes, request
from tests.sim.test_cluster import NAME, play
from tests.sim.test_shared_rounds import begin, branch, oid, together
from tests.sim.test_slow_leaders import SlowLeaders


async def led_by(cluster: MemoryCluster, at: str, number: int) -> str:
    """Push as a client does; who led that."""
    wanted = replace(request(NAME), is_small=True, is_forwarded=False)
    body = push_bytes([(branch(number), "", oid(number))])
    reply = await cluster.engine(at).transport.receive_pack(wanted, in_pieces(body))
    assert f"ok {branch(number)}".encode() in b"".join([data async for data in reply.body])
    return reply.outcome.node


async def nodes(cluster: MemoryCluster) -> list[str]:
    """The usual leader first."""
    await begin(cluster)
    for node in cluster.running():
        cluster.engine(node).transport.remote = SimpleNamespace(receive_small_pack=SlowLeaders(cluster)._lead)
    return (await cluster.engine("n1").router.leaders(NAME))[0]


def test_a_lone_writer_saves_the_hop_until_writes_meet() -> None:
    async def story(cluster: MemoryCluster) -> None:
        usual, own, other = await nodes(cluster)
        assert [await led_by(cluster, own, number) for number in range(1, 4)] == [usual, own, own]
        assert await led_by(cluster, other, 10) == usual
        assert await led_by(cluster, own, 11) == own
        await together(cluster, usual, *([(branch(number), "", oid(number))] for number in range(20, 24)))
        assert [await led_by(cluster, own, number) for number in range(30, 34)] == [usual] * IN_A_ROW + [own]
        assert (await cluster.wait_until_consistent(NAME)).inconsistent == frozenset()

    play(story)


def test_a_node_that_is_new_to_a_repository_counts_from_the_beginning_where_writes_have_met_of_late() -> None:
    async def story(cluster: MemoryCluster) -> None:
        usual, own, _ = await nodes(cluster)
        await together(cluster, usual, *([(branch(number), "", oid(number))] for number in range(20, 24)))
        assert [await led_by(cluster, own, number) for number in range(1, 5)] == [usual] * IN_A_ROW + [own]

    play(story)


def test_a_lone_writer_behind_a_proxy_saves_the_hop_at_every_node() -> None:
    async def story(cluster: MemoryCluster) -> None:
        everyone = await nodes(cluster)
        leaders = [await led_by(cluster, everyone[number % 3], 1 + number) for number in range(9)]
        assert leaders == [everyone[0]] * 3 + everyone * 2
        assert (await cluster.wait_until_consistent(NAME)).inconsistent == frozenset()

    play(story)


@pytest.mark.parametrize("writers", [2, 3, 12])
def test_writers_that_begin_together_where_each_node_leads_are_all_written_and_come_to_one_leader(writers: int) -> None:
    async def story(cluster: MemoryCluster) -> None:
        everyone = await nodes(cluster)
        for number in range(3 * IN_A_ROW + 3):
            await led_by(cluster, everyone[number % 3], 1 + number)

        async def writer(place: int) -> list[str]:
            return [await led_by(cluster, everyone[place % 3], 100 * place + number) for number in range(10)]

        led = await asyncio.gather(*map(writer, range(1, writers + 1)))
        assert {leader for one in led for leader in one[4:8]} == {everyone[0]}
        await cluster.wait_until_consistent(NAME)

    play(story)


def test_a_push_that_meets_a_lone_writers_at_another_node_is_written_as_well() -> None:
    async def story(cluster: MemoryCluster) -> None:
        usual, own, _ = await nodes(cluster)
        for number in range(1, IN_A_ROW + 1):
            await led_by(cluster, own, number)
        assert await asyncio.gather(led_by(cluster, own, 10), led_by(cluster, usual, 11)) == [own, usual]
        await cluster.wait_until_consistent(NAME)
        assert {branch(10), branch(11)} <= (await cluster.read_all(own, NAME)).keys()

    play(story)


@pytest.mark.parametrize("is_broken_off", [False, True])
def test_a_lone_writer_leaves_the_lead_to_the_node_that_a_large_pack_comes_from(*, is_broken_off: bool) -> None:
    async def story(cluster: MemoryCluster) -> None:
        usual, own, _ = await nodes(cluster)
        assert [await led_by(cluster, own, number) for number in range(1, 4)][-1] == own
        body, goes_on = push_bytes([(branch(99), "", oid(99))], padding=3 << 20), asyncio.Event()

        async def slowly() -> AsyncIterator[bytes]:
            yield body[: 2 << 20]
            await goes_on.wait()
            yield body[2 << 20 :]

        async def large() -> bytes:
            reply = await cluster.engine(usual).transport.receive_pack(request(NAME), slowly())
            return b"".join([data async for data in reply.body])

        pushing = asyncio.create_task(large())
        await cluster.clock.sleep(100)
        assert {await led_by(cluster, own, number) for number in range(10, 20)} == {usual}
        if is_broken_off:
            pushing.cancel()
        else:
            goes_on.set()
            assert f"ok {branch(99)}".encode() in await pushing
        await cluster.clock.sleep(100)
        assert [await led_by(cluster, own, number) for number in range(30, 34)][-1] == own

    play(story)


def test_writers_at_all_nodes_stay_with_one_leader() -> None:
    async def story(cluster: MemoryCluster) -> None:
        everyone = await nodes(cluster)

        async def writer(place: int) -> set[str]:
            return {await led_by(cluster, everyone[place % 3], 100 * place + number) for number in range(1, 11)}

        assert await asyncio.gather(*map(writer, range(6))) == [{everyone[0]}] * 6

    play(story)


def test_a_node_that_hands_a_push_on_applies_the_last_shared_round_without_word_of_it() -> None:
    async def story(cluster: MemoryCluster) -> None:
        usual, own, other = await nodes(cluster)
        cluster.engine(usual).transport.writer.driver.settings = replace(ReplicationSettings(), answer_first_ms=1_000)
        await together(cluster, usual, *([(branch(number), "", oid(number))] for number in range(1, 5)))
        record = await cluster.record(NAME)
        refused = push_bytes([(branch(1), oid(7), oid(8))])
        wanted = replace(request(NAME), is_small=True, is_forwarded=False)
        reply = await cluster.engine(own).transport.receive_pack(wanted, in_pieces(refused))
        assert b"ng " in b"".join([data async for data in reply.body]), "no further round tells of it"
        await cluster.clock.sleep(10 * PAUSE_MS)
        states = [await cluster.engine(node).replicas.load(record.key) for node in (own, other)]
        assert [state.generation for state in states] == [record.generation, record.generation - 1]

    play(story)


def test_a_long_push_is_led_where_it_comes_in_only_if_it_creates_its_repository() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.clock.sleep(1_000)  # until each has heard of the others
        usual, _, own = (await cluster.engine("n1").router.leaders(NAME))[0]
        handed = []

        async def receive_pack(node, wanted, body):
            handed.append(node)
            return await cluster.engine(node).transport.receive_pack(wanted, body)

        cluster.engine(own).transport.remote = SimpleNamespace(receive_pack=receive_pack)
        wanted = replace(request(NAME, may_create=True), is_long=True, is_forwarded=False)
        for number, expected in ((1, []), (2, [usual])):
            body = push_bytes([(branch(number), "", oid(number))])
            reply = await cluster.engine(own).transport.receive_pack(wanted, in_pieces(body))
            assert f"ok {branch(number)}".encode() in b"".join([data async for data in reply.body])
            assert handed == expected

    play(story)


def test_a_push_that_was_taken_for_a_lone_one_loses_one_round_and_goes_to_the_usual_leader() -> None:
    async def story(cluster: MemoryCluster) -> None:
        usual, own, _ = await nodes(cluster)
        assert [await led_by(cluster, own, number) for number in range(1, 4)][-1] == own
        driver, lost = cluster.engine(own).transport.writer.driver, []
        run = driver.run

        async def run_behind_another(*arguments):
            lost.append(await led_by(cluster, usual, 100 + len(lost)))
            return await run(*arguments)

        driver.run = run_behind_another
        assert (await led_by(cluster, own, 10), lost) == (usual, [usual])
        await cluster.wait_until_consistent(NAME)
        assert {branch(10), branch(100)} <= (await cluster.read_all(own, NAME)).keys()

    play(story)
