"""Files that are gone from a replica: found by a look, made again where the rest gives them, and never missed for nothing."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from meshnode.base.errors import Corrupt
from meshnode.base.ids import ObjectId
from tests.contract.replica_fixtures import KEY, MAIN, SIDE, GitTestDisk, created, git, git_disk, source, write

__all__ = ["git_disk", "source"]


def largest_pack(repository: Path) -> Path:
    return max((repository / "objects" / "pack").glob("*.pack"), key=lambda path: path.stat().st_size)


def lose_an_index(repository: Path) -> None:
    largest_pack(repository).with_suffix(".idx").unlink()


def lose_a_pack(repository: Path) -> None:
    largest_pack(repository).unlink()


def lose_both(repository: Path) -> None:
    lose_an_index(repository)
    lose_a_pack(repository)


def lose(*names: str) -> Callable[[Path], None]:
    def harm(repository: Path) -> None:
        for name in names:
            path = repository / name
            shutil.rmtree(path) if path.is_dir() else path.unlink()

    harm.__name__ = f"lose {' '.join(names)}"
    return harm


async def filled(git_disk: GitTestDisk) -> None:
    """A replica of two packs; its references are packed, as git's housekeeping leaves them."""
    stores = git_disk.open()
    writes, objects = await created(stores), git_disk.objects
    await write(stores, writes, writes.update({MAIN: objects.first}), git_disk.pack([objects.first]))
    await write(stores, writes, writes.update({MAIN: objects.third}), git_disk.pack([objects.third], [objects.first]))
    git("pack-refs", "--all", git_dir=git_disk.repository(KEY))


ABSENT = [lose_an_index, lose_a_pack, lose("config"), lose("refs"), lose("objects/pack"), lose("mesh/journal")]


@pytest.mark.parametrize("harm", ABSENT, ids=lambda harm: harm.__name__)
async def test_a_quick_look_finds_what_is_absent(git_disk: GitTestDisk, harm: Callable[[Path], None]) -> None:
    await filled(git_disk)
    stores = git_disk.open()
    assert (await stores.reader.inspect(KEY, is_deep=False)).absent == ()
    assert (await stores.reader.inspect(KEY, is_deep=True)).problems == ()
    harm(git_disk.repository(KEY))
    assert (await stores.reader.inspect(KEY, is_deep=False)).absent
    assert await stores.reader.fsck(KEY)


async def test_what_is_absent_is_told_without_a_look_at_the_references(git_disk: GitTestDisk) -> None:
    stores = git_disk.open()
    assert await stores.reader.absent_files(KEY) == ()
    await filled(git_disk)
    stores = git_disk.open()
    assert await stores.reader.absent_files(KEY) == ()
    lose_an_index(git_disk.repository(KEY))
    assert len(await stores.reader.absent_files(KEY)) == 1


async def test_a_new_value_is_not_called_missing_where_the_references_objects_are(git_disk: GitTestDisk) -> None:
    await filled(git_disk)
    lose_both(git_disk.repository(KEY))
    with pytest.raises(Corrupt):
        await git_disk.open().packs.check_tips(KEY, [git_disk.objects.second])


async def test_a_replica_without_head_cannot_be_looked_at(git_disk: GitTestDisk) -> None:
    await filled(git_disk)
    (git_disk.repository(KEY) / "HEAD").unlink()
    with pytest.raises(Corrupt, match="HEAD is missing"):
        await git_disk.open().reader.inspect(KEY, is_deep=False)


async def test_a_deep_look_finds_objects_that_went_with_their_whole_pack(git_disk: GitTestDisk) -> None:
    await filled(git_disk)
    stores = git_disk.open()
    lose_both(git_disk.repository(KEY))
    seen = await stores.reader.inspect(KEY, is_deep=True)
    assert seen.absent == ()
    assert seen.problems
    assert not any(str(git_disk.data) in line for line in seen.problems)


@pytest.mark.parametrize("harm", [lose_an_index, lose("config"), lose("refs"), lose("mesh/journal")])
async def test_a_start_makes_again_what_the_rest_gives(git_disk: GitTestDisk, harm: Callable[[Path], None]) -> None:
    await filled(git_disk)
    harm(git_disk.repository(KEY))
    stores = git_disk.open()
    await stores.store.purge(KEY)
    seen = await stores.reader.inspect(KEY, is_deep=True)
    assert (seen.absent, seen.problems) == ((), ())
    assert await stores.store.mend(KEY) == []


async def test_a_pack_that_cannot_be_indexed_stays_and_is_missed(git_disk: GitTestDisk) -> None:
    await filled(git_disk)
    pack = largest_pack(git_disk.repository(KEY))
    lose_an_index(git_disk.repository(KEY))
    pack.chmod(0o644)
    pack.write_bytes(pack.read_bytes()[:-40])
    stores = git_disk.open()
    await stores.store.purge(KEY)
    assert pack.exists()
    assert (await stores.reader.inspect(KEY, is_deep=False)).absent == (f"objects/pack/{pack.name} has no .idx file",)


