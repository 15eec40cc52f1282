"""A disk counts as full before a write fails on it."""

from __future__ import annotations

import asyncio
import os
from types import SimpleNamespace

import pytest

from meshnode.config import RebalanceSettings
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.replica.usage import FILES_MIN, ROOM_BYTES_MIN, UsageReporter, disk_space_of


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


@pytest.mark.parametrize(
    ("files", "files_left", "free"),
    [(9_000, FILES_MIN, 5_120), (9_000, FILES_MIN - 1, 0), (0, 0, 5_120), (9_000, -1, 5_120)],
)
def test_a_file_system_without_inodes_has_no_room(files, files_left, free, tmp_path, monkeypatch) -> None:
    found = SimpleNamespace(f_frsize=512, f_blocks=20, f_bavail=10, f_files=files, f_favail=files_left)
    monkeypatch.setattr(os, "statvfs", lambda _: found)
    assert disk_space_of(tmp_path)() == (10_240, free)
