"""Which values of a push are not whole is found in a bounded number of looks."""

from __future__ import annotations

from collections.abc import Collection
from typing import cast

import pytest

from meshnode.base.errors import InvalidRequest
from meshnode.base.ids import ObjectId, RefName, RefValue
from meshnode.core.refs import RefEdit
from meshnode.engine.write.broken_tips import LOOKS_MAX, find_reasons
from meshnode.ports import PackIngest


class Ingest:
    """Says of some tips that they are not whole."""

    def __init__(self, broken: Collection[str]) -> None:
        self.broken = frozenset(broken)
        self.looks = 0

    async def check_connected(self, tips: Collection[ObjectId], *, commits: Collection[ObjectId]) -> None:
        del commits
        self.looks += 1
        if found := self.broken.intersection(tips):
            raise InvalidRequest(f"{min(found)} is missing")


def edits(count: int) -> list[RefEdit]:
    return [RefEdit(RefName(f"refs/heads/{number}"), None, RefValue(f"{number:040x}")) for number in range(count)]


async def reasons(count: int, broken: Collection[int]) -> tuple[dict[RefName, str], int]:
    ingest = Ingest([f"{number:040x}" for number in broken])
    found = await find_reasons(cast("PackIngest", ingest), edits(count), InvalidRequest("something is missing"))
    return found, ingest.looks


@pytest.mark.parametrize("broken", [{0}, {6}, {2, 3}, {0, 1, 2, 3, 4, 5, 6}])
async def test_each_value_has_a_reason_of_its_own(broken: set[int]) -> None:
    found, _ = await reasons(7, broken)
    assert found == {f"refs/heads/{number}": f"{number:040x} is missing" for number in broken}


async def test_few_among_thousands_cost_few_looks() -> None:
    found, looks = await reasons(10_000, {17})
    assert set(found) == {"refs/heads/17"}
    assert looks <= 30


async def test_where_too_many_are_broken_the_undecided_are_refused() -> None:
    found, looks = await reasons(10_000, range(0, 10_000, 2))
    assert looks <= LOOKS_MAX + 1
    assert {f"refs/heads/{number}" for number in range(0, 10_000, 2)} <= set(found)