async def test_derived_files_that_are_wrong_or_name_what_is_gone_are_no_damage(git_disk: GitTestDisk) -> None:
    await filled(git_disk)
    stores, repository = git_disk.open(), git_disk.repository(KEY)
    packs = repository / "objects" / "pack"
    await stores.upkeep.write_commit_graph(KEY)
    git("multi-pack-index", "write", git_dir=repository)
    for suffix in (".rev", ".bitmap"):
        (packs / f"pack-{'0' * 40}{suffix}").write_bytes(b"of a pack that is gone")
    await stores.upkeep.combine(KEY, await stores.upkeep.packs(KEY))
    next((repository / "objects/info/commit-graphs").glob("*.graph")).unlink()
    seen = await stores.reader.inspect(KEY, is_deep=True)
    assert (seen.absent, seen.problems) == ((), ())
    assert await stores.reader.fsck(KEY) == []
    assert git("rev-list", "--objects", "--all", git_dir=repository)


async def test_objects_that_a_look_reads_are_those_of_its_beginning(git_disk: GitTestDisk) -> None:
    """What is written meanwhile is neither missed nor read."""
    await filled(git_disk)
    stores = git_disk.open()
    repository = git_disk.repository(KEY)
    blob = git("hash-object", "-w", "--stdin", git_dir=repository, stdin=b"loose").decode().strip()
    assert (await stores.reader.inspect(KEY, is_deep=True)).problems == ()
    path = repository / "objects" / blob[:2] / blob[2:]
    path.chmod(0o644)
    path.write_bytes(b"junk")
    assert any(ObjectId(blob) in line for line in (await stores.reader.inspect(KEY, is_deep=True)).problems)
    assert SIDE not in (await stores.reader.snapshot(KEY)).refs
    assert list((git_disk.data / "incoming").iterdir()) == []


@pytest.mark.parametrize(
    "text",
    [
        "[core\n",
        "\0" * 100,
        "[core]\nbare = trud\n",
        "[core]\nrepositoryformatversion = p\n",
        "[core]\nrepositoryformatversion = 8\n",
        "[core]\nrepositoryformatversion = 1\n[extensions]\nobjectfxrmat = sha256\n",
        "[core]\nrepositoryformatversion = 1\n[extensions]\nobjectformat = sha256\n",
        "[core]\nrepositoryformatversion = 0\n[extensions]\nobjectformat = sha256\n",
    ],
)
async def test_a_config_that_git_cannot_use_is_found_and_made_again(git_disk: GitTestDisk, text: str) -> None:
    await filled(git_disk)
    stores, config = git_disk.open(), git_disk.repository(KEY) / "config"
    sound = config.read_text()
    config.write_text(text)
    assert (await stores.reader.inspect(KEY, is_deep=True)).problems == ("git cannot use the replica's config",)
    assert await stores.reader.fsck(KEY)
    assert await stores.store.mend(KEY) == ["config was damaged"]
    assert (config.read_text(), config.with_suffix(".damaged").read_text()) == (sound, text)


async def test_what_people_add_to_a_config_stays(git_disk: GitTestDisk) -> None:
    await filled(git_disk)
    git("config", "pack.window", "50", git_dir=git_disk.repository(KEY))
    stores = git_disk.open()
    assert (await stores.reader.inspect(KEY, is_deep=True)).problems == ()
    assert await stores.store.mend(KEY) == []


async def test_a_damaged_line_of_the_history_is_found_and_forgotten_with_those_before(git_disk: GitTestDisk) -> None:
    await filled(git_disk)
    stores, history = git_disk.open(), git_disk.repository(KEY) / "mesh" / "history"
    first, second, third = history.read_bytes().splitlines(keepends=True)
    history.write_bytes(first + second.replace(b"refs/heads", b"refs/heeds") + third)
    with pytest.raises(Corrupt, match="damaged line"):
        await stores.reader.inspect(KEY, is_deep=True)
    assert await stores.store.mend(KEY) == []
    assert history.read_bytes().startswith(first)
    assert await stores.store.mend(KEY, may_forget=True)
    assert history.read_bytes() == third
    seen = await git_disk.open().reader.inspect(KEY, is_deep=True)
    assert (seen.state.generation, seen.problems) == (3, ())


async def test_a_history_whose_last_line_is_damaged_is_left_as_it_is(git_disk: GitTestDisk) -> None:
    await filled(git_disk)
    stores, history = git_disk.open(), git_disk.repository(KEY) / "mesh" / "history"
    await stores.store.load(KEY)
    history.write_bytes(damaged := history.read_bytes()[:-2] + b"?\n")
    with pytest.raises(Corrupt):
        await stores.store.mend(KEY, may_forget=True)
    assert history.read_bytes() == damaged
