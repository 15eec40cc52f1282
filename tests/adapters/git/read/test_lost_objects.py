"""A path that is not there is no damage, however it ends; an object that a tree names and the replica lacks is."""

from __future__ import annotations

import pytest

from meshnode.base.errors import Corrupt
from meshnode.git.read.lost_objects import check_paths
from meshnode.git.read.tree_walk import DEPTH_MAX, PORTION_BYTES_MAX
from tests.adapters.git.read.test_trees import KEY, Disk, opened

LOST = "1" * 40


@pytest.fixture
async def disk(tmp_path):
    async with opened(tmp_path) as opened_disk:
        yield opened_disk


@pytest.fixture
def root(disk: Disk):
    inner = disk.tree(("100644", disk.blob(), "file"), ("100644", LOST, "lost-file"), ("40000", LOST, "lost"))
    return disk.tree(("40000", inner, "dir"), ("160000", LOST, "module"), ("40000", disk.raw(b"nonsense"), "malformed"))


async def test_what_no_tree_names_is_not_missed(disk: Disk, root) -> None:
    paths = [b"", b"none/lost", b"dir/", b"dir//lost", b"dir/file/lost", b"module", b"module/file", b"malformed/file"]
    await check_paths(disk.pool, KEY, root, paths)
    await check_paths(disk.pool, KEY, disk.blob(), paths)


@pytest.mark.parametrize("path", [b"dir/lost-file", b"dir/lost", b"dir/lost/a/b"])
async def test_what_a_tree_names_is_missed(disk: Disk, root, path: bytes) -> None:
    with pytest.raises(Corrupt, match=LOST):
        await check_paths(disk.pool, KEY, root, [b"dir/file", path, b"none"])


async def test_the_look_ends_at_its_depth(disk: Disk) -> None:
    trees = [LOST]
    for _ in range(DEPTH_MAX):
        trees.append(disk.tree(("40000", trees[-1], "d")))
    await check_paths(disk.pool, KEY, trees[-1], [b"d/" * 2_000])
    with pytest.raises(Corrupt):
        await check_paths(disk.pool, KEY, trees[-2], [b"d/" * 2_000])


async def test_a_huge_directory_is_not_read_for_it(disk: Disk) -> None:
    names = (b"%0200d" % number for number in range(PORTION_BYTES_MAX // 200))
    huge = disk.raw(b"".join(b"40000 %b\0%b" % (name, bytes.fromhex(LOST)) for name in names))
    await check_paths(disk.pool, KEY, huge, [b"%0200d/file" % 0])
