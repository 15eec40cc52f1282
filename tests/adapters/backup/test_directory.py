"""What a killed process leaves in a directory of backups goes, and what is being written stays."""

from __future__ import annotations

import os
import time
from pathlib import Path

from meshnode.backup.directory import LEFT_S, UNFINISHED, DirectoryStorage


async def test_files_that_nobody_finishes_go_after_a_day(tmp_path: Path) -> None:
    folder = tmp_path / UNFINISHED
    folder.mkdir()
    for name, age_s in (("old", LEFT_S + 60), ("young", LEFT_S - 600)):
        (folder / name).write_bytes(b"half")
        os.utime(folder / name, (time.time() - age_s,) * 2)
    storage = DirectoryStorage(tmp_path)
    assert [file async for file in storage.list()] == []
    await storage.delete([])
    assert os.listdir(folder) == ["young"]  # noqa: PTH208


async def test_a_disk_of_its_own_counts_as_empty(tmp_path: Path) -> None:
    (tmp_path / "lost+found").mkdir()
    (tmp_path / "lost+found" / "#12").touch()
    assert [file async for file in DirectoryStorage(tmp_path).list()] == []
