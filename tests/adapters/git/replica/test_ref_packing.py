"""References that have a file each go into `packed-refs` when they are many; git and the node read the same as before."""

from __future__ import annotations

import asyncio
import errno
import os
import threading

import pytest

from meshnode.base.errors import Corrupt, Overloaded, ReplicaBehind, RepositoryNotFound
from meshnode.base.ids import RefName
from meshnode.core.round import WriteKind
from meshnode.git.replica.inheritance import COPIED_MAX
from meshnode.git.replica.stores import APPLY_REFS
from meshnode.git.replica.transaction import FEW_EDITS_MAX
from meshnode.git.replica.upkeep import LOOSE_BYTES, LOOSE_MIN, LOOSE_PER_STEP
from tests.adapters.git.replica.test_inherited_files import below_refs, is_shared, observed
from tests.contract.replica_fixtures import FORK, KEY, MAIN, Crash, Writes, crash_at, git, git_disk, source, write
from tests.contract.test_inheritance import ORIGIN, check, parent_of

__all__ = ["git_disk", "source"]

FEW = 3
"""The loose references of `parent_of`, beside a symbolic one."""


async def add_loose(disk, stores, writes, count, below="refs/heads/task"):
    """So many more references as files, without a round for each hundred of them."""
    names = [RefName(f"{below}/{number % 7}/{number}") for number in range(count)]
    for name in names:
        (disk.repository(KEY) / name).parent.mkdir(parents=True, exist_ok=True)
        (disk.repository(KEY) / name).write_text(f"{disk.objects.first}\n")
    await write(stores, writes, writes.update(dict.fromkeys(names, disk.objects.first)))  # finds them where they belong
    assert set(names) <= below_refs(disk.repository(KEY))


def shown(disk, key=KEY):
    return git("show-ref", "--head", "--dereference", git_dir=disk.repository(key))


async def test_a_few_stay_as_they_are_unless_somebody_asks(git_disk):
    stores, changes = git_disk.open(), []
    writes = await parent_of(git_disk, stores, 0)
    await write(stores, writes, writes.update({RefName("refs/tags/loose/one"): git_disk.objects.tag}))
    before = shown(git_disk)
    with observed(changes.append):
        assert await stores.upkeep.pack_references(KEY) == 0
    assert changes == []
    assert await stores.upkeep.pack_references(KEY, is_asked=True) == FEW + 1
    assert shown(git_disk) == before
    assert {name for name in below_refs(git_disk.repository(KEY)) if name.count("/") > 1} == {
        "refs/remotes/origin",
        ORIGIN,
    }
    assert await stores.upkeep.pack_references(KEY, is_asked=True) == 0
    assert await stores.reader.digest_on_disk(KEY) == writes.digest


