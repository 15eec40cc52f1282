"""Transactions that go to the catalog as one end as each might have by itself."""

from __future__ import annotations

import asyncio
from itertools import permutations
from random import Random

import pytest

from meshnode.base.errors import CatalogUnavailable, InvalidRequest, MeshError, NotFound, OutcomeUnknown
from meshnode.catalog.checks import TRANSACTION_BYTES_MAX
from meshnode.catalog.memory import CatalogCall, MemoryCatalog, Moment
from meshnode.engine.write.shared_transactions import SharedTransactions
from meshnode.ports import Compare, Delete, Put


class Scene:
    """A catalog, and the requests that reach it."""

    def __init__(self) -> None:
        self.catalog = MemoryCatalog()
        self.requests: list[tuple[str, ...]] = []
        self.failure: tuple[Moment, MeshError] | None = None
        self.asked, self.answering = asyncio.Event(), asyncio.Event()
        self.answering.set()
        self.shared = SharedTransactions(self.catalog.client(self._hook))

    async def _hook(self, call: CatalogCall) -> None:
        if call.moment is Moment.BEFORE:
            self.requests.append(call.keys)
            self.asked.set()
            await self.answering.wait()
        if self.failure is not None and self.failure[0] is call.moment:
            raise self.failure[1]

    def create(self, key: str, value: bytes = b"new", lease: int = 0) -> asyncio.Task[int | None]:
        """As a publish: one condition of its own, and one that all have."""
        return asyncio.create_task(self.shared.transact([Compare(key, 0), Compare("all", 0)], [Put(key, value, lease)]))

    async def revisions(self) -> dict[str, int]:
        return {entry.key: entry.revision for entry in await self.catalog.range("")}


async def test_those_of_one_turn_fill_as_few_requests_as_a_catalog_takes() -> None:
    scene, keys = Scene(), [f"k{number}" for number in range(70)]
    revisions = await asyncio.gather(*map(scene.create, keys))
    assert [len(written) for written in scene.requests] == [32, 32, 6]
    assert dict(zip(keys, revisions, strict=True)) == await scene.revisions()


async def test_one_whose_condition_does_not_hold_keeps_no_other_from_taking_effect() -> None:
    scene = Scene()
    await scene.catalog.transact([], [Put("b", b"old")])
    a, b, c = await asyncio.gather(*map(scene.create, "abc"))
    assert (b, await scene.revisions()) == (None, {"a": a, "b": 1, "c": c})


@pytest.mark.parametrize(
    ("odd", "error"), [({"lease": 7}, NotFound), ({"value": bytes(TRANSACTION_BYTES_MAX)}, InvalidRequest)]
)
async def test_one_that_is_refused_is_refused_alone(odd: dict, error: type[MeshError]) -> None:
    scene = Scene()
    a, b, c = await asyncio.gather(
        scene.create("a"), scene.create("b", **odd), scene.create("c"), return_exceptions=True
    )
    assert (type(b), await scene.revisions()) == (error, {"a": a, "c": c})


@pytest.mark.parametrize(
    ("moment", "error"),
    [(Moment.BEFORE, CatalogUnavailable), (Moment.BEFORE, OutcomeUnknown), (Moment.AFTER, OutcomeUnknown)],
)
async def test_without_an_answer_each_hears_why_and_nothing_is_sent_again(moment: Moment, error: type) -> None:
    scene = Scene()
    scene.failure = moment, error("no answer")
    errors = await asyncio.gather(*map(scene.create, "abc"), return_exceptions=True)
    assert [type(one) for one in errors] == [error] * 3
    assert len({id(one) for one in errors}) == 3
    assert scene.requests == [("a", "b", "c")]


async def test_a_request_that_hangs_keeps_no_later_one_waiting() -> None:
    scene = Scene()
    scene.answering.clear()
    hanging = asyncio.gather(*map(scene.create, "ab"))
    await scene.asked.wait()
    late, scene.answering = scene.answering, asyncio.Event()
    scene.answering.set()
    assert await scene.create("c") == 1
    late.set()
    assert await hanging == [2, 2]


async def test_where_the_first_leaves_before_anything_is_sent_the_others_go_by_themselves() -> None:
    scene = Scene()
    first, *others = map(scene.create, "abc")
    await asyncio.sleep(0)
    first.cancel()
    b, c = await asyncio.gather(*others)
    assert await scene.revisions() == {"b": b, "c": c}


async def test_where_it_leaves_later_the_others_are_not_told_that_nothing_was_written() -> None:
    scene = Scene()
    scene.answering.clear()
    first, *others = map(scene.create, "abc")
    await scene.asked.wait()
    first.cancel()
    assert [type(one) for one in await asyncio.gather(*others, return_exceptions=True)] == [OutcomeUnknown] * 2
    assert first.cancelled()


async def test_another_one_that_leaves_changes_nothing_for_the_rest() -> None:
    scene = Scene()
    scene.answering.clear()
    a, b, c = map(scene.create, "abc")
    await scene.asked.wait()
    b.cancel()
    scene.answering.set()
    assert await asyncio.gather(a, c) == [1, 1]


async def outcome_of(catalog: MemoryCatalog, revisions: list[int | None]) -> tuple[list[bool], dict[str, bytes]]:
    return [one is not None for one in revisions], {entry.key: entry.value for entry in await catalog.range("")}


async def test_whatever_keys_they_name_they_end_as_in_some_order() -> None:
    chance, keys, shared = Random(1), "abcdef", 0
    for _ in range(300):
        transactions = [
            (
                [Compare(key, int(chance.random() < 0.9)) for key in chance.sample(keys, chance.randint(0, 2))],
                [
                    Put(key, bytes([number])) if chance.random() < 0.8 else Delete(key)
                    for key in chance.sample(keys, chance.randint(1, 2))
                ],
            )
            for number in range(3)
        ]
        possible = []
        for order in permutations(range(3)):
            alone = MemoryCatalog()
            await alone.transact([], [Put(key, b"") for key in keys])
            revisions = {number: await alone.transact(*transactions[number]) for number in order}
            possible.append(await outcome_of(alone, [revisions[number] for number in range(3)]))
        scene = Scene()
        await scene.catalog.transact([], [Put(key, b"") for key in keys])
        together = await asyncio.gather(*(scene.shared.transact(*one) for one in transactions))
        assert await outcome_of(scene.catalog, together) in possible, transactions
        shared += len(scene.requests) < len(transactions)
    assert shared > 100
