"""A large replica whose packs all become one gets a bitmap; nothing is lost for it, and a damaged one goes."""

from __future__ import annotations

from pathlib import Path

import pytest

from meshnode.git.process.command import GitCommands
from meshnode.git.replica.stores import Stores
from meshnode.git.replica.upkeep import BITMAP_OBJECTS_MIN
from tests.adapters.git.replica.test_upkeep import add_pack, many_packs, objects
from tests.contract.replica_fixtures import KEY, MAIN, GitTestDisk, Writes, git, git_disk, make_source, source, write

__all__ = ["git_disk", "source"]


def add_many(repository: Path) -> None:
    """A pack of blobs that nothing leads to."""
    blobs = b"".join(b"blob\ndata 8\n%07d\n\n" % number for number in range(BITMAP_OBJECTS_MIN))
    git("fast-import", "--quiet", git_dir=repository, stdin=blobs)


async def combine_all(stores: Stores) -> None:
    assert (await stores.upkeep.combine(KEY, await stores.upkeep.packs(KEY))).packs_after == 1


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
    await combine_all(stores)
    assert (objects(repository), bitmaps(git_disk)) == (before, [])


@pytest.mark.parametrize("harm", ["a bit", "cut", "empty"])
async def test_a_deep_look_removes_a_damaged_bitmap_and_finds_the_replica_sound(
    git_disk: GitTestDisk, harm: str
) -> None:
    stores = await many_packs(git_disk)
    add_many(git_disk.repository(KEY))
    await combine_all(stores)
    (path,) = bitmaps(git_disk)
    data = path.read_bytes()
    path.unlink()
    path.write_bytes({"a bit": data[:60] + bytes([data[60] ^ 1]) + data[61:], "cut": data[:-1], "empty": b""}[harm])
    assert (await stores.reader.inspect(KEY, is_deep=True)).problems == ()
    assert bitmaps(git_disk) == []
