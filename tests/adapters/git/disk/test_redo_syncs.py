"""What the redo log names of a replica is synced: all that is there, bytes before names."""

from __future__ import annotations

import errno
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import product
from pathlib import Path
from unittest.mock import Mock

import pytest

from meshnode.git.disk import durable, redo_syncs
from meshnode.git.disk.durable import Change
from meshnode.git.disk.layout import Layout
from meshnode.git.disk.redo_files import STATE
from meshnode.git.disk.redo_syncs import SYNCS_AT_ONCE, FileSyncs, sync_names, sync_names_together
from tests.contract.replica_fixtures import KEY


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


def sync_two_replicas(place: Path, on_sync: Callable[[Path], None]) -> None:
    """Sync `SYNCS_AT_ONCE` packs of each, together."""
    names = [f"packs/{number}" for number in range(SYNCS_AT_ONCE)]
    for top, name in product("ab", names):
        (place / top / name).parent.mkdir(parents=True, exist_ok=True)
        (place / top / name).touch()

    @contextmanager
    def observer(change: Change) -> Iterator[None]:
        on_sync(change.path)
        yield

    durable.observe(observer)
    try:
        sync_names_together((place / top, [*names, "packs/gone"]) for top in "ab")
    finally:
        durable.observe(None)


@pytest.mark.parametrize("has_threads", [True, False])
def test_many_files_wait_for_the_disk_together_and_before_any_directory(tmp_path: Path, monkeypatch, has_threads):
    together, synced = threading.Barrier(SYNCS_AT_ONCE if has_threads else 1, timeout=60), []
    if not has_threads:
        monkeypatch.setattr(threading.Thread, "start", Mock(side_effect=RuntimeError("can't start new thread")))

    def on_sync(path: Path) -> None:
        if path.is_file():
            together.wait()
        synced.append(path)

    sync_two_replicas(tmp_path, on_sync)
    assert sorted(synced[:-2]) == sorted(tmp_path.glob("*/packs/*"))
    assert sorted(synced[-2:]) == sorted(tmp_path.glob("*/packs"))


def test_whatever_goes_wrong_in_another_thread_fails_the_sync(tmp_path: Path) -> None:
    together = threading.Barrier(SYNCS_AT_ONCE, timeout=60)

    def on_sync(path: Path) -> None:
        if path.parts[-3] == "a":
            together.wait()
            if threading.current_thread() is not threading.main_thread():
                raise MemoryError

    with pytest.raises(MemoryError):
        sync_two_replicas(tmp_path, on_sync)


def test_of_errors_that_come_together_the_one_of_the_disk_is_told(tmp_path: Path) -> None:
    together = threading.Barrier(SYNCS_AT_ONCE, timeout=60)

    def on_sync(path: Path) -> None:
        together.wait()
        raise OSError(errno.EIO, "planted") if path.name == "7" else MemoryError

    with pytest.raises(OSError, match="planted") as caught:
        sync_two_replicas(tmp_path, on_sync)
    assert caught.value.errno == errno.EIO


@pytest.mark.parametrize(
    ("files", "times_s", "is_urgent", "ways"),
    [
        (100, [1, 1, 0.3, 1], False, ["sync_all", "sync", "sync", "sync_all"]),
        (100, [1, 1], True, ["sync_all", "sync_all"]),
        (600, [1, 2, 1, 1], False, ["sync_all", "sync_all", "sync", "sync_all"]),
    ],
)
def test_the_file_system_is_not_synced_as_a_whole_while_its_disk_is_slow(
    tmp_path: Path, monkeypatch, *, files, times_s, is_urgent, ways
) -> None:
    layout, names, kinds = Layout(tmp_path), [f"packs/{number}" for number in range(1_000)], []
    (layout.repository(KEY) / "packs").mkdir(parents=True)
    layout.redo.mkdir()
    for name in names[:files]:
        (layout.repository(KEY) / name).touch()
    monkeypatch.setattr(redo_syncs, "can_sync_all", lambda _: True)
    for kind in ("sync", "sync_all"):
        monkeypatch.setattr(durable, kind, lambda *_, kind=kind: kinds.append(kind))
    syncs = FileSyncs(layout)
    syncs.open()
    for took_s, way in zip(times_s, ways, strict=True):
        kinds.clear()
        monkeypatch.setattr(redo_syncs, "time", Mock(monotonic=Mock(side_effect=[0, took_s])))
        syncs.sync([(KEY, names)], is_urgent=is_urgent)
        assert kinds == [way] * (files + 1 if way == "sync" else 1)
