"""What a push leaves out of its pack is reachable from references, or the push is refused: no replica may lack it."""

from __future__ import annotations

import asyncio
import hashlib
import os
import zlib
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from meshnode.base.errors import Corrupt, InvalidRequest, RefConflict
from meshnode.base.ids import Generation, ObjectId, RefName, RoundId
from meshnode.core.round import WriteKind
from meshnode.git.disk.layout import Layout
from meshnode.git.process.command import GitCommands
from meshnode.git.process.object_pool import ObjectPool
from meshnode.git.replica.connectivity import REFERENCES_MIN
from meshnode.git.replica.stores import Stores
from meshnode.ports import PackFix
from tests.adapters.git.processes import children
from tests.contract.replica_fixtures import (
    FORK,
    KEY,
    MAIN,
    TAG,
    GitTestDisk,
    Writes,
    git,
    git_disk,
    make_source,
    source,
    write,
)

__all__ = ["git_disk", "source"]

TOPIC = RefName("refs/heads/topic")
ROUND = RoundId("d" * 32)


@pytest.fixture(params=["by git", "here"])
async def near_disk(git_disk: GitTestDisk, request: pytest.FixtureRequest) -> AsyncIterator[GitTestDisk]:
    """A disk whose small pushes are checked by git, or without it where that can be done."""
    reader = ObjectPool(git_disk.commands, Layout(git_disk.data))
    if request.param == "here":
        git_disk.reader = reader
    yield git_disk
    await reader.close()
    assert children() == []


async def replica(disk: GitTestDisk, *, references: int = 0, object_format: str = "sha1") -> tuple[Stores, Writes]:
    """A replica with the first commit on main, and `references` more branches with a commit each on top of it."""
    stores = disk.open()
    writes = Writes(KEY, object_format)
    await write(stores, writes, writes.create())
    first = disk.objects.first
    changes: dict[RefName, ObjectId | None] = {MAIN: first}
    changes |= {RefName(f"refs/heads/b{at}"): oid for at, oid in enumerate(commits_on(disk, first, references))}
    tips = [oid for oid in changes.values() if oid is not None]
    await write(stores, writes, writes.update(changes), disk.pack(tips))
    return stores, writes


def commits_on(disk: GitTestDisk, parent: ObjectId, count: int) -> list[ObjectId]:
    """Empty commits on top of one, made by one process."""
    stream = "".join(
        f"commit refs/made/{number}\nmark :{number + 1}\ncommitter T <t@example.com> {number} +0000\ndata 1\nx\n"
        f"from {parent}\nget-mark :{number + 1}\n"
        for number in range(count)
    )
    made = git(
        "fast-import", "--quiet", "--force", "--cat-blob-fd=1", git_dir=disk.source.git_dir, stdin=stream.encode()
    )
    return [ObjectId(line) for line in made.decode().split()]


async def check(
    stores: Stores, writes: Writes, pack: bytes, tip: ObjectId, *, is_for_others: bool = True
) -> PackFix | None:
    """Bring a pack in and check it; nothing is written."""
    arriving = await stores.packs.open_ingest(writes.key, ROUND, writes.object_format)
    try:
        await arriving.write(pack)
        fix = await arriving.finish()
        await arriving.check_connected([tip], commits=[tip], is_for_others=is_for_others)
        return fix
    finally:
        await arriving.close()
        await stores.store.discard(writes.key, ROUND)


async def leave_unreferenced(disk: GitTestDisk, stores: Stores, writes: Writes) -> None:
    """Push the second commit to a branch, then delete the branch: its objects stay, no reference leads to them."""
    await write(
        stores,
        writes,
        writes.update({TOPIC: disk.objects.second}),
        disk.pack([disk.objects.second], [disk.objects.first]),
    )
    await write(stores, writes, writes.update({TOPIC: None}))


