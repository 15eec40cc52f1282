"""The small write by which a node knows that its disk works."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from meshnode.git.disk.layout import Layout
from meshnode.git.disk.pulse import Pulse


async def test_each_beat_is_synced_and_none_leaves_a_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    synced: list[os.stat_result] = []
    monkeypatch.setattr(os, "fdatasync", lambda descriptor: synced.append(os.fstat(descriptor)))
    pulse = Pulse(Layout(tmp_path))
    assert [await pulse.beat() for _ in range(3)] == ["", "", ""]
    assert [(one.st_nlink, one.st_size) for one in synced] == [(0, 4096)] * 3


@pytest.mark.parametrize(
    ("code", "told"),
    [(errno.EIO, "Input/output error"), (errno.EROFS, "Read-only file system"), (errno.ENOSPC, ""), (errno.EMFILE, "")],
)
async def test_only_what_fails_every_write_is_told_and_only_while_it_lasts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int, told: str
) -> None:
    def fail(_: int) -> None:
        raise OSError(code, os.strerror(code))

    pulse = Pulse(Layout(tmp_path))
    with monkeypatch.context() as patch:
        patch.setattr(os, "fdatasync", fail)
        assert await pulse.beat() == told
    assert await pulse.beat() == ""


async def test_files_that_are_yet_to_be_written_anew_are_told_though_the_beat_is_taken(tmp_path: Path) -> None:
    failures = [None, OSError(errno.ENOSPC, "No space left on device")]
    pulse = Pulse(Layout(tmp_path), failures.pop)
    assert [await pulse.beat() for _ in range(2)] == ["files could not be synced: No space left on device", ""]
