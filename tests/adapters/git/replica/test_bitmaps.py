"""A large replica whose packs all become one gets a bitmap; nothing is lost for it, and a damaged one goes."""

from __future__ import annotations

import asyncio
import errno
import os
from contextlib import contextmanager
from pathlib import Path

import pytest

from meshnode.base.errors import Corrupt
from meshnode.git.disk import durable
from meshnode.git.process.command import GitCommands
from meshnode.git.replica.stores import Stores
from meshnode.git.replica.upkeep import BITMAP_OBJECTS_MIN
from tests.adapters.git.processes import children
from tests.adapters.git.replica.test_upkeep import add_pack, many_packs, objects
from tests.contract.replica_fixtures import KEY, MAIN, GitTestDisk, Writes, git, git_disk, make_source, source, write

__all__ = ["git_disk", "source"]


def add_many(repository: Path) -> None:
    """A pack of blobs that nothing leads to."""
    blobs = b"".join(b"blob\ndata 8\n%07d\n\n" % number for number in range(BITMAP_OBJECTS_MIN))
    git("fast-import", "--quiet", git_dir=repository, stdin=blobs)


async def combine_all(stores: Stores, *, is_doubted: bool = False) -> None:
    report = await stores.upkeep.combine(KEY, await stores.upkeep.packs(KEY))
    assert (report.packs_after, bool(report.doubt)) == (1, is_doubted)


def bitmaps(disk: GitTestDisk) -> list[Path]:
    return list(disk.repository(KEY).glob("objects/pack/*.bitmap"))


@pytest.mark.parametrize("object_format", ["sha1", "sha256"])
async def test_all_packs_become_one_with_a_bitmap_again_and_again(tmp_path: Path, object_format: str) -> None:
    disk = GitTestDisk(tmp_path / "data", make_source(tmp_path / "source.git", object_format), GitCommands())
    stores = await many_packs(disk, object_format)
    repository = disk.repository(KEY)
    add_many(repository)
    for number in range(2):
        add_pack(repository, f"later {number}\n")
        before = objects(repository)
        await combine_all(stores)
        assert objects(repository) == before
        assert (await stores.reader.inspect(KEY, is_deep=True)).problems == ()
        (pack,) = await stores.upkeep.packs(KEY)
        assert [path.stem for path in bitmaps(disk)] == [pack.name]
        git("rev-list", "--test-bitmap", MAIN, git_dir=repository)
    assert list((disk.data / "incoming").iterdir()) == []


async def test_few_objects_and_some_of_the_packs_get_none(git_disk: GitTestDisk) -> None:
    stores = await many_packs(git_disk)
    await combine_all(stores)
    add_many(git_disk.repository(KEY))
    add_pack(git_disk.repository(KEY), "left out\n")
    packs = sorted(await stores.upkeep.packs(KEY), key=lambda pack: pack.objects)
    assert (await stores.upkeep.combine(KEY, packs[1:])).packs_after == 2
    assert bitmaps(git_disk) == []


async def test_a_replica_without_references_keeps_its_objects(git_disk: GitTestDisk) -> None:
    stores, writes = git_disk.open(), Writes()
    await write(stores, writes, writes.create())
    add_many(git_disk.repository(KEY))
    add_pack(git_disk.repository(KEY), "one more\n")
    await combine_all(stores)
    assert len(objects(git_disk.repository(KEY))) == BITMAP_OBJECTS_MIN + 1


async def test_packs_are_combined_without_one_where_references_lead_to_what_is_gone(git_disk: GitTestDisk) -> None:
    stores = await many_packs(git_disk)
    repository = git_disk.repository(KEY)
    history = max(await stores.upkeep.packs(KEY), key=lambda pack: pack.objects)
    for path in repository.glob(f"objects/pack/{history.name}.*"):
        path.unlink()
    add_many(repository)
    before = objects(repository)
    await combine_all(stores, is_doubted=True)
    assert (objects(repository), bitmaps(git_disk)) == (before, [])


@pytest.mark.parametrize("harm", ["a bit", "cut", "empty", "unreadable"])
async def test_a_deep_look_removes_a_damaged_bitmap_and_finds_the_replica_sound(
    git_disk: GitTestDisk, harm: str
) -> None:
    stores = await many_packs(git_disk)
    add_many(git_disk.repository(KEY))
    await combine_all(stores)
    (path,) = bitmaps(git_disk)
    data = path.read_bytes()
    path.unlink()
    if harm == "unreadable":
        path.symlink_to("/proc/self/mem")  # of this process; nothing lies at address 0, so a read ends with EIO
    else:
        path.write_bytes({"a bit": data[:60] + bytes([data[60] ^ 1]) + data[61:], "cut": data[:-1], "empty": b""}[harm])
    assert (await stores.reader.inspect(KEY, is_deep=True)).problems == ()
    assert bitmaps(git_disk) == []


@pytest.mark.parametrize("suffix", [".pack", ".bitmap", ".idx"])
async def test_an_exchange_that_broke_off_at_any_file_is_ended_by_the_next_one(
    git_disk: GitTestDisk, suffix: str
) -> None:
    stores = await many_packs(git_disk)
    repository = git_disk.repository(KEY)
    add_many(repository)
    before = objects(repository)

    @contextmanager
    def broken(change):
        if change.kind == "rename" and change.path.suffix == suffix:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        yield

    durable.observe(broken)
    try:
        with pytest.raises(Corrupt):
            await combine_all(stores)
    finally:
        durable.observe(None)
    assert objects(repository) == before
    await combine_all(stores)
    assert (objects(repository), len(bitmaps(git_disk))) == (before, 1)
    git("rev-list", "--test-bitmap", MAIN, git_dir=repository)


async def test_a_combination_that_is_cancelled_while_git_packs_leaves_nothing(git_disk: GitTestDisk) -> None:
    stores = await many_packs(git_disk)
    add_many(git_disk.repository(KEY))
    packs = await stores.upkeep.packs(KEY)
    await stores.reader.snapshot(KEY)  # so that the next process is the one that packs
    combining = asyncio.ensure_future(stores.upkeep.combine(KEY, packs))
    while not children() and not combining.done():  # noqa: ASYNC110 - a process has no event to wait for
        await asyncio.sleep(0)
    combining.cancel()
    with pytest.raises(asyncio.CancelledError):
        await combining
    assert (await stores.upkeep.packs(KEY), bitmaps(git_disk), children()) == (packs, [], [])
    assert list((git_disk.data / "incoming").iterdir()) == []