@pytest.mark.parametrize("references", [0, REFERENCES_MIN])
async def test_pack_that_leans_on_an_object_without_a_reference_is_refused(
    near_disk: GitTestDisk, references: int
) -> None:
    """It lies here by chance: a replica that was filled since its last reference went lacks it, and would vote."""
    git_disk = near_disk
    stores, writes = await replica(git_disk, references=references)
    await leave_unreferenced(git_disk, stores, writes)
    objects = git_disk.objects
    with pytest.raises(InvalidRequest, match="no reference leads to") as refused:
        await check(stores, writes, git_disk.pack([objects.third], [objects.second]), objects.third)
    assert refused.value.fields["oid"]
    assert await check(stores, writes, git_disk.pack([objects.third], [objects.first]), objects.third) is not None


async def test_pack_that_leans_on_what_only_the_parent_of_a_fork_has_is_refused(git_disk: GitTestDisk) -> None:
    """Another node's replica of the parent may be behind, while its replica of the fork votes."""
    stores, writes = await replica(git_disk)
    objects = git_disk.objects
    fork = Writes(FORK)
    made = fork.draft(
        WriteKind.CREATE, {MAIN: objects.first}, fork_parent=KEY.repository, fork_generation=Generation(2)
    )
    await write(stores, fork, made)
    pack = git_disk.pack([objects.second], [objects.first])
    await write(stores, writes, writes.update({TOPIC: objects.second}), pack)
    with pytest.raises(InvalidRequest, match="no reference leads to"):
        await check(stores, fork, git_disk.pack([objects.third], [objects.second]), objects.third)
    assert await check(stores, fork, git_disk.pack([objects.third], [objects.first]), objects.third) is not None
    with pytest.raises(InvalidRequest, match="not our ref"):
        await check(stores, fork, git_disk.empty_pack, objects.second)
    assert await check(stores, fork, git_disk.empty_pack, objects.first) is None
    await stores.packs.check_tips(FORK, [objects.second])  # without a pack, every voter looks for itself


async def test_repair_may_lean_on_whatever_lies_here(git_disk: GitTestDisk) -> None:
    stores, writes = await replica(git_disk)
    await leave_unreferenced(git_disk, stores, writes)
    objects = git_disk.objects
    pack = git_disk.pack([objects.third], [objects.second])
    assert await check(stores, writes, pack, objects.third, is_for_others=False) is not None


@pytest.mark.parametrize("object_format", ["sha1", "sha256"])
@pytest.mark.parametrize("references", [0, REFERENCES_MIN])
async def test_pack_on_top_of_a_reference_is_connected(tmp_path: Path, object_format: str, references: int) -> None:
    disk = GitTestDisk(tmp_path / "data", make_source(tmp_path / "source.git", object_format), GitCommands())
    stores, writes = await replica(disk, references=references, object_format=object_format)
    objects = disk.objects
    assert await check(stores, writes, disk.pack([objects.third], [objects.first]), objects.third) is not None


@pytest.mark.parametrize("references", [0, REFERENCES_MIN])
async def test_pack_whose_parent_is_nowhere_is_refused(git_disk: GitTestDisk, references: int) -> None:
    stores, writes = await replica(git_disk, references=references)
    objects = git_disk.objects
    lone = git("rev-parse", f"{objects.third}^{{tree}}", git_dir=git_disk.source.git_dir).decode().strip()
    commit = git("commit-tree", lone, "-p", objects.third, git_dir=git_disk.source.git_dir, stdin=b"on top\n")
    tip = ObjectId(commit.decode().strip())
    pack = git_disk.source.pack([tip], [objects.third])
    with pytest.raises(InvalidRequest):
        await check(stores, writes, pack, tip)


@pytest.mark.parametrize("references", [0, REFERENCES_MIN])
async def test_content_of_long_ago_may_be_left_out(git_disk: GitTestDisk, references: int) -> None:
    """A commit that brings an old file back: clever clients do not send what history holds."""
    stores, writes = await replica(git_disk, references=references)
    objects = git_disk.objects
    await write(stores, writes, writes.update({MAIN: objects.third}), git_disk.pack([objects.third], [objects.first]))
    source_dir = git_disk.source.git_dir
    tree = git("rev-parse", f"{objects.first}^{{tree}}", git_dir=source_dir).decode().strip()
    reverted = git("commit-tree", tree, "-p", objects.third, git_dir=source_dir, stdin=b"revert\n").decode().strip()
    only_commit = git("pack-objects", "--stdout", "-q", git_dir=source_dir, stdin=f"{reverted}\n".encode())
    fix = await check(stores, writes, only_commit, ObjectId(reverted))
    assert fix is not None


