"""When an earlier generation of references is given, and when it is not."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from meshnode.core.refs import RefEdit
from meshnode.git.replica import earlier_refs
from meshnode.git.replica.earlier_refs import EarlierRefs
from meshnode.git.replica.snapshot import snapshot_after, snapshot_of
from tests.unit.wire.samples import KEY, branch, value


class Replica:
    """One branch that has `value(n)` at generation n, up to 5."""

    def __init__(self) -> None:
        self.rounds = [SimpleNamespace(edits=[RefEdit(branch(0), value(n), value(n + 1))]) for n in range(5)]
        self.at = [snapshot_of(0, {}, {}, "sha1")]
        for one in self.rounds:
            self.at.append(snapshot_after(self.at[-1], len(self.at), one.edits, {}))
        self.forgotten, self.reads, self.has_objects = 0, 0, True
        self.earlier = EarlierRefs(self, self)

    async def history(self, _key, after, limit):
        self.reads += 1
        await asyncio.sleep(0)
        return [] if after < self.forgotten else self.rounds[after:][:limit]

    async def look_up(self, _key, names):
        return [SimpleNamespace(oid=name.removesuffix("^{}")) if self.has_objects else None for name in names]

    async def find(self, generation, now=5):
        return await self.earlier.find(KEY, self.at[now], generation)


async def test_rounds_up_to_the_view_are_taken_back_once_for_all_who_ask() -> None:
    replica = Replica()
    assert await asyncio.gather(replica.find(2, now=4), replica.find(2)) == [replica.at[2]] * 2
    assert replica.reads == 1
    assert await replica.find(0) is None


async def test_what_the_history_forgot_is_given_only_while_it_is_kept(monkeypatch) -> None:
    monkeypatch.setattr(earlier_refs, "REFS_KEPT_MAX", 1)
    replica = Replica()
    replica.forgotten = 3
    replica.earlier.keep(KEY, replica.at[2])
    assert await replica.find(2) is replica.at[2]
    assert await replica.find(3) == replica.at[3]
    assert await replica.find(2) is None


async def test_after_a_repair_nothing_is_given_whose_objects_did_not_come() -> None:
    replica = Replica()
    replica.earlier.keep(KEY, replica.at[2])
    replica.at[5], replica.has_objects = snapshot_of(5, replica.at[5].refs, {}, "sha1"), False
    assert await replica.find(2) is None


@pytest.mark.parametrize("limit", ["ROUNDS_MAX", "EDITS_MAX"])
async def test_no_more_is_taken_back_than_a_limit_allows(limit: str, monkeypatch) -> None:
    monkeypatch.setattr(earlier_refs, limit, 2)
    replica = Replica()
    assert [await replica.find(2), await replica.find(3)] == [None, replica.at[3]]
