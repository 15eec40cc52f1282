"""What the redo log names of a replica is synced: all that is there, bytes before names."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from meshnode.git.disk import durable
from meshnode.git.disk.durable import Change
from meshnode.git.disk.redo_files import STATE, sync_names


@pytest.mark.parametrize("gone", [1, 100])
def test_files_are_synced_before_their_directories_however_many_are_gone(tmp_path: Path, gone: int) -> None:
    top = tmp_path / "replica"
    there = [STATE, "packs/new", "refs/topic/one"]
    for name in (*there, "packs/not-named"):
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).touch()
    missing = [f"{directory}/{number}" for directory in ("packs", "no-directory") for number in range(gone)]
    synced: list[str] = []

    @contextmanager
    def observer(change: Change) -> Iterator[None]:
        synced.append(str(change.path.relative_to(tmp_path)).removeprefix("replica/"))
        yield

    durable.observe(observer)
    try:
        sync_names(top, [*there, *missing, "refs/topic/"])
    finally:
        durable.observe(None)
    assert synced == [*there, "refs/topic", "refs", "packs", "mesh", "."]
