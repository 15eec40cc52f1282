"""Git has very much to say of a replica."""

from __future__ import annotations

import pytest

from meshnode.base.ids import ObjectId
from meshnode.config import PushSettings
from meshnode.sidecar.repository_service import ForeignChecks
from tests.chaos.packs import GitObject, make_commit, make_file, make_pack, make_tree
from tests.contract.replica_fixtures import KEY, MAIN, GitTestDisk, created, git, git_disk, source, write

__all__ = ["git_disk", "source"]

FILE = make_file(b"text")
MANY = 3_000


def warned_of(number: int) -> GitObject:
    """As old versions of git wrote a file that its group may write to; `badFilemode` is a warning."""
    return GitObject(make_tree({}).kind, b"100666 %d\0%b" % (number, bytes.fromhex(FILE.oid)))


def complained_of(number: int) -> GitObject:
    """`treeNotSorted` is an error."""
    row = bytes.fromhex(FILE.oid)
    return GitObject(make_tree({}).kind, b"100644 z\0%b100644 %d\0%b" % (row, number, row))


async def write_trees(git_disk: GitTestDisk, trees: list[GitObject], *, apart: list[GitObject]) -> None:
    """A commit of all these directories; what is `apart` comes first, in a pack that the test may take away."""
    stores = git_disk.open()
    writes = await created(stores)
    git("index-pack", "--stdin", "--keep", git_dir=git_disk.repository(KEY), stdin=make_pack(apart))
    top = make_tree({f"{number:05}": tree for number, tree in enumerate(trees)})
    commit = make_commit(None, "old", top)
    git("index-pack", "--stdin", git_dir=git_disk.repository(KEY), stdin=make_pack([commit, top, *trees]))
    await write(stores, writes, writes.update({MAIN: ObjectId(commit.oid)}))


def lose_what_is_apart(git_disk: GitTestDisk) -> None:
    (kept,) = git_disk.repository(KEY).glob("objects/pack/*.keep")
    for path in list(kept.parent.glob(f"{kept.stem}.*")):
        path.unlink()


@pytest.mark.parametrize(("make", "is_strict"), [(warned_of, True), (complained_of, False)])
async def test_thousands_of_old_sins_are_no_damage(git_disk: GitTestDisk, make, *, is_strict: bool) -> None:
    await write_trees(git_disk, [make(number) for number in range(MANY)], apart=[FILE])
    assert await git_disk.open(push=PushSettings(is_fsck_objects=is_strict)).reader.fsck(KEY) == []


async def test_nor_do_they_hide_damage_where_they_are_told(git_disk: GitTestDisk) -> None:
    await write_trees(git_disk, [complained_of(number) for number in range(MANY)], apart=[FILE])
    reader = git_disk.open().reader
    told = await reader.fsck(KEY)
    assert told
    assert all(line.startswith("error in tree ") for line in told)
    lose_what_is_apart(git_disk)
    assert any(FILE.oid in line for line in (await reader.fsck(KEY))[:3])


async def test_a_great_loss_is_told_in_short_and_alike_at_its_end(git_disk: GitTestDisk) -> None:
    files = [make_file(b"%d" % number) for number in range(MANY)]
    await write_trees(git_disk, [make_tree({"file": file}) for file in files], apart=files)
    lose_what_is_apart(git_disk)
    *named, last = (await git_disk.open().reader.inspect(KEY, is_deep=True)).problems
    assert (len(named), last) == (1_000, "error: and more")


async def test_a_sidecar_tells_warnings_too_and_damage_before_them(git_disk: GitTestDisk) -> None:
    await write_trees(git_disk, [warned_of(number) for number in range(MANY)], apart=[FILE])
    checks = ForeignChecks(git_disk, git_disk.commands)
    assert {line[:15] for line in await checks.fsck(KEY)} == {"warning in tree"}
    lose_what_is_apart(git_disk)
    assert any(FILE.oid in line for line in (await checks.fsck(KEY))[:3])
