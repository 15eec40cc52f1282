"""The last room of a disk: what is refused for it, and what may use it. A real disk fills in `tests/e2e/test_full_disks.py`."""

from __future__ import annotations

import asyncio
import errno
import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from meshnode.base.errors import Overloaded, is_disk_full
from meshnode.config import PushSettings
from meshnode.core.round import WriteKind
from meshnode.git.disk.reserve import FILES_MIN, LOOK_BYTES, RESERVED_FILES, DiskReserve
from meshnode.git.replica.state import state_at_creation
from meshnode.git.replica.unpacker import GitUnpacker
from tests.adapters.git.replica.test_small_steps import Node
from tests.contract.replica_fixtures import FORK, KEY, MAIN, SIDE, Writes

MIB, GIB = 1 << 20, 1 << 30
RESERVE = 256 * MIB


class FileSystem:
    """What `statvfs` says."""

    def __init__(self) -> None:
        self.total, self.free, self.files, self.files_left = 100 * GIB, 50 * GIB, 0, 0
        self.error: OSError | None = None
        self.looks = 0

    def __call__(self, _path: Path) -> SimpleNamespace:
        self.looks += 1
        if self.error is not None:
            raise self.error
        return SimpleNamespace(
            f_frsize=1, f_blocks=self.total, f_bavail=self.free, f_files=self.files, f_favail=self.files_left
        )


@pytest.fixture(autouse=True)
def system(monkeypatch) -> FileSystem:
    monkeypatch.setattr(os, "statvfs", made := FileSystem())
    return made


def reserve_of(wanted: int = RESERVE, owed: int = 0) -> DiskReserve:
    reserve = DiskReserve(Path(), lambda: (owed, 0))
    reserve.wanted_bytes = lambda: wanted
    return reserve


@pytest.mark.parametrize(
    ("total_mib", "free_mib", "reserve", "left_mib"),
    [
        (10_000, 300, (RESERVE, 0), 44),
        (10_000, 300, (RESERVE, 40 * MIB), 4),
        (10_000, 200, (RESERVE, 0), 0),
        (1_000, 300, (RESERVE, 0), 200),
        (10_000, 300, (0, 40 * MIB), 300),
    ],
    ids=["a large disk", "the log owes some", "within the reserve", "a small disk keeps a tenth", "no reserve"],
)
def test_what_is_free_for_replicas(system, total_mib, free_mib, reserve, left_mib) -> None:
    system.total, system.free = total_mib * MIB, free_mib * MIB
    assert reserve_of(*reserve).look() == (total_mib * MIB, left_mib * MIB)


@pytest.mark.parametrize(
    ("wanted", "files", "files_left", "has_room"),
    [
        (0, 9_000, FILES_MIN, True),
        (0, 9_000, FILES_MIN - 1, False),
        (RESERVE, 9_000, 900, True),
        (RESERVE, 9_000, 899, False),
        (RESERVE, 9_000_000, RESERVED_FILES, True),
        (RESERVE, 9_000_000, RESERVED_FILES - 1, False),
        (RESERVE, 0, 0, True),
        (RESERVE, 9_000, -1, True),
    ],
)
def test_a_file_system_without_inodes_has_no_room(system, wanted, files, files_left, has_room) -> None:
    system.files, system.files_left = files, files_left
    assert (reserve_of(wanted).look()[1] > 0) is has_room


async def test_the_last_byte_beside_the_reserve_is_given_and_room_that_is_made_is_seen_at_once(system) -> None:
    reserve, system.free = reserve_of(), RESERVE + 100
    await reserve.take(100)
    system.free -= 100
    with pytest.raises(Overloaded, match=r"limits\.disk_reserve_bytes") as refusal:
        await reserve.take(1)
    assert is_disk_full(refusal.value)
    system.free += 1
    await reserve.take(1)


