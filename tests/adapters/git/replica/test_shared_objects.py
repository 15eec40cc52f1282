"""Objects that a fork reads stay, whatever becomes of their owner and however the data directory is spelled."""

from __future__ import annotations

from pathlib import Path

import pytest

from meshnode.core.round import ReplicaKey, WriteKind
from meshnode.git.process.command import GitCommands
from meshnode.git.replica.stores import Stores
from tests.contract.replica_fixtures import (
    FORK,
    KEY,
    MAIN,
    GitTestDisk,
    Source,
    Writes,
    created,
    git_disk,
    source,
    write,
)

__all__ = ["git_disk", "source"]


async def with_a_commit(disk: GitTestDisk, stores: Stores) -> Writes:
    parent = await created(stores)
    await write(stores, parent, parent.update({MAIN: disk.objects.third}), disk.pack([disk.objects.third]))
    return parent


async def forked(stores: Stores, parent: Writes, key: ReplicaKey = FORK) -> Writes:
    fork = Writes(key)
    await write(stores, fork, fork.inherit(parent))
    return fork


async def delete(stores: Stores, writes: Writes) -> None:
    await write(stores, writes, writes.draft(WriteKind.DELETE))


@pytest.fixture
def places(tmp_path: Path) -> Path:
    """Has `deep/data`, and links to it and beside it."""
    for name in ("data", "beside"):
        (tmp_path / "deep" / name).mkdir(parents=True)
        (tmp_path / f"to-{name}").symlink_to(tmp_path / "deep" / name)
    return tmp_path


@pytest.mark.parametrize("spelling", ["deep/data", "deep/beside/../data", "to-data", "to-beside/../data"])
async def test_a_deleted_parent_stays_for_its_fork_and_goes_with_it(
    source: Source, places: Path, spelling: str
) -> None:
    disk = GitTestDisk(places / spelling, source, GitCommands())
    stores = disk.open()
    parent = await with_a_commit(disk, stores)
    fork = await forked(stores, parent)
    await delete(stores, parent)
    assert await stores.packs.missing(FORK, [disk.objects.third]) == []
    assert await stores.reader.fsck(FORK) == []
    await delete(stores, fork)
    assert not disk.repository(KEY).exists()


async def test_a_fork_that_was_put_back_keeps_its_parent_under_another_spelling(source: Source, places: Path) -> None:
    disk = GitTestDisk(places / "to-data", source, GitCommands())
    stores = disk.open()
    parent = await with_a_commit(disk, stores)
    await forked(stores, parent)
    await stores.store.set_aside(FORK, "testing")
    await stores.store.put_back(FORK, (await stores.store.list_aside(FORK))[0])

    stores = GitTestDisk(places / "deep/data", source, GitCommands()).open()
    await delete(stores, parent)
    assert await stores.reader.fsck(FORK) == []
