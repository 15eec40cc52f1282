"""Replicas that were set aside are found again and put back, on both kinds of disk, with their forks and what came meanwhile."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from meshnode.base.errors import InvariantViolated, RepositoryNotFound
from meshnode.base.ids import HEAD, symbolic
from meshnode.core.round import WriteKind
from meshnode.git.replica.stores import REPLACE_OBJECTS
from tests.contract.replica_fixtures import (
    FORK,
    KEY,
    MAIN,
    Crash,
    Disk,
    GitTestDisk,
    Writes,
    crash_at,
    created,
    disk,
    git,
    git_disk,
    ingest,
    source,
    write,
)

__all__ = ["disk", "git_disk", "source"]


async def with_commits(disk: Disk) -> Writes:
    stores = disk.open()
    writes = await created(stores)
    await write(stores, writes, writes.update({MAIN: disk.objects.second}), disk.pack([disk.objects.second]))
    return writes


async def test_a_copy_says_where_it_stands_and_comes_back_whole(disk: Disk) -> None:
    writes = await with_commits(disk)
    stores = disk.open()
    before = await stores.store.load(KEY)
    assert before is not None
    assert await stores.store.list_aside(KEY) == []
    await stores.store.set_aside(KEY, "testing")
    assert await stores.store.load(KEY) is None
    (copy,) = await stores.store.list_aside(KEY)
    assert (copy.reason, copy.account.generation, copy.account.round_id) == ("testing", 2, before.round_id)
    assert copy.account.digest_on_disk == before.refs_digest
    assert await stores.store.list_aside(FORK) == []

    await stores.store.put_back(KEY, copy)

    assert await stores.store.load(KEY) == before
    assert (await stores.reader.snapshot(KEY)).refs == writes.refs
    assert await stores.store.list_aside(KEY) == []
    await write(stores, writes, writes.update({MAIN: disk.objects.first}))
    assert await disk.open().reader.fsck(KEY) == []


async def test_the_newest_copy_comes_first_and_one_that_cannot_be_read_not_at_all(disk: Disk) -> None:
    writes = await with_commits(disk)
    stores = disk.open()
    state = await stores.store.load(KEY)
    assert state is not None
    await stores.store.set_aside(KEY, "first")
    sync = writes.update({}, has_pack=True)
    await ingest(stores, sync, disk.pack([disk.objects.second]))
    await stores.store.replace(state, writes.refs, sync.round_id)
    await stores.store.set_aside(KEY, "second")
    assert [copy.reason for copy in await stores.store.list_aside(KEY)] == ["second", "first"]
    sync = writes.update({}, has_pack=True)
    await ingest(stores, sync, disk.pack([disk.objects.second]))
    await stores.store.replace(state, writes.refs, sync.round_id)
    disk.break_state(KEY)
    await stores.store.set_aside(KEY, "third")
    assert [copy.reason for copy in await stores.store.list_aside(KEY)] == ["second", "first"]


async def test_nothing_is_put_over_a_replica_that_has_applied_something(disk: Disk) -> None:
    writes = await with_commits(disk)
    stores = disk.open()
    state = await stores.store.load(KEY)
    assert state is not None
    await stores.store.set_aside(KEY, "testing")
    (copy,) = await stores.store.list_aside(KEY)
    sync = writes.update({}, has_pack=True)
    await ingest(stores, sync, disk.pack([disk.objects.second]))
    await stores.store.replace(state, writes.refs, sync.round_id)
    with pytest.raises(InvariantViolated):
        await stores.store.put_back(KEY, copy)
    assert await stores.store.load(KEY) == state


async def test_a_copy_that_somebody_removed_is_not_found(git_disk: GitTestDisk) -> None:
    await with_commits(git_disk)
    stores = git_disk.open()
    await stores.store.set_aside(KEY, "testing")
    (copy,) = await stores.store.list_aside(KEY)
    shutil.rmtree(Path(copy.place))
    with pytest.raises(RepositoryNotFound):
        await stores.store.put_back(KEY, copy)


async def test_what_its_place_was_being_filled_with_stays_with_it(git_disk: GitTestDisk) -> None:
    writes = await with_commits(git_disk)
    stores = git_disk.open()
    state = await stores.store.load(KEY)
    assert state is not None
    await stores.store.set_aside(KEY, "testing")
    (copy,) = await stores.store.list_aside(KEY)
    stores = git_disk.open(step=crash_at(REPLACE_OBJECTS))
    sync = writes.update({}, has_pack=True)
    await ingest(stores, sync, git_disk.pack([git_disk.objects.third]))
    with pytest.raises(Crash):
        await stores.store.replace(state, writes.refs, sync.round_id)
    stores = git_disk.open()
    await stores.store.put_back(KEY, copy)
    assert await stores.store.load(KEY) == state
    assert await stores.packs.missing(KEY, [git_disk.objects.third]) == []
    assert await stores.reader.fsck(KEY) == []


@pytest.mark.parametrize("is_made_meanwhile", [False, True])
async def test_forks_find_their_objects_wherever_their_parent_is(
    git_disk: GitTestDisk, *, is_made_meanwhile: bool
) -> None:
    """A fork that is made while the copy is aside also knows the copy's place there."""
    writes = await with_commits(git_disk)
    stores = git_disk.open()
    fork = Writes(FORK)
    second = git_disk.objects.second
    create = replace(
        fork.draft(WriteKind.CREATE, {HEAD: symbolic(MAIN), MAIN: second}, fork_parent=KEY.repository),
        fork_generation=writes.base[0],
    )
    state = await stores.store.load(KEY)
    assert state is not None
    if not is_made_meanwhile:
        await write(stores, fork, create)
        await stores.store.set_aside(KEY, "testing")
    else:
        other = Writes(KEY._replace(repository="c" * 32))  # type: ignore[arg-type]
        await write(stores, other, other.create(fork_parent=KEY.repository, fork_generation=writes.base[0]))
        await stores.store.set_aside(KEY, "testing")
        await stores.store.replace(state, writes.refs, None)
        await write(stores, fork, create)
        await stores.store.set_aside(KEY, "testing again")
    copy = (await stores.store.list_aside(KEY))[-1]
    await stores.store.put_back(KEY, copy)
    for key in (KEY, FORK):
        assert await stores.packs.missing(key, [second]) == []
        assert await stores.reader.fsck(key) == []
        assert b"error" not in git("fsck", "--full", git_dir=git_disk.repository(key))
