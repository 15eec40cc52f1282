"""The last rounds of a replica that somebody follows come from memory, and are those of the file."""

from __future__ import annotations

from dataclasses import replace

import pytest

from meshnode.config import ReplicationSettings
from meshnode.git.replica import history, recent_rounds
from tests.adapters.git.replica.test_deferred_files import ALL, busy
from tests.adapters.git.replica.test_small_steps import Node, node
from tests.contract.replica_fixtures import KEY

__all__ = ["busy", "node"]


async def follow(node: Node, pushes: int) -> None:
    for generation in range(ALL, ALL + pushes):
        assert await node.stores.reader.history(KEY, generation) == []
        round_ = await node.vote()
        await node.apply(round_)
        assert await node.stores.reader.history(KEY, generation) == [round_]


async def test_a_follower_leaves_the_files_deferred(busy: Node) -> None:
    await follow(busy, 3)
    assert {one.path for one in busy.changes} == {*busy.log()}
    await busy.check(ALL + 3)


@pytest.mark.parametrize("limit", [{}, {"ROUNDS_MAX": 2}, {"EDITS_PER_ROUND": recent_rounds.EDITS_MAX // 3}], ids=str)
async def test_memory_and_file_tell_the_same_from_each_generation(busy: Node, monkeypatch, limit) -> None:
    for name, value in limit.items():
        monkeypatch.setattr(recent_rounds, name, value)
    await follow(busy, 5)
    questions = [(after, most) for after in reversed(range(ALL + 8)) for most in (1, 200)]
    told = [await busy.stores.reader.history(KEY, *one) for one in questions]
    assert told == [busy.replicas.history(KEY).after(*one) for one in questions]


async def test_no_round_is_told_that_the_file_has_forgotten(busy: Node, monkeypatch) -> None:
    monkeypatch.setattr(history, "_CHECK_EVERY", ALL + 4)
    busy.replication = ReplicationSettings(history_rounds=2, history_ms=0)
    busy.start()
    await follow(busy, 4)
    assert [len(await busy.stores.reader.history(KEY, ALL + back)) for back in (3, 2, 1)] == [1, 2, 0]


async def test_rounds_of_the_line_before_a_rebase_are_not_told(busy: Node) -> None:
    await follow(busy, 2)
    await busy.store.rebase(replace(await busy.store.load(KEY), generation=ALL + 3))
    assert await busy.stores.reader.history(KEY, ALL + 1) == []
    assert await busy.stores.reader.history(KEY, ALL + 2) == []