async def test_tag_of_what_no_reference_leads_to_is_refused(git_disk: GitTestDisk) -> None:
    stores, writes = await replica(git_disk, references=REFERENCES_MIN)
    await leave_unreferenced(git_disk, stores, writes)
    tag = git_disk.objects.tag  # of the second commit
    only_tag = git("pack-objects", "--stdout", "-q", git_dir=git_disk.source.git_dir, stdin=f"{tag}\n".encode())
    arriving = await stores.packs.open_ingest(KEY, ROUND, "sha1")
    await arriving.write(only_tag)
    await arriving.finish()
    with pytest.raises(InvalidRequest, match="no reference leads to"):
        await arriving.check_connected([tag])
    await arriving.close()


async def test_whatever_a_self_contained_pack_does_not_hold_is_looked_at_all_the_same(git_disk: GitTestDisk) -> None:
    stores, writes = await replica(git_disk)
    await leave_unreferenced(git_disk, stores, writes)
    first, second = git_disk.objects.first, git_disk.objects.second
    for beside in (first, second, ObjectId("9" * 40)):
        arriving = await stores.packs.open_ingest(KEY, ROUND, "sha1")
        await arriving.write(git_disk.pack([first]))
        await arriving.finish()
        if beside == first:
            await arriving.check_connected([first, beside])
        else:
            with pytest.raises(InvalidRequest):
                await arriving.check_connected([first, beside])
        await arriving.close()


async def test_base_that_git_adds_to_a_thin_pack_is_not_taken_for_connected(git_disk: GitTestDisk) -> None:
    """A pack of its own but for one delta, whose base lies here by chance: what the base leads to does not come along."""
    stores, writes = await replica(git_disk)
    await leave_unreferenced(git_disk, stores, writes)
    base = git_disk.objects.second
    pack, tip = thin_pack_of_a_root(git_disk, base)
    assert await check(stores, writes, pack, tip) is not None
    with pytest.raises(InvalidRequest, match="no reference leads to"):
        await check(stores, writes, pack, base)


@pytest.mark.parametrize("references", [0, REFERENCES_MIN])
@pytest.mark.parametrize("is_tagged", [False, True])
async def test_pack_whose_ground_goes_away_after_the_check_is_refused(
    near_disk: GitTestDisk, references: int, *, is_tagged: bool
) -> None:
    """A replica that is filled in between gets what references lead to then, and votes."""
    git_disk = near_disk
    stores, writes = await replica(git_disk, references=references)
    objects = git_disk.objects
    pack = git_disk.pack([objects.second], [objects.first])
    await write(stores, writes, writes.update({TOPIC: objects.second}), pack)
    tip = objects.tag if is_tagged else objects.third
    arriving = await stores.packs.open_ingest(KEY, ROUND, "sha1")
    await arriving.write(git_disk.pack([tip], [objects.second]))
    await arriving.finish()
    await arriving.check_connected([tip])
    await arriving.close()
    await arriving.check_again()
    await write(stores, writes, writes.update({TAG: objects.second}))
    await write(stores, writes, writes.update({TOPIC: None}))
    await arriving.check_again()
    await write(stores, writes, writes.update({TAG: None}))
    with pytest.raises(RefConflict, match="no reference leads to"):
        await arriving.check_again()
    await stores.store.discard(KEY, ROUND)


async def test_references_that_go_forward_are_no_reason_to_check_a_pack_again(near_disk: GitTestDisk) -> None:
    git_disk = near_disk
    stores, writes = await replica(git_disk)
    objects = git_disk.objects
    arriving = await stores.packs.open_ingest(KEY, ROUND, "sha1")
    await arriving.write(git_disk.pack([objects.second], [objects.first]))
    await arriving.finish()
    await arriving.check_connected([objects.second])
    await arriving.close()
    pack = git_disk.pack([objects.third], [objects.first])
    await write(stores, writes, writes.update({MAIN: objects.third}), pack)
    assert await arriving._stands_firm()  # type: ignore[attr-defined]
    await stores.store.discard(KEY, ROUND)


