"""The files of a fork's references: what is shared with the parent, and what happens where the disk will not."""

from __future__ import annotations

import errno
import os
from contextlib import contextmanager
from dataclasses import replace

import pytest

from meshnode.base.errors import Corrupt, Overloaded
from meshnode.base.ids import RefName
from meshnode.git.disk import durable
from meshnode.git.replica.description import describe_replica
from meshnode.git.replica.inheritance import COPIED_MAX, LOOSE_MAX
from meshnode.git.replica.stores import APPLY_REFS
from tests.contract.replica_fixtures import FORK, KEY, MAIN, TAG, Crash, Writes, crash_at, git, git_disk, source, write
from tests.contract.test_inheritance import ORIGIN, check, parent_of

__all__ = ["git_disk", "source"]


@contextmanager
def observed(see):
    @contextmanager
    def observer(change):
        see(change)
        yield

    durable.observe(observer)
    try:
        yield
    finally:
        durable.observe(None)


def is_shared(disk):
    return (disk.repository(KEY) / "packed-refs").samefile(disk.repository(FORK) / "packed-refs")


def below_refs(repository):
    return {str(path.relative_to(repository)) for path in (repository / "refs").rglob("*")}


async def test_ten_times_the_references_are_no_more_to_write(git_disk, tmp_path):
    written = []
    for size in (COPIED_MAX, 10 * COPIED_MAX):
        git_disk.data = tmp_path / str(size)
        stores, changes = git_disk.open(), []
        parent, fork = await parent_of(git_disk, stores, size), Writes(FORK)
        refs = (await stores.reader.snapshot(KEY)).refs
        with observed(changes.append):
            await write(stores, fork, replace(fork.inherit(parent), inherited=1))
        written.append([(change.kind, len(change.data)) for change in changes])
        assert (await stores.reader.snapshot(FORK)).refs is refs
        assert is_shared(git_disk)
        assert list((git_disk.data / "incoming").iterdir()) == []
        assert list((git_disk.repository(FORK) / "mesh" / "journal").iterdir()) == []
    assert written[0] == written[1]


async def test_a_parent_with_many_loose_references_is_packed_and_keeps_no_empty_directory(git_disk):
    stores, objects = git_disk.open(), git_disk.objects
    parent, fork = await parent_of(git_disk, stores, COPIED_MAX), Writes(FORK)
    pulls = {RefName(f"refs/pull/{number}/head"): objects.second for number in range(LOOSE_MAX)}
    await write(stores, parent, parent.update({**pulls, RefName("refs/tags/loose"): objects.tag}))
    before = git("show-ref", "--dereference", git_dir=git_disk.repository(KEY))
    await write(stores, fork, fork.inherit(parent))
    assert is_shared(git_disk)
    for key in (KEY, FORK):
        assert git("show-ref", "--dereference", git_dir=git_disk.repository(key)) == before
        assert {name for name in below_refs(git_disk.repository(key)) if name.count("/") > 1} == {
            "refs/remotes/origin",
            ORIGIN,
        }
    await write(stores, parent, parent.update({RefName("refs/pull/0/merge"): objects.first, MAIN: objects.third}))
    assert await stores.reader.digest_on_disk(KEY) == parent.digest


@pytest.mark.parametrize("number", [errno.EMLINK, errno.EPERM])
async def test_a_file_that_can_have_no_further_name_is_copied(git_disk, number):
    def refuse(change):
        if change.kind == "link":
            raise OSError(number, os.strerror(number))

    stores = git_disk.open()
    parent, fork = await parent_of(git_disk, stores, COPIED_MAX), Writes(FORK)
    with observed(refuse):
        await write(stores, fork, fork.inherit(parent))
    assert not is_shared(git_disk)
    await check(git_disk, stores, fork)


@pytest.mark.parametrize("size", [0, COPIED_MAX])
async def test_a_full_disk_leaves_nothing_of_a_fork_and_the_parent_whole(git_disk, size):
    stores = git_disk.open()
    parent, fork = await parent_of(git_disk, stores, size), Writes(FORK)
    loose = {RefName(f"refs/pull/{number}"): git_disk.objects.first for number in range(LOOSE_MAX + 1)}
    await write(stores, parent, parent.update(loose))
    round_, left = fork.inherit(parent), 0

    def fill(change):
        nonlocal left
        left -= change.kind in {"write", "link", "make_directory"}
        if left < 0 and change.kind in {"write", "link", "make_directory"}:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    for room in range(50):
        left = room
        try:
            with observed(fill):
                await stores.store.prepare(round_)
            break
        except Overloaded:
            assert await stores.store.load(FORK) is None
            assert list((git_disk.data / "incoming").iterdir()) == []
            assert await stores.reader.digest_on_disk(KEY) == parent.digest
    assert room > 5
    await stores.store.apply(fork.publish(round_))
    await check(git_disk, stores, fork)


@pytest.mark.parametrize(
    ("suffix", "data"),
    [
        (".packed", None),
        (".loose", None),
        (".loose", b"HEAD ref:refs/heads/ma"),
        (".loose", b"../../outside " + b"1" * 40 + b"\n"),
        (".loose", b"\xff\n"),
    ],
)
async def test_references_that_the_journal_has_lost_are_damage(git_disk, suffix, data):
    stores = git_disk.open()
    round_ = Writes(FORK).inherit(await parent_of(git_disk, stores, COPIED_MAX))
    await stores.store.prepare(round_)
    file = git_disk.repository(FORK) / "mesh" / "journal" / f"{round_.round_id}{suffix}"
    file.unlink() if data is None else file.write_bytes(data)
    with pytest.raises(Corrupt, match="references for the fork"):
        await stores.store.apply(round_)
    assert (await stores.store.load(FORK)).generation == 0


async def test_nothing_stays_of_a_fill_that_was_broken_off(git_disk):
    stores = git_disk.open()
    parent, fork = await parent_of(git_disk, stores, COPIED_MAX), Writes(FORK)
    round_ = fork.inherit(parent)
    await stores.store.prepare(round_)
    for name in (TAG, "refs/heads/later/on"):
        git("update-ref", name, git_disk.objects.first, git_dir=git_disk.repository(FORK))
    await stores.store.apply(fork.publish(round_))
    await check(git_disk, stores, fork)


async def test_a_stopped_disk_tells_a_fork_that_was_voted_for_from_one_that_was_begun(git_disk):
    stores = git_disk.open()
    round_ = Writes(FORK).inherit(await parent_of(git_disk, stores, COPIED_MAX))
    await stores.store.prepare(round_)
    account = describe_replica(git_disk.repository(FORK), FORK)
    assert (account.begun, account.digest_on_disk, account.prepared) == (None, account.refs_digest, (round_,))
    with pytest.raises(Crash):
        await git_disk.open(step=crash_at(APPLY_REFS)).store.apply(round_)
    account = describe_replica(git_disk.repository(FORK), FORK)
    assert (account.begun, account.digest_on_disk) == (round_.round_id, account.refs_digest)
