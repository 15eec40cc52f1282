"""Workshops on a real disk: how many there may be, how much comes in, and that nothing of them stays."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

import pytest

from meshnode.base.errors import Overloaded
from meshnode.base.ids import ObjectId, PartitionId, RepositoryId
from meshnode.config import OperationSettings, ReplicationSettings
from meshnode.core.round import ReplicaKey
from meshnode.git.build.merges import GitMerges
from meshnode.git.build.patches import GitPatches
from meshnode.git.build.workshop import REMOVALS_MAX, REMOVERS, UNPLACED_BYTES_MAX, GitWorkshops
from meshnode.git.process.command import GitCommands
from meshnode.git.process.object_pool import ObjectPool
from meshnode.git.replica.replica_files import ReplicaFiles
from meshnode.git.worker.pool import WorkerPool
from meshnode.ports import ActionKind, NewCommit, Person, TreeAction
from tests.adapters.git.replica.test_reserve import FileSystem
from tests.adapters.git.sample import build_repository, git

KEY = ReplicaKey(PartitionId(1), RepositoryId("0" * 32))


class Site:
    """A replica and its workshops."""

    def __init__(self, data: Path, settings: OperationSettings, object_format: str = "sha1") -> None:
        commands = GitCommands()
        self.replicas = ReplicaFiles(data, commands, ReplicationSettings(), lambda _: None)
        self.path = build_repository(self.replicas.layout.repository(KEY), object_format=object_format)
        self.incoming = self.replicas.layout.workshop(KEY, 0).parent
        self.incoming.mkdir(parents=True)
        self.pool = ObjectPool(commands, self.replicas.layout)
        self.workers = WorkerPool()
        self.workshops = GitWorkshops(
            self.replicas, self.pool, settings, partial(GitMerges, workers=self.workers), GitPatches
        )

    def id_of(self, revision: str) -> ObjectId:
        """What a revision leads to."""
        return ObjectId(git("rev-parse", revision, path=self.path).decode().strip())


async def pieces(*data: bytes) -> AsyncIterator[bytes]:
    for piece in data:
        yield piece


async def test_only_so_many_workshops_are_open_and_each_place_comes_back(tmp_path: Path) -> None:
    site = Site(tmp_path, OperationSettings(workshops_max=2))
    async with AsyncExitStack() as stack:
        for _ in range(2):
            await (await stack.enter_async_context(site.workshops.open(KEY, "sha1"))).directory()
        with pytest.raises(Overloaded, match="too many operations") as refusal:
            await (await stack.enter_async_context(site.workshops.open(KEY, "sha1"))).directory()
        assert refusal.value.fields["count_max"] == 2
        assert len(list(site.incoming.iterdir())) == 2
    async with site.workshops.open(KEY, "sha1") as workshop:
        await workshop.directory()
        assert (await workshop.read_commit(site.id_of("main"))).oid == site.id_of("main")
    await site.workshops.close()
    assert list(site.incoming.iterdir()) == []
    await site.pool.close()


async def test_a_workshop_takes_a_place_for_much_memory_or_a_worker_and_none_for_a_small_commit(tmp_path):
    site = Site(tmp_path, OperationSettings(workshops_max=0))
    main, ada = site.id_of("main"), Person(name="Ada", email="ada@example.org", seconds=1, offset_minutes=0)
    async with site.workshops.open(KEY, "sha1") as workshop:
        action = TreeAction(kind=ActionKind.PUT, path=b"new", blob=await workshop.add_blob(pieces(b"new")))
        tree = await workshop.edit_tree((await workshop.read_commit(main)).tree, [action])
        tip = await workshop.write_commit(NewCommit(tree=tree, parents=[main], author=ada, committer=ada, message=b"m"))
        assert len(workshop.built(tip)) == 3

    async def without_end():
        for _ in range(UNPLACED_BYTES_MAX // 1_000 + 1):
            yield bytes(1_000)
        raise AssertionError("more was taken than a workshop without a place may hold")

    async def read_much(workshop):
        workshop.count(UNPLACED_BYTES_MAX)
        await workshop.read_commit(main)

    for work in (lambda one: one.add_blob(without_end()), read_much, lambda one: one.merges.relate(main, main)):
        async with site.workshops.open(KEY, "sha1") as workshop:
            with pytest.raises(Overloaded, match="too many operations"):
                await work(workshop)
    await site.pool.close()


async def test_more_workshops_than_may_wait_to_be_removed_all_go(tmp_path: Path) -> None:
    site = Site(tmp_path, OperationSettings(workshops_max=2 * REMOVALS_MAX))
    async with AsyncExitStack() as stack:
        for _ in range(REMOVALS_MAX + REMOVERS):
            await (await stack.enter_async_context(site.workshops.open(KEY, "sha1"))).directory()
    assert len(list(site.incoming.iterdir())) <= REMOVALS_MAX
    await site.workshops.close()
    assert list(site.incoming.iterdir()) == []


async def test_workshop_that_cannot_be_made_leaves_its_place_to_others(tmp_path: Path) -> None:
    site = Site(tmp_path, OperationSettings(workshops_max=1))
    site.incoming.rmdir()
    site.incoming.write_text("in the way")
    for _ in range(2):
        with pytest.raises(Exception, match="file operation failed"):
            async with site.workshops.open(KEY, "sha1") as workshop:
                await workshop.directory()
    site.incoming.unlink()
    site.incoming.mkdir()
    async with site.workshops.open(KEY, "sha1") as workshop:
        assert list(site.incoming.iterdir()) == []
        assert [await workshop.directory()] == list(site.incoming.iterdir())
    await site.workshops.close()


async def test_mailbox_is_bounded_in_bytes_and_in_patches(tmp_path: Path) -> None:
    site = Site(tmp_path, OperationSettings())
    mails = git("format-patch", "--stdout", "main~3..main", path=site.path)
    async with site.workshops.open(KEY, "sha1") as workshop:
        with pytest.raises(Overloaded, match="mailbox is too large") as refusal:
            await GitPatches(workshop, bytes_max=len(mails) - 1).split(pieces(mails[:100], mails[100:]), 3)
        assert refusal.value.fields["bytes_max"] == len(mails) - 1
    async with site.workshops.open(KEY, "sha1") as workshop:
        with pytest.raises(Overloaded, match="too many patches") as refusal:
            await GitPatches(workshop).split(pieces(mails), 2)
        assert (refusal.value.fields["patches"], refusal.value.fields["patches_max"]) == (3, 2)
    async with site.workshops.open(KEY, "sha1") as workshop:
        found = await GitPatches(workshop, bytes_max=len(mails)).split(pieces(mails), 3)
        assert [patch.message for patch in found] == [b"commit 2\n", b"commit 3\n", b"commit 4\n"]


async def a_large_file(workshop) -> None:
    await workshop.add_blob(pieces(bytes(2 << 20)))


async def many_files(workshop) -> None:
    for number in range(100):
        await workshop.add_blob(pieces(bytes([number]) * 20_000))


async def a_mailbox(workshop) -> None:
    await workshop.patches.split(pieces(b"From 0\n" + bytes(2 << 20)), 1)


@pytest.mark.parametrize("bring", [a_large_file, many_files, a_mailbox])
async def test_what_a_caller_brings_stays_out_of_the_reserve_of_the_disk(tmp_path: Path, monkeypatch, bring) -> None:
    site, system = Site(tmp_path, OperationSettings()), FileSystem()
    monkeypatch.setattr(os, "statvfs", system)
    system.free = 10_000
    site.replicas.reserve.wanted_bytes = lambda: system.free
    async with site.workshops.open(KEY, "sha1") as workshop:
        with pytest.raises(Overloaded, match="no space left on device"):
            await bring(workshop)
    await site.workshops.close()
    assert list(site.incoming.iterdir()) == []


async def test_rebase_of_too_many_commits_is_refused(tmp_path: Path) -> None:
    site = Site(tmp_path, OperationSettings())
    async with site.workshops.open(KEY, "sha1") as workshop:
        picks = await workshop.merges.list_picks(site.id_of("main~3"), site.id_of("main"), 3)
        assert picks == [site.id_of(revision) for revision in ("main~2", "main~1", "main")]
        with pytest.raises(Overloaded, match="too many commits") as refusal:
            await workshop.merges.list_picks(site.id_of("main~3"), site.id_of("main"), 2)
        assert (refusal.value.fields["commits"], refusal.value.fields["commits_max"]) == (3, 2)
