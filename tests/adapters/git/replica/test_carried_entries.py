"""One replica cannot take its files from the redo log, and the others go on being written. Power cuts are in `tests/crash`."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest

from meshnode.git.disk.redo_entries import FileState
from meshnode.git.disk.redo_segments import SPARE
from tests.adapters.git.replica.test_small_steps import Node, failing, node
from tests.contract.replica_fixtures import FORK, KEY
from tests.crash.denial import denied

__all__ = ["node"]

LONG = 100_000


@pytest.fixture
async def busy(node: Node) -> Node:
    await node.push()
    await node.replicas.checkpoint()
    node.replicas.redo.carry_from_bytes = LONG
    node.replicas.redo.deferred.after_rounds = 0
    node.replicas.layout.mesh(FORK).mkdir(parents=True)
    return node


def write_another(node: Node, size: int = LONG) -> None:
    node.replicas.redo.defer(FORK, [FileState("file", bytes(size))])


def log_bytes(node: Node) -> int:
    return sum(path.stat().st_size for path in node.log() if path.name != SPARE)


@pytest.mark.parametrize("is_killed", [False, True])
@pytest.mark.parametrize("is_deferred", [False, True], ids=["not synced", "not written"])
async def test_the_log_stays_short_and_the_replica_loses_nothing(busy: Node, is_deferred, is_killed) -> None:
    busy.replicas.redo.deferred.after_rounds = 0 if is_deferred else 100
    await busy.push()
    await busy.push()
    with denied(busy.path):
        for size in (LONG, 10, LONG + 1):
            write_another(busy, size)
            with pytest.raises(PermissionError):
                busy.replicas.redo.checkpoint()
            assert log_bytes(busy) < LONG // 10
            assert (busy.replicas.layout.repository(FORK) / "file").stat().st_size == size
    if is_killed:
        busy.start()
    await busy.replicas.checkpoint()
    assert busy.log() == []
    busy.start()
    await busy.check(3)


async def test_a_vote_that_was_carried_over_is_written_by_a_later_checkpoint(busy: Node) -> None:
    round_ = await busy.vote()
    with denied(busy.path):
        write_another(busy)
        await busy.replicas.checkpoint()
    assert not busy.replicas.redo.holds(FORK)
    await busy.replicas.checkpoint()
    assert busy.log() == []
    busy.start()
    await busy.apply(round_)
    await busy.check(2)


async def test_what_a_start_could_not_write_is_carried_over_too(busy: Node) -> None:
    await busy.push()
    with denied(busy.path):
        busy.start()
        busy.replicas.redo.carry_from_bytes = LONG
        write_another(busy)
        await busy.replicas.checkpoint()
    assert log_bytes(busy) < LONG // 10
    busy.start()
    await busy.check(2)


@pytest.mark.parametrize(("own", "other"), [(0, LONG // 2), (2 * LONG, LONG)], ids=["short", "mostly its own"])
async def test_nothing_is_carried_over_where_that_gains_little(busy: Node, own: int, other: int) -> None:
    busy.replicas.redo.defer(KEY, [FileState("file", bytes(own))])
    write_another(busy, other)
    before = busy.log()
    with denied(busy.path):
        await busy.replicas.checkpoint()
    assert busy.log() == before


@pytest.mark.parametrize("kind", ["create", "write", "sync"])
async def test_where_the_disk_does_not_take_them_the_log_stays_as_it_is(busy: Node, kind: str) -> None:
    await busy.push()
    write_another(busy)
    before = busy.log()
    busy.refuse = failing(errno.ENOSPC, {kind}, "redo/000000000000-")
    with denied(busy.path):
        await busy.replicas.checkpoint()
    assert busy.log() == before
    busy.start()
    await busy.check(2)


async def test_a_start_does_not_bring_back_what_was_carried_over_and_released(busy: Node) -> None:
    busy.replicas.redo.defer(KEY, [FileState("file", b"old")])
    with denied(busy.path):
        write_another(busy)
        await busy.replicas.checkpoint()
    await busy.replicas.release(KEY)
    (busy.path / "file").write_bytes(b"new")
    busy.start()
    assert (busy.path / "file").read_bytes() == b"new"


async def test_a_replica_that_is_set_aside_takes_along_what_was_carried_over(busy: Node) -> None:
    await busy.push()
    busy.refuse = failing(errno.EIO, {"create"}, f"repositories/{KEY.home}/{KEY.repository}")
    write_another(busy)
    await busy.replicas.checkpoint()
    assert not busy.replicas.redo.holds(FORK)
    kept = await busy.store.set_aside(KEY, "unreadable")
    await busy.replicas.checkpoint()
    assert busy.log() == []
    (copy,) = await busy.store.list_aside(KEY)
    assert (Path(copy.place), copy.account.generation) == (Path(kept), 2)