async def test_many_writes_share_a_look_and_what_others_wrote_is_seen_by_the_next(system) -> None:
    reserve = reserve_of()
    await asyncio.gather(*(reserve.take(LOOK_BYTES // 64) for _ in range(64)))
    assert system.looks == 1
    system.free = 0
    with pytest.raises(Overloaded):
        await reserve.take(1)


async def test_a_caller_who_leaves_during_a_look_keeps_nobody_waiting(system) -> None:
    reserve = reserve_of()
    first, second = (asyncio.create_task(reserve.take(1)) for _ in range(2))
    await asyncio.sleep(0)
    first.cancel()
    await second
    assert first.cancelled()
    assert system.looks == 1


@pytest.mark.parametrize(
    ("wanted", "total", "error"),
    [(0, GIB, None), (RESERVE, 0, None), (RESERVE, GIB, OSError(errno.EIO, "input/output error"))],
    ids=["there is no reserve", "the file system tells no sizes", "it cannot be asked"],
)
async def test_nothing_is_refused_where(system, wanted, total, error) -> None:
    system.total, system.free, system.error = total, 0, error
    await reserve_of(wanted).take(GIB)


@pytest.fixture
async def node(tmp_path: Path) -> Node:
    made = Node(tmp_path)
    made.replicas.reserve.wanted_bytes = lambda: RESERVE
    await made.push(SIDE)
    return made


def fill(node: Node, system: FileSystem) -> None:
    system.free = RESERVE
    node.replicas.reserve.look()


async def test_what_the_log_has_yet_to_write_is_not_free(node, system) -> None:
    await node.vote()
    logged = sum(path.stat().st_size for path in node.log())
    assert node.replicas.reserve.look()[1] == system.free - RESERVE - 2 * logged
    node.replicas.redo.checkpoint()
    assert node.replicas.reserve.look()[1] == system.free - RESERVE


async def test_nor_are_the_inodes_of_its_files(node, system) -> None:
    node.replicas.redo.checkpoint()
    system.files, system.files_left = 1 << 20, RESERVED_FILES + 2
    assert node.replicas.reserve.look()[1]
    await node.vote()  # record, pack and index
    assert not node.replicas.reserve.look()[1]


async def test_a_full_node_applies_what_it_has_voted_for_and_deletes(node, system) -> None:
    voted = await node.vote(SIDE)
    fill(node, system)
    await node.apply(voted)
    await node.check(2, SIDE)
    for kind, changes in ((WriteKind.UPDATE, {SIDE: None}), (WriteKind.DELETE, {})):
        round_ = node.writes.draft(kind, changes)
        await node.store.prepare(round_)
        state = await node.store.apply(node.writes.publish(round_))
    assert state.is_deleted


async def small_push(node: Node) -> None:
    await node.vote()


async def new_branch(node: Node) -> None:
    await node.store.prepare(node.writes.update({f"{MAIN}-2": node.tip}))


async def new_repository(node: Node) -> None:
    await node.store.prepare(Writes(FORK).create())


async def new_replica_by_repair(node: Node) -> None:
    await node.store.replace(state_at_creation(Writes(FORK).create()), {}, None)


async def pack_from_a_client(node: Node) -> None:
    await stream(await node.stores.packs.open_ingest(KEY, node.writes.draft().round_id, "sha1"))


async def pack_from_a_leader(node: Node) -> None:
    await stream(await node.stores.packs.open_receive(KEY, node.writes.draft().round_id, "sha1"))


async def stream(arriving) -> None:
    try:
        await arriving.write(b"PACK\0\0\0\2\0\0\0\1" + bytes(100))
    finally:
        await arriving.close()


async def archive(node: Node) -> None:
    async def pieces():
        yield bytes(100)

    async with GitUnpacker(node.replicas, PushSettings()).unpack(pieces()):
        pass


@pytest.mark.parametrize(
    "bring",
    [small_push, new_branch, new_repository, new_replica_by_repair, pack_from_a_client, pack_from_a_leader, archive],
)
async def test_a_full_node_refuses_what_would_grow_and_keeps_nothing_of_it(node, system, bring) -> None:
    fill(node, system)
    with pytest.raises(Overloaded, match="no space left on device"):
        await bring(node)
    await node.check(1, SIDE)
    assert await node.store.load(FORK) is None
    assert list((node.data / "incoming").iterdir()) == []