async def test_the_larger_the_packed_file_the_more_may_be_loose(git_disk):
    stores = git_disk.open()
    writes = await parent_of(git_disk, stores, 0)
    await add_loose(git_disk, stores, writes, LOOSE_MIN)
    assert await stores.upkeep.pack_references(KEY) == LOOSE_MIN + FEW
    long = [RefName(f"refs/heads/{number}-{'x' * 200}") for number in range(2 * LOOSE_MIN * LOOSE_BYTES // 250)]
    await write(stores, writes, writes.update(dict.fromkeys(long, git_disk.objects.first)))
    await add_loose(git_disk, stores, writes, 3 * LOOSE_MIN // 2, "refs/more")
    assert await stores.upkeep.pack_references(KEY) == 0
    await add_loose(git_disk, stores, writes, LOOSE_MIN, "refs/enough")
    assert await stores.upkeep.pack_references(KEY) == 5 * LOOSE_MIN // 2
    await check(git_disk, stores, writes)


async def test_a_write_waits_for_one_step_of_very_many(git_disk):
    stores = git_disk.open()
    writes = await parent_of(git_disk, stores, 0)
    await add_loose(git_disk, stores, writes, LOOSE_PER_STEP + FEW_EDITS_MAX)
    round_ = writes.update({MAIN: git_disk.objects.third})
    await stores.store.prepare(round_)
    packing = asyncio.ensure_future(stores.upkeep.pack_references(KEY, is_asked=True))
    await asyncio.sleep(0)  # it has the lock
    await stores.store.apply(writes.publish(round_))
    assert not packing.done()
    assert await packing >= LOOSE_PER_STEP + FEW_EDITS_MAX + FEW
    await check(git_disk, stores, writes)


async def test_a_caller_that_is_gone_lets_no_write_in_before_its_step_has_ended(git_disk):
    loop, begun, may_go_on = asyncio.get_running_loop(), asyncio.Event(), threading.Event()

    def hold(change):
        if change.kind == "unlink" and change.path == git_disk.repository(KEY) / MAIN:
            loop.call_soon_threadsafe(begun.set)
            assert may_go_on.wait(60)

    stores = git_disk.open()
    writes = await parent_of(git_disk, stores, 0)
    with observed(hold):
        packing = asyncio.ensure_future(stores.upkeep.pack_references(KEY, is_asked=True))
        await asyncio.wait_for(begun.wait(), 60)
        packing.cancel()
        await asyncio.sleep(0)
        is_let_go = packing.done()
        may_go_on.set()
        await write(stores, writes, writes.update({MAIN: git_disk.objects.third}))
    assert not is_let_go, "the step would remove the file of that write"
    assert packing.cancelled()
    await check(git_disk, stores, writes)


async def test_a_fork_keeps_the_file_that_it_shared(git_disk):
    stores = git_disk.open()
    parent, fork = await parent_of(git_disk, stores, COPIED_MAX), Writes(FORK)
    await write(stores, fork, fork.inherit(parent))
    assert is_shared(git_disk)
    before = shown(git_disk, FORK)
    await add_loose(git_disk, stores, parent, LOOSE_MIN)
    assert await stores.upkeep.pack_references(KEY)
    assert shown(git_disk, FORK) == before
    await check(git_disk, stores, fork)
    await check(git_disk, stores, parent)


async def test_a_full_disk_and_a_lock_of_somebody_change_nothing(git_disk):
    def fill(change):
        if change.kind == "write":
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    stores = git_disk.open()
    writes = await parent_of(git_disk, stores, 0)
    files, lock = below_refs(git_disk.repository(KEY)), git_disk.repository(KEY) / "packed-refs.lock"
    with observed(fill), pytest.raises(Overloaded, match="space"):
        await stores.upkeep.pack_references(KEY, is_asked=True)
    lock.touch(exist_ok=False)
    with pytest.raises(Overloaded, match="stays locked"):
        await stores.upkeep.pack_references(KEY, is_asked=True)
    lock.unlink()
    assert below_refs(git_disk.repository(KEY)) == files
    assert await stores.upkeep.pack_references(KEY, is_asked=True) == FEW
    await check(git_disk, stores, writes)


async def test_references_that_are_damaged_or_half_moved_are_not_packed(git_disk):
    stores = git_disk.open()
    writes = await parent_of(git_disk, stores, 0)
    main = git_disk.repository(KEY) / MAIN
    main.write_text(f"{git_disk.objects.first}\n")
    with pytest.raises(Corrupt, match="digest"):
        await git_disk.open().upkeep.pack_references(KEY, is_asked=True)
    main.write_text(f"{writes.refs[MAIN]}\n")
    stores = git_disk.open(step=crash_at(APPLY_REFS))
    with pytest.raises(Crash):
        await write(stores, writes, writes.update({MAIN: git_disk.objects.third}))
    with pytest.raises(ReplicaBehind):
        await stores.upkeep.pack_references(KEY, is_asked=True)
    assert main.read_text() == f"{git_disk.objects.third}\n"


async def test_what_is_deleted_gets_no_reference_back(git_disk):
    stores = git_disk.open()
    parent, fork = await parent_of(git_disk, stores, 0), Writes(FORK)
    await write(stores, fork, fork.inherit(parent))
    await write(stores, parent, parent.draft(WriteKind.DELETE))
    assert await stores.upkeep.pack_references(KEY, is_asked=True) == 0
    assert git("for-each-ref", git_dir=git_disk.repository(KEY)) == b""
    await write(stores, fork, fork.draft(WriteKind.DELETE))
    assert await stores.upkeep.pack_references(FORK) == 0
    with pytest.raises(RepositoryNotFound):
        await stores.upkeep.pack_references(FORK, is_asked=True)
