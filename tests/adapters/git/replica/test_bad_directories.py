"""A directory of a replica has a bad sector: nothing in it can be looked up, wherever it is moved."""

from __future__ import annotations

import errno
import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from meshnode.git.disk.layout import lenders_of
from meshnode.git.disk.object_stores import shared_objects
from meshnode.git.replica import aside
from meshnode.git.replica.description import describe_disk
from tests.adapters.git.replica.test_shared_objects import forked, with_a_commit
from tests.contract.replica_fixtures import FORK, KEY, GitTestDisk, created, git_disk, source

__all__ = ["git_disk", "source"]


def spoil(monkeypatch: pytest.MonkeyPatch, directory: Path) -> None:
    inode, stat = directory.stat().st_ino, os.stat

    def is_below(path: Path) -> bool:
        return any(os.access(above, os.F_OK) and stat(above).st_ino == inode for above in path.parents)

    def spoiled(call):
        def fail_below(path, *arguments, **options):
            if isinstance(path, str | Path) and is_below(Path(path)):
                raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))
            return call(path, *arguments, **options)

        return fail_below

    for name in ("open", "stat"):
        monkeypatch.setattr(os, name, spoiled(getattr(os, name)))


@pytest.mark.parametrize("directory", ["mesh", "objects"])
async def test_the_replica_is_set_aside_and_its_copy_holds_nothing_up(git_disk: GitTestDisk, monkeypatch, directory):
    await created(git_disk.open())
    spoil(monkeypatch, git_disk.repository(KEY) / directory)
    await git_disk.open().store.set_aside(KEY, "unreadable")
    stores = git_disk.open()
    assert len(await stores.store.list_aside(KEY)) == (directory == "objects")
    await created(stores)
    assert await stores.store.drop(KEY)


async def test_a_replica_that_may_be_a_fork_keeps_its_neighbours_until_it_is_gone(git_disk: GitTestDisk, monkeypatch):
    stores = git_disk.open()
    await forked(stores, await with_a_commit(git_disk, stores))
    spoil(monkeypatch, git_disk.repository(FORK) / "objects")
    stores = git_disk.open()
    assert not await stores.store.drop(KEY)
    await stores.store.set_aside(FORK, "unreadable")
    assert await stores.store.drop(KEY)


async def test_forks_are_led_to_a_copy_until_the_next_one_shows_that_it_stays_unreadable(
    git_disk: GitTestDisk, monkeypatch
) -> None:
    stores = git_disk.open()
    await forked(stores, await with_a_commit(git_disk, stores))
    spoil(monkeypatch, git_disk.repository(KEY) / "objects")
    first = Path(await stores.store.set_aside(KEY, "unreadable"))
    assert lenders_of(git_disk.repository(KEY)) == [first.name]
    second = Path(await stores.store.set_aside(KEY, "its lender is unreadable"))
    assert list(shared_objects(git_disk.repository(FORK))) == [KEY.repository, second.name]


async def test_forks_are_led_to_a_copy_whose_configuration_is_unreadable(git_disk: GitTestDisk, monkeypatch) -> None:
    stores = git_disk.open()
    await forked(stores, await with_a_commit(git_disk, stores))
    monkeypatch.setattr(aside, "object_format_of", Mock(side_effect=OSError(errno.EIO, "")))
    await stores.store.set_aside(KEY, "unreadable")
    assert await stores.reader.fsck(FORK) == []


async def test_a_copy_that_is_put_back_leaves_a_way_for_a_fork_that_cannot_be_asked(git_disk: GitTestDisk, monkeypatch):
    stores = git_disk.open()
    await forked(stores, await with_a_commit(git_disk, stores))
    await stores.store.set_aside(KEY, "unreadable")
    (copy,) = await stores.store.list_aside(KEY)
    spoil(monkeypatch, git_disk.repository(FORK) / "objects")
    await stores.store.put_back(KEY, copy)
    assert lenders_of(Path(copy.place)) == [KEY.repository]


async def test_the_other_replicas_of_the_disk_are_described(git_disk: GitTestDisk, monkeypatch) -> None:
    stores = git_disk.open()
    await forked(stores, await with_a_commit(git_disk, stores))
    spoil(monkeypatch, git_disk.repository(FORK) / "mesh")
    (account,), (unreadable,) = describe_disk(git_disk.data)
    assert account.key == KEY
    assert FORK.repository in unreadable
    assert "Input/output error" in unreadable
