"""Reads of the catalog that come together share requests, however many they are."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from math import ceil

import pytest

from meshnode.base.errors import CatalogUnavailable
from meshnode.catalog.memory import CatalogCall, MemoryCatalog, Moment
from meshnode.engine.ground.records import BATCH_KEYS_MAX, Records
from meshnode.engine.ground.supervisor import Supervisor
from meshnode.ports import Put

READERS = 200


class Scene:
    """Readers of two keys each, and the gets that they cause."""

    def __init__(self) -> None:
        self.catalog = MemoryCatalog()
        self.supervisor = Supervisor()
        self.gets = 0
        self.is_away = False
        self.asked, self.answering = asyncio.Event(), asyncio.Event()
        self.records = Records(self.catalog.client(self._hook), self.supervisor)

    async def _hook(self, call: CatalogCall) -> None:
        if call.moment is Moment.AFTER:
            self.gets += 1
            self.asked.set()
            await self.answering.wait()
            if self.is_away:
                raise CatalogUnavailable("away")

    async def write(self, text: str) -> None:
        for number in range(READERS):
            await self.catalog.transact(
                [], [Put(f"{kind}/{number}", f"{text} {kind}{number}".encode()) for kind in "ab"]
            )

    async def read(self, number: int) -> list[str]:
        return [entry.value.decode() for entry in await self.records.get([f"a/{number}", f"b/{number}"])]

    def read_all(self) -> asyncio.Future[list]:
        return asyncio.gather(*map(self.read, range(READERS)), return_exceptions=True)


@pytest.fixture
async def scene() -> AsyncIterator[Scene]:
    made = Scene()
    await made.write("old")
    yield made
    await made.supervisor.close()


def values(text: str) -> list[list[str]]:
    return [[f"{text} a{number}", f"{text} b{number}"] for number in range(READERS)]


async def test_more_readers_than_one_get_takes_fill_several(scene: Scene) -> None:
    scene.answering.set()
    assert await scene.read_all() == values("old")
    assert scene.gets == ceil(2 * READERS / BATCH_KEYS_MAX)


async def test_nobody_gets_an_answer_that_was_read_before_they_came(scene: Scene) -> None:
    early = asyncio.create_task(scene.read(0))
    await scene.asked.wait()
    await scene.write("new")
    late = scene.read_all()
    await asyncio.sleep(0)
    scene.answering.set()
    assert (await early, await late) == (values("old")[0], values("new"))


async def test_each_of_many_hears_that_the_catalog_is_away(scene: Scene) -> None:
    scene.is_away = True
    scene.answering.set()
    assert {type(one) for one in await scene.read_all()} == {CatalogUnavailable}


@pytest.mark.parametrize("is_sent", [False, True], ids=["before the gets begin", "while they are under way"])
async def test_a_node_that_stops_leaves_no_reader_waiting(scene: Scene, is_sent: bool) -> None:
    reading = scene.read_all()
    await (scene.asked.wait() if is_sent else asyncio.sleep(0))
    await scene.supervisor.close()
    assert {type(one) for one in await reading} == {asyncio.CancelledError}
