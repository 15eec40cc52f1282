"""A disk counts as full before a write fails on it."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from meshnode.config import RebalanceSettings
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.replica.usage import ROOM_BYTES_MIN, UsageReporter


async def end_of_the_look(_ms: int) -> None:
    raise asyncio.CancelledError


@pytest.mark.parametrize(
    ("space", "is_full"),
    [((1 << 30, ROOM_BYTES_MIN - 1), True), ((1 << 30, ROOM_BYTES_MIN), False), ((0, 0), False)],
    ids=["hardly any room", "room", "a file system that tells no sizes"],
)
async def test_what_is_free_is_looked_at(space: tuple[int, int], *, is_full: bool) -> None:
    kept = {}
    clock = SimpleNamespace(monotonic_ms=lambda: 0, sleep=end_of_the_look)
    activity = NodeActivity(clock)
    UsageReporter(
        site=SimpleNamespace(clock=clock, supervisor=SimpleNamespace(keep=kept.__setitem__)),
        records=None,
        replicas=SimpleNamespace(activity=activity),
        settings=RebalanceSettings(),
        disk_space=lambda: space,
    ).start()
    with pytest.raises(asyncio.CancelledError):
        await kept["room"]()
    assert activity.is_full() is is_full
    assert ["its disk has no room" in warning for warning in activity.warnings()] == [True] * is_full
