"""Following begins with what there is to tell, however many repositories there are."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import aclosing, contextmanager
from typing import Any

import pytest

from meshnode.base.errors import PeerUnavailable
from meshnode.base.ids import Generation, NodeId, RepositoryId
from meshnode.core.record import Record
from meshnode.engine.replica.feed import Feed
from meshnode.engine.replica.repository_positions import Follower
from meshnode.ports import Heartbeat, InitialPositions, Scope
from tests.unit.core.builders import a_record

MANY = 3_000


class Table:
    """Has read everything just now."""

    follower_count = 0

    def __init__(self) -> None:
        ids = [RepositoryId(f"{number:032x}") for number in range(MANY)]
        self.records: dict[RepositoryId, Record] = {one: a_record(repository=one, name=f"team/{one}") for one in ids}

    @contextmanager
    def following(self, follower: Follower) -> Iterator[None]:
        for repository in self.records:
            follower.note(repository)
        yield

    async def until_complete(self) -> None:
        return

    def ask_about(self, _: Follower, repositories: list[RepositoryId]) -> None:
        assert not repositories

    def check_current(self) -> None:
        return


class Nobody:
    """Remembers nothing, and notes whom it was asked about."""

    def __init__(self) -> None:
        self.asked: set[RepositoryId] = set()

    def sources(self, record: Record) -> list[NodeId]:
        self.asked.add(record.repository)
        return [NodeId("n1")]

    async def read(self, *_: object) -> Any:
        raise PeerUnavailable("away")


@pytest.mark.parametrize("is_resumed", [False, True])
async def test_a_follower_is_told_of_all_or_asked_about_what_it_missed(is_resumed: bool) -> None:
    table, nobody = Table(), Nobody()
    feed = Feed(table=table, remembered=nobody)  # type: ignore[arg-type]
    behind = RepositoryId(f"{7:032x}")
    resume = {one: record.generation for one, record in table.records.items()} | {behind: Generation(1)}
    async with aclosing(feed.watch(Scope(), resume if is_resumed else None, 60_000 if is_resumed else 1)) as events:  # type: ignore[type-var]
        if is_resumed:
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(events), 0.5)
            assert nobody.asked == {behind}
        else:
            first = await anext(events)
            assert isinstance(first, InitialPositions)
            assert len(first.positions) == MANY
            assert isinstance(await anext(events), Heartbeat)
            assert not nobody.asked