async def test_thin_pack_is_kept_without_what_git_has_completed_it_with(git_disk: GitTestDisk) -> None:
    stores, _ = await replica(git_disk)
    pack, _ = thin_pack_of_a_root(git_disk, git_disk.objects.first)
    arriving = await stores.packs.open_ingest(KEY, ROUND, "sha1")
    await arriving.write(pack)
    fix = await arriving.finish()
    assert fix.header != pack[:12]
    kept = await arriving.keep()
    await arriving.close()
    assert b"".join([chunk async for chunk in kept.read()]) == pack
    (file,) = git_disk.data.rglob(f"pack-{fix.pack_id}.pack")
    file.chmod(0o600)
    os.truncate(file, 20)
    with pytest.raises(Corrupt, match="shorter than it was"):
        [chunk async for chunk in kept.read()]
    await kept.close()
    await stores.store.discard(KEY, ROUND)


def thin_pack_of_a_root(disk: GitTestDisk, base: ObjectId) -> tuple[bytes, ObjectId]:
    """An empty tree, and a commit of it that has no parent and is a delta on `base`; the commit's id."""
    source_dir = disk.source.git_dir
    tree = git("mktree", git_dir=source_dir).decode().strip()
    commit = git("commit-tree", tree, git_dir=source_dir, stdin=b"root\n").decode().strip()
    content = git("cat-file", "commit", commit, git_dir=source_dir)
    base_size = len(git("cat-file", "commit", base, git_dir=source_dir))
    pieces = [content[at : at + 127] for at in range(0, len(content), 127)]  # a delta of insertions only
    delta = _size(base_size) + _size(len(content)) + b"".join(bytes([len(piece)]) + piece for piece in pieces)
    entry = bytes([7 << 4 | 0x80 | len(delta) & 15, len(delta) >> 4]) + bytes.fromhex(base) + zlib.compress(delta)
    pack = b"PACK" + bytes([0, 0, 0, 2, 0, 0, 0, 2, 2 << 4]) + zlib.compress(b"") + entry
    return pack + hashlib.sha1(pack).digest(), ObjectId(commit)


def _size(number: int) -> bytes:
    """A size of two bytes as a delta begins with it."""
    return bytes([0x80 | number & 0x7F, number >> 7])


async def test_cancelled_check_ends_its_processes(git_disk: GitTestDisk) -> None:
    stores, writes = await replica(git_disk, references=REFERENCES_MIN)
    objects = git_disk.objects
    running = asyncio.ensure_future(
        check(stores, writes, git_disk.pack([objects.third], [objects.first]), objects.third)
    )
    while not children():  # noqa: ASYNC110 - a process has no event to wait for
        await asyncio.sleep(0)
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    assert children() == []


async def test_ancestors_are_found_in_the_replica_and_in_the_quarantine_of_a_round(git_disk: GitTestDisk) -> None:
    stores, _ = await replica(git_disk)
    first, second, third = git_disk.objects.first, git_disk.objects.second, git_disk.objects.third
    packs = stores.packs
    arriving = await packs.open_ingest(KEY, ROUND, "sha1")
    await arriving.write(git_disk.pack([third], [first]))
    await arriving.finish()
    await arriving.close()
    assert await packs.is_ancestor(KEY, first, third, round_id=ROUND)
    assert await packs.is_ancestor(KEY, second, third, round_id=ROUND)
    assert not await packs.is_ancestor(KEY, third, first, round_id=ROUND)
    assert await packs.is_ancestor(KEY, first, first)
    with pytest.raises(Corrupt):
        await packs.is_ancestor(KEY, first, third)  # not in the replica itself
    await stores.store.discard(KEY, ROUND)
    with pytest.raises(Corrupt):
        await packs.is_ancestor(KEY, first, third, round_id=ROUND)
