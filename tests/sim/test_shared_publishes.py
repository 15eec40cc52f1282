"""Rounds of several repositories that are published by one transaction: each writer hears what became of its own."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from meshnode.base.errors import CatalogUnavailable, MeshError, OutcomeUnknown
from meshnode.catalog.memory import CatalogCall, Moment
from meshnode.core.keys import RECORDS
from tests.sim.memory_cluster import MemoryCluster
from tests.sim.test_cluster import A, B, play

NAMES = [f"demo/{number}" for number in range(4)]


async def write_all(
    cluster: MemoryCluster, moment: Moment, disturb: Callable[[CatalogCall], Awaitable[None]]
) -> list[bool]:
    """Move a branch in each repository through n1, and disturb the transaction that publishes all of them; which were acknowledged."""
    for name in NAMES:
        await cluster.create("n1", name)
        await cluster.set_ref("n1", name, A)
    disturbed = []

    async def hook(call: CatalogCall) -> None:
        records = [write for write in call.writes if write.key.startswith(RECORDS)]
        if call.moment is moment and len(records) == len(NAMES) and not disturbed:
            disturbed.append(call)
            await disturb(call)

    cluster.engine("n1").world.catalog.hook = hook
    writes = (cluster.set_ref("n1", name, B, expected=A) for name in NAMES)
    results = await asyncio.gather(*writes, return_exceptions=True)
    assert disturbed
    assert all(one.nothing_written for one in results if isinstance(one, BaseException)), results
    return [not isinstance(one, MeshError) for one in results]


async def check_all(cluster: MemoryCluster, acknowledged: list[bool]) -> None:
    for name, is_written in zip(NAMES, acknowledged, strict=True):
        await cluster.wait_until_consistent(name)
        assert {await cluster.read(node, name) for node in cluster.nodes} == {B if is_written else A}


@pytest.mark.parametrize(
    ("moment", "error", "are_written"),
    [
        (Moment.BEFORE, CatalogUnavailable, False),
        (Moment.BEFORE, OutcomeUnknown, None),
        (Moment.AFTER, OutcomeUnknown, True),
    ],
    ids=["refused", "lost", "landed"],
)
def test_each_finds_out_what_became_of_a_transaction_without_an_answer(
    moment: Moment, error: type[MeshError], are_written: bool | None
) -> None:
    async def disturb(_: CatalogCall) -> None:
        raise error("no answer")

    async def story(cluster: MemoryCluster) -> None:
        acknowledged = await write_all(cluster, moment, disturb)
        assert are_written is None or acknowledged == [are_written] * len(NAMES)
        await check_all(cluster, acknowledged)

    play(story)


def test_one_that_comes_after_its_rounds_were_given_up_publishes_none_of_them() -> None:
    late: list[CatalogCall] = []

    async def disturb(call: CatalogCall) -> None:
        late.append(call)
        raise OutcomeUnknown("no answer")

    async def story(cluster: MemoryCluster) -> None:
        acknowledged = await write_all(cluster, Moment.BEFORE, disturb)
        assert await cluster.catalog.transact(late[0].compares, late[0].writes) is None
        await check_all(cluster, acknowledged)

    play(story)


def test_a_round_that_is_overtaken_keeps_those_of_other_repositories_from_nothing() -> None:
    async def story(cluster: MemoryCluster) -> None:
        async def overtake(_: CatalogCall) -> None:
            await cluster.set_ref("n2", NAMES[1], "c" * 40, expected=A)

        assert await write_all(cluster, Moment.BEFORE, overtake) == [True, False, True, True]
        assert [await cluster.read("n3", name) for name in NAMES] == [B, "c" * 40, B, B]
        assert {(await cluster.record(name)).generation for name in NAMES} == {3}

    play(story)
