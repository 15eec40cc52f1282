"""No bundle is made of rotten objects, and none is refused for damage that it would not have."""

from __future__ import annotations

import asyncio
import os
import shutil
from pathlib import Path
from random import Random

import pytest

from meshnode.base.errors import Corrupt
from meshnode.git.process.queries import Queries
from meshnode.git.read.bundled_objects import FEW_BYTES, LARGE_AT_ONCE
from meshnode.git.read.contents import GitContents
from tests.adapters.git.read.test_trees import KEY, Disk, opened
from tests.adapters.git.sample import git


class History:
    """Two commits, each in a pack of its own with its one file."""

    def __init__(self, disk: Disk, object_format: str, first_bytes: int) -> None:
        self.disk, self.object_format = disk, object_format
        self.contents = GitContents(Queries(disk.commands, disk.layout))
        self.commits, self.packs, self.files = [], [], []
        for size in (first_bytes, 1_000):
            blob = disk.blob(Random(size).randbytes(size))
            tree = disk.tree(("100644", blob, f"file-{size}"))
            commit = self.git("commit-tree", tree, "-m", "one", *(f"-p{parent}" for parent in self.commits))
            self.commits.append(commit)
            self.files.append(blob)
            self.packs.append(self.pack(commit, tree, blob))
        self.git("prune-packed")

    def git(self, *arguments: str, stdin: bytes = b"") -> str:
        return git(*arguments, path=self.disk.path, stdin=stdin).decode().strip()

    def pack(self, *oids: str) -> Path:
        name = self.git("pack-objects", "-q", "objects/pack/pack", stdin="\n".join([*oids, ""]).encode())
        return self.disk.path / f"objects/pack/pack-{name}.pack"

    def flip(self, number: int, at: int, bits: int) -> None:
        """In the entry of a commit's file."""
        pack = self.packs[number]
        lines = self.git("verify-pack", "-v", str(pack)).splitlines()
        data = bytearray(pack.read_bytes())
        data[next(int(line.split()[4]) for line in lines if line.startswith(self.files[number])) + at] ^= bits
        pack.chmod(0o644)
        pack.write_bytes(data)

    async def bundle(self, number: int, known=()) -> bytes:
        chunks = self.contents.bundle(KEY, [("refs/heads/main", self.commits[number])], known, self.object_format)
        return b"".join([chunk async for chunk in chunks])


@pytest.fixture(params=[("sha1", 2_000), ("sha256", 2_000), ("sha1", FEW_BYTES + 1)], ids=str)
async def history(request, tmp_path: Path):
    async with opened(tmp_path, request.param[0]) as disk:
        yield History(disk, *request.param)


@pytest.mark.parametrize(("at", "bits"), [(100, 1), (0, 1), (0, 0x10)], ids=["content", "size", "kind"])
async def test_a_rotten_object_is_in_no_bundle(history: History, at: int, bits: int) -> None:
    history.flip(1, at, bits)
    for known in ([], history.commits[:1]):
        with pytest.raises(Corrupt):
            await history.bundle(1, known)


async def test_nor_is_one_that_a_fork_borrows(history: History, tmp_path: Path) -> None:
    history.flip(1, 100, 1)
    (parent := tmp_path / "parent/objects").mkdir(parents=True)
    shutil.move(history.disk.path / "objects/pack", parent)
    (history.disk.path / "objects/info/alternates").write_text(f"{parent}\n")
    with pytest.raises(Corrupt):
        await history.bundle(1)


async def test_nor_one_of_which_git_finds_a_second_copy(history: History) -> None:
    os.utime(history.pack(history.files[1]), (1, 1))  # git looks into the newest first
    history.flip(1, 100, 1)
    with pytest.raises(Corrupt):
        await history.bundle(1, history.commits[:1])


@pytest.mark.parametrize("rotten", [0, 1])
async def test_damage_beside_a_bundle_does_not_matter(history: History, rotten: int) -> None:
    number, known = (0, []) if rotten else (1, history.commits[:1])
    before = await history.bundle(number, known)
    history.flip(rotten, 100, 1)
    assert await history.bundle(number, known) == before


async def test_no_bundle_is_made_by_an_index_that_leads_to_another_object(history: History) -> None:
    index = history.packs[1].with_suffix(".idx")
    lines = history.git("show-index", stdin=index.read_bytes()).splitlines()
    offsets = {oid: int(offset).to_bytes(4, "big") for offset, oid, _ in map(str.split, lines)}
    wrong = {**offsets, history.files[1]: offsets[history.commits[1]]}
    index.chmod(0o644)
    index.write_bytes(index.read_bytes().replace(b"".join(offsets.values()), b"".join(wrong.values())))
    with pytest.raises(Corrupt):
        await history.bundle(1)


async def test_large_repositories_wait_to_be_hashed_and_others_do_not(history: History) -> None:
    places = history.contents.bundled.large_places
    ends = [await places.begin(None) for _ in range(LARGE_AT_ONCE)]
    whole = asyncio.ensure_future(history.bundle(1))
    for _ in range(10):
        assert await history.bundle(1, history.commits[:1])
    if history.packs[0].stat().st_size > FEW_BYTES:
        assert not whole.done()
        ends[0]()
    assert await whole
