"""A small write is judged by a record that was read after it came; one that is alone by the first, whatever becomes of that."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from itertools import count

import pytest

from meshnode.base.errors import CatalogUnavailable
from meshnode.catalog.memory import CatalogCall, Moment
from meshnode.core.keys import record_key
from meshnode.engine.write.lone_writers import IN_A_ROW
from meshnode.engine.write.shared_rounds import FOUND_S_MAX
from tests.sim.memory_cluster import MAIN, MemoryCluster
from tests.sim.plan import RELAYS_FROM
from tests.sim.pool import run_many
from tests.sim.pushes import push
from tests.sim.test_cluster import NAME, A, B, C, play
from tests.sim.test_lone_writers import led_by, nodes
from tests.sim.test_repository_config import DENY_DELETES, TOPIC, configure
from tests.sim.test_shared_rounds import branch, oid, together

NEW = "refs/heads/new"


async def begin(cluster: MemoryCluster) -> None:
    await cluster.create("n1", NAME)
    await push(cluster, "n1", NAME, [(MAIN, "", A), (TOPIC, "", A)])
    await cluster.wait_until_consistent(NAME)


def before_its_round(cluster: MemoryCluster, meanwhile: Callable[[], Awaitable[object]]) -> None:
    """Have something happen when n1 has found the record for its next write, and checked that."""
    shared = cluster.engine("n1").shared

    async def write(*arguments):
        del shared.write
        await meanwhile()
        return await shared.write(*arguments)

    shared.write = write


@pytest.mark.parametrize("way", ["push", "push handed on", "api"])
def test_the_record_is_read_once(way: str) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await nodes(cluster)
        for number in range(1, IN_A_ROW):
            await led_by(cluster, "n1", number)
        await cluster.wait_until_consistent(NAME)
        key, reads = record_key((await cluster.record(NAME)).repository), []

        async def note(call: CatalogCall) -> None:
            if call.moment is Moment.BEFORE and call.operation == "get" and key in call.keys:
                reads.append(call)

        cluster.engine("n1").world.catalog.hook = note
        writes = {
            "push": lambda: led_by(cluster, "n1", 9),
            "push handed on": lambda: push(cluster, "n1", NAME, [(NEW, "", A)]),
            "api": lambda: cluster.set_ref("n1", NAME, A, ref=NEW),
        }
        await writes[way]()
        assert len(reads) == 1
        assert (await cluster.read_all("n2", NAME)).keys() & {NEW, branch(9)}

    play(story)


@pytest.mark.parametrize("other", ["n1", "n2"])
@pytest.mark.parametrize(("ref", "verdict"), [(TOPIC, "ok"), (MAIN, "ng")])
def test_a_write_that_came_between_is_built_on_and_costs_no_round(other: str, ref: str, verdict: str) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        led = []
        cluster.engine("n1").writer.driver.on_led = led.append
        before_its_round(cluster, lambda: cluster.set_ref(other, NAME, C, ref=ref))
        assert f"{verdict} {MAIN}" in await push(cluster, "n1", NAME, [(MAIN, A, B)])
        assert len(led) == (other == "n1") + (verdict == "ok")
        assert await cluster.read("n3", NAME) == (B if verdict == "ok" else C)

    play(story)


def test_a_configuration_that_came_between_holds() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        before_its_round(cluster, lambda: configure(cluster, "n2", DENY_DELETES))
        assert "deletion prohibited" in await push(cluster, "n1", NAME, [(TOPIC, A, "")])
        assert (await cluster.read_all("n3", NAME))[TOPIC] == A

    play(story)


def test_a_repository_that_was_deleted_between_takes_no_write() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        before_its_round(cluster, lambda: cluster.engine("n2").writes.delete(NAME, request_key="", actor="t"))
        assert f"ng {MAIN} the repository is deleted" in await push(cluster, "n1", NAME, [(MAIN, A, B)])

    play(story)


def test_a_write_that_has_waited_sends_no_round_where_the_catalog_has_gone_meanwhile() -> None:
    async def away(_: CatalogCall) -> None:
        raise CatalogUnavailable("away")

    async def story(cluster: MemoryCluster) -> None:
        async def wait() -> None:
            await asyncio.sleep(2 * FOUND_S_MAX)
            cluster.engine("n1").world.catalog.hook = away

        await begin(cluster)
        led = []
        cluster.engine("n1").writer.driver.on_led = led.append
        before_its_round(cluster, wait)
        with pytest.raises(CatalogUnavailable):
            await cluster.set_ref("n1", NAME, A, ref=NEW)
        assert not led

    play(story)


def test_a_name_that_leads_to_another_repository_by_now_is_followed() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        await cluster.engine("n2").writes.rename(NAME, "demo/old", request_key="", actor="t")
        await cluster.create("n2", NAME)
        assert f"ok {MAIN}" in await push(cluster, "n1", NAME, [(MAIN, "", B)])
        assert [await cluster.read("n3", name) for name in (NAME, "demo/old")] == [B, A]

    play(story)


def test_rounds_expect_the_pushes_of_a_lone_writer_and_none_that_are_handed_on() -> None:
    async def story(cluster: MemoryCluster) -> None:
        usual, own, _ = await nodes(cluster)
        for number in range(1, IN_A_ROW):
            await led_by(cluster, own, number)
        expected = []
        cluster.engine(own).writer.peers.expect_write = expected.append
        assert await led_by(cluster, own, 10) == own
        assert expected == [(await cluster.record(NAME)).repository]
        await together(cluster, usual, *([(branch(number), "", oid(number))] for number in range(20, 24)))
        assert [await led_by(cluster, own, number) for number in (30, 31, 32)] == [usual] * 3
        assert len(expected) == 2, "only the first of them was taken for a lone one"

    play(story)


@pytest.mark.parametrize("turns", range(8))
def test_a_write_whose_client_leaves_at_any_moment_keeps_no_loop_busy(turns: int) -> None:
    """Without a trip to the catalog, looking for the next round need not wait for anything."""

    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        shared, looks = cluster.engine("n1").shared, count(1)
        share = shared._share

        async def counted(*arguments) -> None:
            assert next(looks) < 10
            await share(*arguments)

        async def leave_soon() -> None:
            step = asyncio.current_task().cancel
            for _ in range(turns):
                step = partial(asyncio.get_running_loop().call_soon, step)
            asyncio.get_running_loop().call_soon(step)

        shared._share = counted
        before_its_round(cluster, leave_soon)
        await asyncio.gather(push(cluster, "n1", NAME, [(MAIN, A, B)]), return_exceptions=True)
        assert f"ok {NEW}" in await push(cluster, "n1", NAME, [(NEW, "", C)])
        assert next(looks) <= 3

    play(story)


async def hold_a_draft(cluster: MemoryCluster) -> tuple[asyncio.Future, asyncio.Event]:
    """A write at n1 that takes long to draft, as one does for which git has to find a fast-forward; and what lets it go on."""
    shared, is_drafting, may_end = cluster.engine("n1").shared, asyncio.Event(), asyncio.Event()

    async def write(key, one):
        del shared.write

        async def slowly(*arguments):
            is_drafting.set()
            await may_end.wait()
            return await one.make_draft(*arguments)

        return await shared.write(key, replace(one, make_draft=slowly))

    shared.write = write
    slow = asyncio.ensure_future(cluster.set_ref("n1", NAME, A, ref=NEW))
    await is_drafting.wait()
    return slow, may_end


def test_a_write_by_the_api_reads_with_the_others_where_rounds_have_just_met() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        await cluster.create("n1", "demo/other")
        await push(cluster, "n1", "demo/other", [(MAIN, "", A)])
        shared = cluster.engine("n1").shared
        assert (await shared.find("demo/other")).base is not None
        slow, may_end = await hold_a_draft(cluster)
        await cluster.set_ref("n1", "demo/other", A, ref=NEW)
        may_end.set()
        await slow
        assert (await shared.find("demo/other")).base is None
        await asyncio.sleep(1)
        assert (await shared.find("demo/other")).base is not None

    play(story)


def test_a_push_that_gets_no_second_draft_is_not_told_what_the_first_one_found() -> None:
    async def away(_: CatalogCall) -> None:
        raise CatalogUnavailable("away")

    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        slow, may_end = await hold_a_draft(cluster)
        await cluster.set_ref("n2", NAME, B, ref=TOPIC)
        late = asyncio.ensure_future(push(cluster, "n1", NAME, [(TOPIC, B, C)]))
        await asyncio.sleep(0.1)
        cluster.engine("n1").world.catalog.hook = away
        may_end.set()
        report, _ = await asyncio.gather(late, slow, return_exceptions=True)
        assert f"ng {TOPIC} away" in report

    play(story)


@pytest.mark.parametrize("way", ["push", "api", "api, whatever is there"])
@pytest.mark.parametrize("news", ["reference", "configuration"])
def test_a_write_is_not_judged_by_what_was_read_before_it_came(news: str, way: str) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        await cluster.set_ref("n1", NAME, B, ref="refs/tags/b")
        await configure(cluster, "n1", DENY_DELETES)
        slow, may_end = await hold_a_draft(cluster)
        if news == "reference":
            await cluster.set_ref("n2", NAME, B, ref=TOPIC)
        else:
            await configure(cluster, "n2", {"receive.denyDeletes": "false"})
        old, new = (B, A) if news == "reference" else (A, "")
        asyncio.get_running_loop().call_later(0.1, may_end.set)
        if way == "push":
            assert f"ok {TOPIC}" in await push(cluster, "n1", NAME, [(TOPIC, old, new)])
        else:
            await cluster.set_ref("n1", NAME, new, expected=old if way == "api" else None, ref=TOPIC)
        await slow
        assert (await cluster.read_all("n3", NAME)).get(TOPIC, "") == new

    play(story)


@pytest.mark.parametrize("runs", [20, pytest.param(500, marks=pytest.mark.proof)])
def test_writers_that_change_nodes_under_faults(runs: int) -> None:
    failed, counts = run_many(RELAYS_FROM, runs, jobs=2)
    assert failed == []
    assert counts["value told without a round"] > runs / 4, counts
