"""A disk that does not take writes for a while: the node mends its files and goes on. Power cuts after that are in `tests/crash`."""

from __future__ import annotations

import asyncio
import errno
import os
import threading
from pathlib import Path
from unittest.mock import Mock

import pytest

from meshnode.base.errors import NOT_TAKEN, Corrupt, Hindered, Overloaded
from meshnode.base.ids import RepositoryId
from meshnode.core.round import ReplicaKey
from meshnode.git.disk.durable import Change
from meshnode.git.disk.redo_entries import FileState
from tests.adapters.git.replica.test_deferred_files import ALL, busy
from tests.adapters.git.replica.test_small_steps import Node, failing, node
from tests.contract.replica_fixtures import KEY, MAIN

__all__ = ["busy", "node"]

SYNCS = {"sync", "sync_all"}


async def fail_checkpoint(node: Node, number: int = errno.EIO) -> None:
    node.refuse = failing(number, SYNCS, "")
    await node.replicas.checkpoint()
    node.refuse = lambda _: 0
    assert node.replicas.redo.syncs.failure.errno == number


def lose(path: Path, offset: int = 0) -> None:
    """Memory lets go of bytes that the disk never took."""
    path.chmod(0o644)
    data = path.read_bytes()
    path.write_bytes(data[:offset].ljust(len(data), b"\0"))


@pytest.mark.parametrize("is_killed", [False, True])
@pytest.mark.parametrize("one_by_one_max", [0, 64])
@pytest.mark.parametrize(("number", "error"), [(errno.EIO, Hindered), (errno.ENOSPC, Overloaded)])
async def test_files_whose_sync_failed_are_written_anew_and_writes_go_on(
    node: Node, number, error, one_by_one_max, is_killed
) -> None:
    node.replicas.redo.syncs.one_by_one_max = one_by_one_max
    await node.push()
    await node.replicas.checkpoint()
    packs, history = set(node.path.glob("objects/pack/*")), node.path / "mesh/history"
    synced = history.stat().st_size
    await node.push()
    await node.replicas.write_out(KEY)
    await fail_checkpoint(node, number)
    with pytest.raises(error):
        await node.vote()
    lose(history, synced)
    for path in {node.path / MAIN, *node.path.glob("objects/pack/*")} - packs:
        lose(path)
    if is_killed:
        node.start()
    else:
        await node.replicas.checkpoint()
    assert node.log() == []
    await node.check(2)
    await node.push()
    assert node.log()
    await node.check(3)


@pytest.mark.parametrize("is_killed", [False, True])
async def test_deferred_rounds_are_written_too_whatever_has_become_of_the_log(busy: Node, is_killed: bool) -> None:
    (log,) = busy.log()
    await fail_checkpoint(busy)
    lose(log)
    lose(busy.path / MAIN)
    await busy.replicas.checkpoint()
    assert busy.log() == []
    if is_killed:
        busy.start()
    await busy.check(ALL)


async def test_a_start_whose_checkpoint_fails_mends_the_files_later(node: Node) -> None:
    await node.push()
    node.refuse = failing(errno.EIO, SYNCS, "repositories/")
    node.start()
    node.refuse = lambda _: 0
    for path in (node.path / MAIN, *node.log()):
        lose(path)
    await node.replicas.checkpoint()
    assert node.log() == []
    await node.check(1)


async def test_while_the_disk_takes_nothing_no_file_is_replaced_and_the_log_stays(node: Node, caplog) -> None:
    await node.push()
    await fail_checkpoint(node)
    files = {path: path.stat().st_ino for path in node.path.rglob("*")}
    node.refuse = failing(errno.EIO, SYNCS, "")
    await node.replicas.checkpoint()
    assert {path: path.stat().st_ino for path in files} == files
    assert node.log()
    assert (await node.stores.reader.snapshot(KEY)).refs[MAIN] == node.tip
    node.refuse = lambda _: 0
    await node.replicas.checkpoint()
    assert [record.message for record in caplog.records] == [*["checkpoint_failed"] * 2, "checkpoint_works_again"]
    await node.check(1)


async def test_what_a_vote_that_failed_was_to_promise_is_not_written(node: Node) -> None:
    await node.push()
    node.refuse = failing(errno.EIO, SYNCS, "redo/")
    with pytest.raises(Hindered):
        await node.vote()
    await fail_checkpoint(node)
    await node.replicas.checkpoint()
    await node.check(1)


async def test_a_step_that_was_on_its_way_is_not_undone(node: Node) -> None:
    redo, other = node.replicas.redo, ReplicaKey(KEY.home, RepositoryId("c" * 32))
    begun, stepped = threading.Event(), threading.Event()
    (node.replicas.layout.repository(other) / "mesh").mkdir(parents=True)
    list(redo.write(other, [FileState("first", b"1")], {}))
    await node.push()
    list(redo.write(KEY, [FileState("note", b"older")], {}))
    await fail_checkpoint(node)

    def hold_first(change: Change) -> int:
        if change.kind == "rename" and not begun.is_set():
            begun.set()
            stepped.wait(60)
        return 0

    node.refuse = hold_first
    redo._lock_of = {KEY: threading.Lock(), other: threading.Lock()}.get  # by chance they would share one
    checkpoint = asyncio.ensure_future(node.replicas.checkpoint())
    await asyncio.to_thread(begun.wait, 60)
    list(redo.write(KEY, [FileState("note", b"newer")], {}))
    stepped.set()
    await checkpoint
    assert (node.path / "note").read_bytes() == b"newer"
    await node.replicas.checkpoint()
    assert ((node.path / "note").read_bytes(), node.log()) == (b"newer", [])


@pytest.mark.parametrize("place", ["mesh/journal/", "refs/heads/", "mesh/history"])
async def test_without_the_log_a_sync_that_fails_is_no_damage_either(node: Node, place: str) -> None:
    node.replicas.redo.is_allowed = lambda: False
    await node.push()
    round_ = None if "journal" in place else await node.vote()
    node.refuse = failing(errno.EIO, SYNCS, place)
    with pytest.raises(Hindered, match=NOT_TAKEN):
        await (node.vote() if round_ is None else node.store.apply(round_))
    node.refuse = lambda _: 0
    await node.apply(round_ or await node.vote())
    await node.check(2)


async def test_a_start_writes_anew_what_the_log_has_and_the_disk_cannot_read(node: Node, monkeypatch) -> None:
    await node.push()
    await node.push()
    with monkeypatch.context() as patch:
        patch.setattr(os, "pread", Mock(side_effect=OSError(errno.EIO, "Input/output error")))
        for path in node.path.glob("objects/pack/*"):
            lose(path)
        node.start()
    assert node.log() == []
    await node.check(2)


async def test_a_failure_ends_though_a_checkpoint_had_just_emptied_the_log(node: Node) -> None:
    await node.push()
    await node.replicas.checkpoint()
    node.refuse = failing(errno.EIO, SYNCS, "")
    with pytest.raises(OSError, match="Input/output error"):
        node.replicas.redo.syncs.sync([(KEY, [MAIN])])  # of a release that was on its way
    node.refuse = lambda _: 0
    await node.replicas.checkpoint()
    assert node.replicas.redo.is_open()


async def test_a_start_that_cannot_read_the_log_says_which_file_and_what_to_do(node: Node) -> None:
    await node.push()
    (log,) = node.log()
    log.unlink()
    log.symlink_to("/proc/self/mem")  # nothing lies at address 0, so a read ends with EIO
    with pytest.raises(Corrupt, match="unmount and check its file system") as caught:
        node.start()
    assert caught.value.fields["path"] == str(log)
