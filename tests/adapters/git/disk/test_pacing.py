"""A large pack goes to the disk piece by piece, no faster than the disk takes it, and a piece that is lost is not passed over."""

from __future__ import annotations

import asyncio
import ctypes
import errno
import random
import threading
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from meshnode.base.errors import MeshError
from meshnode.base.ids import RoundId
from meshnode.git.disk import durable, pacing
from meshnode.git.disk.files import on_disk
from meshnode.git.disk.threads import THREADS_MAX, Threads
from tests.contract.replica_fixtures import KEY, created, git, git_disk, source

__all__ = ["git_disk", "source"]

MIB = 1 << 20
WAIT = 1
"""Source: sync_file_range(2)."""
PATIENCE_S = 120


class Disk:
    """Stands for the system call, and for the time that passes in it."""

    def __init__(self):
        self.steps = []
        self.wait_s = self.now_s = self.error = 0

    def sync_file_range(self, _descriptor, offset, size, flags):
        self.steps.append("wait" if flags == WAIT else (offset, offset + size))
        self.now_s += self.wait_s
        ctypes.set_errno(self.error)
        return -bool(self.error)


@pytest.fixture
def disk(monkeypatch):
    disk = Disk()
    monkeypatch.setattr(durable, "_sync_file_range", disk.sync_file_range)
    monkeypatch.setattr(pacing, "time", SimpleNamespace(monotonic=lambda: disk.now_s, sleep=disk.steps.append))
    return disk


@pytest.fixture(scope="module")
def pack(tmp_path_factory):
    """Of one blob, a little over 6 MiB."""
    repository = tmp_path_factory.mktemp("large")
    git("init", "-q", "--bare", str(repository), git_dir=repository)
    blob = git("hash-object", "-w", "--stdin", git_dir=repository, stdin=random.Random(1).randbytes(6 * MIB))
    return git("pack-objects", "--stdout", "-q", git_dir=repository, stdin=blob)


@pytest.fixture(params=["open_ingest", "open_receive"])
async def arrival(request, git_disk):
    """Where a pack comes in: at the node that leads, and at another."""
    stores = git_disk.open()
    await created(stores)
    opened = await getattr(stores.packs, request.param)(KEY, RoundId("d" * 32), "sha1")
    yield opened
    await opened.close()


async def send(arrival, pack):
    for start in range(0, len(pack), MIB):
        await arrival.write(pack[start : start + MIB])


async def test_each_piece_is_begun_when_the_disk_has_ended_the_one_before(arrival, disk, pack):
    await send(arrival, pack)
    assert disk.steps[:8] == [step for pieces in range(1, 5) for step in ("wait", (0, pieces * MIB))]


@pytest.mark.parametrize("number", [errno.EIO, errno.ENOSPC])
async def test_a_piece_that_the_disk_did_not_take_ends_the_pack(arrival, disk, pack, number):
    disk.error = number
    with pytest.raises(MeshError, match=r"did not take|no space"):
        await send(arrival, pack)


@pytest.mark.parametrize("number", [errno.ENOSYS, errno.EPERM])
async def test_a_system_that_cannot_wait_takes_the_pack(arrival, disk, pack, number):
    disk.error = number
    await send(arrival, pack)
    assert (0, 4 * MIB) in disk.steps


@pytest.mark.parametrize(
    ("wait_s", "do_others_write", "rest"),
    [(0.05, True, [0.05]), (9, True, [pacing.REST_S_MAX]), (0.0001, True, []), (0.05, False, [])],
)
def test_a_disk_that_is_behind_gets_a_rest_where_others_write(disk, tmp_path, wait_s, do_others_write, rest):
    (tmp_path / "file").touch()
    disk.wait_s = wait_s
    pacing.hand_over(tmp_path / "file", 9, lambda: do_others_write)
    assert disk.steps == ["wait", *rest, (0, 9)]


def test_what_upkeep_writes_itself_is_handed_over_once_it_is_much(disk, tmp_path):
    (tmp_path / "file").touch()
    free = pacing.FREE_BYTES // MIB
    handed = [len(disk.steps) // 2 for _ in pacing.paced([bytes(MIB)] * (free + 2), tmp_path / "file", bool)]
    assert handed == [0] * free + [free, free + 1]
    assert disk.steps[-1] == (0, (free + 2) * MIB)


async def test_small_work_has_threads_while_many_packs_wait_for_the_disk():
    go_on = threading.Event()
    waiting = [asyncio.create_task(pacing.in_bulk(go_on.wait)) for _ in range(2 * THREADS_MAX)]
    small = asyncio.create_task(on_disk(int))
    done, _ = await asyncio.wait([small], timeout=PATIENCE_S)
    go_on.set()
    await asyncio.gather(small, *waiting)
    assert done == {small}


async def test_the_other_threads_do_the_work_where_none_can_be_started(monkeypatch):
    await on_disk(int)
    monkeypatch.setattr(pacing, "_THREADS", Threads("none"))
    monkeypatch.setattr(threading.Thread, "start", Mock(side_effect=RuntimeError("can't start new thread")))
    assert await pacing.in_bulk(lambda: 7) == 7


async def test_large_pack_is_taken_whose_file_git_has_renamed_meanwhile(git_disk, pack):
    """Git ends with a pack when it has its last byte, whoever is about to open the file under its first name."""
    stores = git_disk.open()
    await created(stores)
    ingest = await stores.packs.open_ingest(KEY, RoundId("d" * 32), "sha1")
    (packs,) = [path for path in git_disk.data.rglob("pack") if "d" * 32 in str(path)]
    (packs / "tmp_pack_gone").symlink_to("nowhere")  # listed, and not there when it is opened
    await send(ingest, pack)
    assert await ingest.finish() is not None
    await ingest.close()
