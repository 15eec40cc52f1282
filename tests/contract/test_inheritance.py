"""A fork whose round names its parent's references by their digest, on either kind of disk."""

from __future__ import annotations

from dataclasses import replace

import pytest

from meshnode.base.errors import ReplicaBehind
from meshnode.base.ids import HEAD, Generation, RefName, RepositoryId, symbolic
from meshnode.core.round import ReplicaKey, WriteKind
from meshnode.git.replica.inheritance import COPIED_MAX
from meshnode.git.replica.stores import APPLY_HEAD, APPLY_HISTORY, APPLY_OBJECTS, APPLY_REFS
from tests.contract.replica_fixtures import (
    FORK,
    KEY,
    MAIN,
    SIDE,
    TAG,
    Crash,
    Writes,
    crash_at,
    created,
    disk,
    git_disk,
    ingest,
    source,
    write,
)

__all__ = ["disk", "git_disk", "source"]

ORIGIN = RefName("refs/remotes/origin/HEAD")
sizes = pytest.mark.parametrize("size", [0, COPIED_MAX], ids=["few", "many"])


async def parent_of(disk, stores, size):
    """Branches and a tag, `size` more branches, and then a moved one and a symbolic reference."""
    objects, parent = disk.objects, await created(stores)
    many = {RefName(f"refs/heads/many/{number}"): objects.first for number in range(size)}
    first = parent.update({MAIN: objects.first, SIDE: objects.third, TAG: objects.tag, **many})
    await write(stores, parent, first, disk.pack([objects.third, objects.tag]))
    await write(stores, parent, parent.update({MAIN: objects.second}))
    await write(stores, parent, parent.update({ORIGIN: symbolic(SIDE)}))
    return parent


async def check(disk, stores, writes):
    """Memory, and the files after a restart, say what `writes` does."""
    peeled = {TAG: disk.objects.second} if disk.name == "git" and writes.refs.get(TAG) == disk.objects.tag else {}
    for opened in (stores, disk.open()):
        snapshot = await opened.reader.snapshot(writes.key)
        assert (snapshot.generation, snapshot.refs, snapshot.peeled) == (writes.base[0], writes.refs, peeled)
        assert list(snapshot.names) == sorted(writes.refs.keys() - {HEAD})
        assert await opened.reader.digest_on_disk(writes.key) == writes.digest
    assert await stores.reader.fsck(writes.key) == []


@sizes
async def test_a_fork_has_its_parents_references_and_each_goes_its_own_way(disk, size):
    stores, objects = disk.open(), disk.objects
    parent, fork = await parent_of(disk, stores, size), Writes(FORK)
    await write(stores, fork, fork.inherit(parent))
    await check(disk, stores, fork)
    await write(stores, parent, parent.update({TAG: None, MAIN: objects.third}))
    await check(disk, stores, fork)
    await write(stores, fork, fork.update({MAIN: None}))
    await check(disk, stores, fork)
    await check(disk, stores, parent)


@sizes
async def test_a_fork_of_a_fork_has_them_too(disk, size):
    stores = disk.open()
    parent, fork = await parent_of(disk, stores, size), Writes(FORK)
    await write(stores, fork, fork.inherit(parent))
    second = Writes(ReplicaKey(KEY.home, RepositoryId("c" * 32)))
    await write(stores, second, second.inherit(fork))
    await check(disk, stores, second)


@sizes
async def test_what_the_parent_wrote_since_the_forks_generation_is_taken_back(disk, size):
    stores, objects = disk.open(), disk.objects
    parent, fork = await parent_of(disk, stores, size), Writes(FORK)
    round_ = fork.inherit(parent)
    await write(stores, parent, parent.update({MAIN: objects.third, TAG: None, ORIGIN: None, SIDE: None}))
    await write(stores, parent, parent.update({MAIN: objects.first, RefName(f"{SIDE}/below"): objects.first}))
    await write(stores, parent, parent.update({HEAD: symbolic(RefName(f"{SIDE}/below"))}))
    await write(stores, fork, round_)
    await check(disk, stores, fork)
    await check(disk, stores, parent)


@sizes
async def test_a_vote_holds_whatever_becomes_of_the_parent(disk, size):
    stores = disk.open()
    parent, fork = await parent_of(disk, stores, size), Writes(FORK)
    round_ = fork.inherit(parent)
    await stores.store.prepare(round_)
    assert (await stores.reader.snapshot(FORK)).refs == {}
    await write(stores, parent, parent.update({TAG: None}))
    await write(stores, parent, parent.draft(WriteKind.DELETE))
    stores = disk.open()
    await stores.store.prepare(round_)  # it came twice
    await stores.store.apply(fork.publish(round_))
    await check(disk, stores, fork)


@pytest.mark.parametrize("step", [APPLY_OBJECTS, APPLY_REFS, APPLY_HEAD, APPLY_HISTORY])
async def test_an_apply_that_was_broken_off_is_ended(disk, step):
    parent, fork = await parent_of(disk, disk.open(), COPIED_MAX), Writes(FORK)
    round_ = fork.inherit(parent)
    with pytest.raises(Crash):
        await write(disk.open(step=crash_at(step)), fork, round_)
    stores = disk.open()
    await stores.store.apply(round_)
    await check(disk, stores, fork)


async def refused(stores, round_, why):
    with pytest.raises(ReplicaBehind, match=why):
        await stores.store.prepare(round_)
    assert await stores.store.load(round_.key) is None


async def test_a_parent_that_is_missing_or_behind_refuses(disk):
    stores = disk.open()
    parent = Writes()
    parent.publish(parent.create())
    await refused(stores, Writes(FORK).inherit(parent), "behind")
    parent = await parent_of(disk, stores, 0)
    parent.publish(parent.update({SIDE: None}))
    await refused(stores, Writes(FORK).inherit(parent), "behind")


async def test_a_parent_that_is_kept_only_for_its_objects_refuses(disk):
    stores = disk.open()
    parent, fork = await parent_of(disk, stores, 0), Writes(FORK)
    await write(stores, fork, fork.inherit(parent))
    late = Writes(ReplicaKey(KEY.home, RepositoryId("c" * 32))).inherit(parent)
    await write(stores, parent, parent.draft(WriteKind.DELETE))
    await refused(stores, late, "deleted")


@pytest.mark.parametrize(("has_history", "why"), [(False, "cannot tell the references"), (True, "lacks what")])
async def test_a_parent_that_a_repair_brought_past_the_generation_refuses(disk, has_history, why):
    """The repair brings no object that nothing names any more, and may bring no rounds."""
    stores, objects, parent = disk.open(), disk.objects, Writes()
    rounds = [parent.publish(parent.create()), parent.publish(parent.update({MAIN: objects.third}))]
    round_ = Writes(FORK).inherit(parent)
    rounds.append(parent.publish(parent.update({MAIN: objects.first})))
    await created(stores)
    await ingest(stores, rounds[-1], disk.pack([objects.first]))
    state = replace(
        await stores.store.load(KEY), generation=Generation(3), round_id=rounds[-1].round_id, refs_digest=parent.digest
    )
    await stores.store.replace(state, parent.refs, rounds[-1].round_id, history=rounds if has_history else ())
    await refused(stores, round_, why)
