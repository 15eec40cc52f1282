"""Objects that a fork reads stay, whatever becomes of their owner and however the data directory is spelled."""

from __future__ import annotations

from pathlib import Path

import pytest

from meshnode.base.ids import RepositoryId
from meshnode.core.round import ReplicaKey, WriteKind
from meshnode.git.disk import layout
from meshnode.git.disk.layout import alternates_of
from meshnode.git.process.command import GitCommands
from meshnode.git.replica.stores import Stores
from tests.contract.replica_fixtures import (
    FORK,
    KEY,
    MAIN,
    GitTestDisk,
    Source,
    Writes,
    created,
    git_disk,
    source,
    write,
)
from tests.crash.denial import denied

__all__ = ["git_disk", "source"]


async def with_a_commit(disk: GitTestDisk, stores: Stores) -> Writes:
    parent = await created(stores)
    await write(stores, parent, parent.update({MAIN: disk.objects.third}), disk.pack([disk.objects.third]))
    return parent


async def forked(stores: Stores, parent: Writes, key: ReplicaKey = FORK) -> Writes:
    fork = Writes(key)
    await write(stores, fork, fork.inherit(parent))
    return fork


async def delete(stores: Stores, writes: Writes) -> None:
    await write(stores, writes, writes.draft(WriteKind.DELETE))


@pytest.fixture
def places(tmp_path: Path) -> Path:
    """Has `deep/data`, and links to it and beside it."""
    for name in ("data", "beside"):
        (tmp_path / "deep" / name).mkdir(parents=True)
        (tmp_path / f"to-{name}").symlink_to(tmp_path / "deep" / name)
    return tmp_path


@pytest.mark.parametrize("spelling", ["deep/data", "deep/beside/../data", "to-data", "to-beside/../data"])
async def test_a_deleted_parent_stays_for_its_fork_and_goes_with_it(
    source: Source, places: Path, spelling: str
) -> None:
    disk = GitTestDisk(places / spelling, source, GitCommands())
    stores = disk.open()
    parent = await with_a_commit(disk, stores)
    fork = await forked(stores, parent)
    await delete(stores, parent)
    assert await stores.packs.missing(FORK, [disk.objects.third]) == []
    assert await stores.reader.fsck(FORK) == []
    await delete(stores, fork)
    assert not disk.repository(KEY).exists()


@pytest.mark.parametrize("is_aside", [False, True])
async def test_a_fork_of_another_user_keeps_its_parent_and_holds_no_neighbour_up(git_disk: GitTestDisk, is_aside):
    stores = git_disk.open()
    await forked(stores, await with_a_commit(git_disk, stores))
    place = Path(await stores.store.set_aside(FORK, "testing")) if is_aside else git_disk.repository(FORK)
    stores = git_disk.open()
    with denied(place):
        assert not await stores.store.drop(KEY)
        assert await stores.store.set_aside(KEY, "testing")


@pytest.mark.parametrize("line", [bytes(50), f"../../{KEY.repository[:-1]}:/objects".encode()], ids=["zeros", "a bit"])
async def test_a_fork_whose_way_to_its_parent_is_damaged_is_found_so_and_can_go(git_disk: GitTestDisk, line: bytes):
    stores = git_disk.open()
    fork = await forked(stores, await with_a_commit(git_disk, stores))
    (git_disk.repository(FORK) / "objects/info/alternates").write_bytes(line)
    assert (await stores.reader.inspect(FORK, is_deep=True)).problems
    assert await stores.reader.list_packs(FORK) == []
    await delete(stores, fork)
    assert not git_disk.repository(FORK).exists()


async def test_a_fork_that_was_put_back_keeps_its_parent_under_another_spelling(source: Source, places: Path) -> None:
    disk = GitTestDisk(places / "to-data", source, GitCommands())
    stores = disk.open()
    parent = await with_a_commit(disk, stores)
    await forked(stores, parent)
    await stores.store.set_aside(FORK, "testing")
    await stores.store.put_back(FORK, (await stores.store.list_aside(FORK))[0])

    stores = GitTestDisk(places / "deep/data", source, GitCommands()).open()
    await delete(stores, parent)
    assert await stores.reader.fsck(FORK) == []


@pytest.mark.parametrize("aside", [[FORK], [KEY], [KEY, FORK]], ids=["fork", "parent", "both"])
@pytest.mark.parametrize("is_put_back_first", [True, False])
async def test_forks_find_their_objects_in_a_data_directory_that_has_moved(
    source: Source, places: Path, aside: list[ReplicaKey], is_put_back_first: bool
) -> None:
    async def put_back(stores: Stores) -> None:
        for key in aside:
            await stores.store.put_back(key, (await stores.store.list_aside(key))[0])

    disk = GitTestDisk(places / "deep/data", source, GitCommands())
    stores = disk.open()
    parent = await with_a_commit(disk, stores)
    await forked(stores, parent)
    for key in aside:
        await stores.store.set_aside(key, "testing")
    if is_put_back_first:
        await put_back(stores)
    stores = GitTestDisk((places / "deep/data").rename(places / "moved"), source, GitCommands()).open()
    if not is_put_back_first:
        await put_back(stores)
    assert await stores.packs.missing(FORK, [disk.objects.third]) == []
    assert await stores.reader.fsck(FORK) == []


def key_of(number: int) -> ReplicaKey:
    return ReplicaKey(KEY.home, RepositoryId(f"{number:032x}"))


async def test_a_delete_looks_into_none_of_the_forks_beside_it(git_disk: GitTestDisk, monkeypatch) -> None:
    stores = git_disk.open()
    parent = await with_a_commit(git_disk, stores)
    forks = [await forked(stores, parent, key_of(number)) for number in range(6)]
    stores = git_disk.open()
    await delete(stores, forks.pop())
    await delete(stores, await forked(stores, forks[0]))

    read = []
    monkeypatch.setattr(layout, "alternates_of", lambda path: read.append(path.name) or alternates_of(path))
    await delete(stores, forks[0])
    assert set(read) == {key_of(0).repository}
    assert sorted(stores.replicas.layout.borrowers.of(KEY.repository)) == [key_of(n).repository for n in range(1, 5)]


@pytest.mark.parametrize("way", ["before a restart", "by a round", "by a repair", "by being put back"])
async def test_a_parent_stays_however_its_fork_came(git_disk: GitTestDisk, way: str) -> None:
    stores = git_disk.open()
    parent = await with_a_commit(git_disk, stores)
    if way != "by a round":
        await forked(stores, parent)
        state, refs = await stores.store.load(FORK), dict((await stores.reader.snapshot(FORK)).refs)
    if way == "by a repair":
        assert await stores.store.drop(FORK)
    elif way == "by being put back":
        await stores.store.set_aside(FORK, "testing")

    stores = git_disk.open()
    await stores.replicas.read_borrowers(KEY.home)
    if way == "by a round":
        await forked(stores, parent)
    elif way == "by a repair":
        await stores.store.replace(state, refs, None)
    elif way == "by being put back":
        await stores.store.put_back(FORK, (await stores.store.list_aside(FORK))[0])
    assert not await stores.store.drop(KEY)
    await delete(stores, parent)
    assert await stores.reader.fsck(FORK) == []
