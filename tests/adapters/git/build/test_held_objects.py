"""A small operation needs neither a directory nor git, and its pack lacks nothing that git's would bring."""

from __future__ import annotations

import inspect
import zlib
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random

import pytest

from meshnode.base.ids import ObjectId
from meshnode.config import OperationSettings
from meshnode.git.build.held_objects import BYTES_MAX
from meshnode.git.build.workshop import GitWorkshop
from meshnode.git.replica.deflating import deflate
from meshnode.git.replica.pack_parser import OBJECTS_MAX, SmallPack
from meshnode.git.replica.pack_writer import write_pack
from meshnode.git.replica.small_push import GitSmallPush, held_of
from meshnode.ports import ActionKind, NewCommit, NewTag, ObjectKind, Person, TreeAction
from tests.adapters.git.build.test_workshop import KEY, Site, pieces
from tests.adapters.git.sample import git

ADA = Person(name="Ada", email="ada@example.org", seconds=1)


class Work:
    """One workshop beside a replica."""

    def __init__(self, site: Site, workshop: GitWorkshop) -> None:
        self.site, self.workshop, self.main = site, workshop, site.id_of("main")

    async def commit(self, parents: Sequence[ObjectId], *files: tuple[bytes, bytes | ObjectId]) -> ObjectId:
        """Files are given by content, or by id."""
        actions = []
        for path, one in files:
            blob = await self.workshop.add_blob(pieces(one)) if isinstance(one, bytes) else one
            actions.append(TreeAction(kind=ActionKind.PUT, path=path, blob=blob))
        before = (await self.workshop.read_commit(parents[0])).tree if parents else None
        tree = await self.workshop.edit_tree(before, actions)
        return await self.workshop.write_commit(
            NewCommit(tree=tree, parents=parents, author=ADA, committer=ADA, message=b"parent of nothing\n")
        )

    async def is_packed_in_memory(self, tip: ObjectId, haves: Sequence[ObjectId]) -> bool:
        """Whoever makes the pack, it has just what git finds new. References name `haves` and nothing else."""
        built, object_format = self.workshop.built(tip), self.workshop.object_format
        small = built and await GitSmallPush.read(Around(self.site, haves), built, object_format, [tip], [])
        if small:
            pack = write_pack(held_of([small]), object_format).data
            assert len(pack) == small.size_bytes
        else:
            pack = b"".join([piece async for piece in self.workshop.pack(tip, haves)])
        assert bool(small) == (not list(self.site.incoming.iterdir()))
        name = git("index-pack", "--stdin", "--strict", "--fix-thin", path=self.site.path, stdin=pack).split()[1]
        index = (self.site.path / "objects" / "pack" / f"pack-{name.decode()}.idx").read_bytes()
        packed = {line.split()[1] for line in git("show-index", path=self.site.path, stdin=index).splitlines()}
        new = git("rev-list", "--objects", "--no-object-names", tip, "--not", *haves, path=self.site.path)
        assert packed == set(new.split())
        return bool(small)


class Around:
    """A replica with some references."""

    def __init__(self, site: Site, named: Sequence[ObjectId]) -> None:
        self.site, self.named = site, named

    async def references(self):
        return frozenset(self.named)

    async def likely(self, _wanted):
        return []

    async def read(self, oids, bytes_max):
        return await self.site.pool.read(KEY, oids, bytes_max=bytes_max)


@asynccontextmanager
async def at_work(data: Path, object_format: str = "sha1") -> AsyncIterator[Work]:
    site = Site(data, OperationSettings(), object_format)
    async with site.workshops.open(KEY, object_format) as workshop:
        yield Work(site, workshop)
    await site.workshops.close()
    await site.workers.close()
    await site.pool.close()
    assert list(site.incoming.iterdir()) == []


@pytest.mark.parametrize("object_format", ["sha1", "sha256"])
async def test_only_what_the_tip_leads_to_is_packed(tmp_path: Path, object_format: str) -> None:
    async with at_work(tmp_path, object_format) as work:
        await work.commit([work.main], (b"a/b", b"of an earlier attempt"))
        first = await work.commit([work.main], (b"a/b", b"replaced"), (b"a/b", b"one"), (b"a/c/d", b""))
        second = await work.commit([first, work.site.id_of("topic/one")], (b"file", b"two"), (b"same", b"two"))
        assert await work.is_packed_in_memory(second, [work.main, work.site.id_of("topic/one")])


async def test_a_first_commit_a_copied_file_and_a_tag_are_packed_in_memory(tmp_path: Path) -> None:
    async with at_work(tmp_path) as work:
        assert await work.is_packed_in_memory(await work.commit([], (b"a", b"first")), [])
        copy = await work.commit([work.main], (b"a/copy", work.site.id_of("main:file")))
        assert await work.is_packed_in_memory(copy, [work.main])
        tag = NewTag(target=work.main, kind=ObjectKind.COMMIT, name="v9", tagger=ADA, message=b"nine")
        assert await work.is_packed_in_memory(await work.workshop.write_tag(tag), [work.main])


async def test_a_file_of_another_branch_travels(tmp_path: Path) -> None:
    async with at_work(tmp_path) as work:
        tip = await work.commit([work.main], (b"picked", work.site.id_of("topic/one:file")))
        assert not await work.is_packed_in_memory(tip, [work.main])


async def test_a_parent_that_the_others_may_lack_travels(tmp_path: Path) -> None:
    async with at_work(tmp_path) as work:
        tip = await work.commit([work.site.id_of("topic/one")], (b"new", b"new"))
        assert not await work.is_packed_in_memory(tip, [work.main])


async def test_a_new_file_is_stored_as_small_as_git_would_and_an_edit_quickly(tmp_path: Path) -> None:
    text = inspect.getsource(inspect).encode()
    async with at_work(tmp_path) as work:
        tip = await work.commit([work.main], (b"file", text + b"edit"), (b"new", text))
        stored = {one.content: one.entry for one in SmallPack.of(work.workshop.built(tip), "sha1").objects.values()}
    assert stored[text].endswith(zlib.compress(text))
    assert stored[text + b"edit"].endswith(deflate(text + b"edit"))


async def test_what_was_built_is_checked_as_a_push_is(tmp_path: Path) -> None:
    async with at_work(tmp_path) as work:
        tip = await work.commit([work.main], (b".gitmodules", b'[submodule "a"]\n\tpath = a\n\turl = ../a\n'))
        assert not await work.is_packed_in_memory(tip, [work.main])


@pytest.mark.parametrize(
    ("files", "size_bytes", "is_in_memory"),
    [
        (1, BYTES_MAX - 1_000, True),
        (2, BYTES_MAX // 2, False),
        (OBJECTS_MAX - 2, 550, True),
        (OBJECTS_MAX - 1, 8, False),
    ],
)
async def test_what_is_too_much_for_memory_goes_to_the_disk_with_all_before_it(
    tmp_path: Path, files: int, size_bytes: int, is_in_memory: bool
) -> None:
    chance = Random(1)
    async with at_work(tmp_path) as work:
        tip = await work.commit([work.main], *((b"%d" % name, chance.randbytes(size_bytes)) for name in range(files)))
        assert await work.is_packed_in_memory(tip, [work.main]) is is_in_memory
