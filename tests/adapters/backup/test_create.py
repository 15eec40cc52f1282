"""What a backup has after whatever happened to the cluster, to the storage, or to the backup itself."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from meshnode.backup.directory import DirectoryStorage
from meshnode.backup.library import Library
from meshnode.backup.manifest import NotSaved, SavedRepository
from meshnode.backup.rebuild import Rebuilder
from meshnode.backup.storage import StorageFailed
from meshnode.base.errors import Corrupt, PeerUnavailable, RepositoryNotFound, Unauthenticated
from meshnode.git.process.command import GitCommands
from meshnode.v1.backup_pb2 import RepositoryState
from tests.adapters.backup.conftest import HOUR_MS
from tests.adapters.backup.fake_cluster import FakeCluster, Repository


async def saved(storage: DirectoryStorage, which: str = "") -> dict[str, SavedRepository]:
    library = Library(storage)
    return {one.name: one for one in await library.repositories(await library.find(which))}


async def check_restores(storage: DirectoryStorage, directory: Path, *repositories: Repository) -> None:
    """Each repository comes out of the newest backup as it is now."""
    rebuilder = Rebuilder(storage, GitCommands(), directory)
    found = await saved(storage)
    for repository in repositories:
        one = found[repository.name]
        async with rebuilder.rebuilt(one, len(one.parts)) as rebuilt:
            await rebuilder.check(rebuilt.path)
            assert rebuilt.references == repository.references()
            assert (rebuilt.path / "HEAD").read_text().strip() == f"ref: {repository.head}"


async def test_what_did_not_change_is_not_asked_for(cluster: FakeCluster, storage: Any, back_up: Any) -> None:
    for name in ("a/one", "a/two", "a/three"):
        cluster.add(name)
    first = await back_up()
    assert sorted(cluster.reads) == ["a/one", "a/three", "a/two"]
    second = await back_up()
    assert cluster.reads == []
    assert (second.repositories, second.cluster, second.audit) == (first.repositories, first.cluster, first.audit)
    assert second.written_bytes == 0
    cluster.repositories["a/two"].config = {"receive.denyDeletes": "true"}
    await back_up()
    assert cluster.reads == []
    assert (await saved(storage))["a/two"].config == {"receive.denyDeletes": "true"}


async def test_the_last_backup_is_the_newest_whatever_the_clock_says(
    cluster: FakeCluster, storage: Any, back_up: Any, clock: Any, tmp_path: Path
) -> None:
    cluster.add("a/one")
    for passed_ms in (HOUR_MS, 1, 0, -3 * HOUR_MS):  # in one second, in one millisecond, by a machine that is behind
        clock.now_ms += passed_ms - HOUR_MS
        cluster.commit("a/one")
        made = await back_up()
        assert (await Library(storage).latest()) == made
        lists = sorted(file.name for file in (tmp_path / "backups" / "lists").iterdir())
        assert made.repositories.file == f"lists/{lists[-1]}"


async def test_a_clock_that_was_ahead_hides_no_backup(
    cluster: FakeCluster, storage: Any, back_up: Any, clock: Any
) -> None:
    cluster.add("a/one")
    clock.now_ms += 300 * HOUR_MS
    await back_up()
    clock.now_ms -= 300 * HOUR_MS
    first, second = await back_up(), await back_up()
    assert first.id < second.id
    for made in (first, second):
        assert await Library(storage).find(made.begun_at) == made


async def test_a_storage_that_is_not_mounted_is_no_new_one(cluster: FakeCluster, back_up: Any, tmp_path: Path) -> None:
    cluster.add("a/one")
    first = await back_up()
    second = await back_up(known=first.id)
    elsewhere = DirectoryStorage(tmp_path / "not-mounted")
    with pytest.raises(StorageFailed, match="not the backups that were made there"):
        await back_up(storage=elsewhere, known=second.id)
    assert await Library(elsewhere).names() == []


async def test_a_damaged_manifest_keeps_nobody_from_the_next_backup(
    cluster: FakeCluster, storage: Any, back_up: Any, tmp_path: Path
) -> None:
    repository = cluster.add("a/one")
    await back_up()
    damaged = await back_up()
    (tmp_path / "backups" / "backups" / f"{damaged.id}.json").write_bytes(b"{")
    made = await back_up(known=damaged.id)
    assert await Library(storage).latest() == made
    await check_restores(storage, tmp_path, repository)


async def test_only_new_objects_are_stored_until_a_new_beginning(
    cluster: FakeCluster, storage: Any, back_up: Any, tmp_path: Path
) -> None:
    repository = cluster.add("a/one")
    cluster.commit("a/one", content=bytes(range(256)) * 400)
    generations = []
    for _ in range(5):
        await back_up(parts_max=3)
        await check_restores(storage, tmp_path, repository)
        parts = (await saved(storage))["a/one"].parts
        generations.append([part.generation for part in parts])
        assert all(part.size < parts[0].size / 2 for part in parts[1:])
        cluster.commit("a/one")
    assert generations == [[2], [2, 3], [2, 3, 4], [5], [5, 6]]


async def test_what_forks_share_is_stored_once(
    cluster: FakeCluster, storage: Any, back_up: Any, tmp_path: Path
) -> None:
    source = cluster.add("a/source")
    cluster.commit("a/source", content=bytes(range(256)) * 400)
    fork = cluster.fork("a/source", "a/fork")
    cluster.commit("a/fork", "own")
    await back_up()
    found = await saved(storage)
    assert found["a/fork"].parts[:-1] == found["a/source"].parts
    assert found["a/fork"].last.size < found["a/source"].last.size / 2
    await check_restores(storage, tmp_path, source, fork)
    cluster.delete_branch("a/source", "main")
    cluster.commit("a/fork", "own")
    await back_up()
    await check_restores(storage, tmp_path, source, fork)
    damaged = (await saved(storage))["a/fork"].parts[0].file
    await back_up(anew=frozenset({"a/fork"}))
    found = await saved(storage)
    assert len(found["a/fork"].parts) == 1
    assert damaged not in {part.file for one in found.values() for part in one.parts}


async def test_references_that_go_and_repositories_without_any_are_kept_as_they_are(
    cluster: FakeCluster, storage: Any, back_up: Any, tmp_path: Path
) -> None:
    repository, empty = cluster.add("a/one"), cluster.add("a/empty", commits=0)
    empty.head = "refs/heads/trunk"
    cluster.commit("a/one", "topic")
    await back_up()
    cluster.delete_branch("a/one", "topic")  # nothing is new then but the references
    await back_up()
    await check_restores(storage, tmp_path, repository, empty)
    cluster.delete_branch("a/one", "main")
    cluster.commit("a/empty", "trunk")
    await back_up()
    await check_restores(storage, tmp_path, repository, empty)
    cluster.commit("a/one", "main/below")  # where a file was, there is a directory now
    await back_up()
    await check_restores(storage, tmp_path, repository, empty)
    cluster.delete_branch("a/one", "main/below")
    cluster.commit("a/one", "main")
    cluster.commit("a/one", "again")
    await back_up()
    await check_restores(storage, tmp_path, repository, empty)


async def test_one_bad_repository_spoils_no_other(
    cluster: FakeCluster, storage: Any, back_up: Any, tmp_path: Path
) -> None:
    good, bad, new = cluster.add("a/good"), cluster.add("a/bad"), cluster.add("a/new")
    cluster.failures["a/new"] = [Corrupt("damaged object")] * 3
    assert [one.name for one in (await back_up()).not_saved] == ["a/new"]
    for name in ("a/good", "a/bad"):
        cluster.commit(name)
    cluster.failures["a/bad"] = [Corrupt("damaged object")] * 3
    manifest = await back_up()
    assert [(one.name, one.kept_generation) for one in manifest.not_saved] == [("a/bad", 1)]
    assert "damaged object" in manifest.not_saved[0].reason
    assert (await saved(storage))["a/bad"].last.generation == 1
    await check_restores(storage, tmp_path, good, new)
    assert (await back_up()).is_complete
    assert cluster.reads == ["a/bad"]
    await check_restores(storage, tmp_path, bad)


@pytest.mark.parametrize("options", [{"is_full": True}, {"anew": frozenset({"a/bad"})}])
async def test_what_cannot_be_read_anew_stays_as_it_was(
    cluster: FakeCluster, storage: Any, back_up: Any, tmp_path: Path, options: Any
) -> None:
    bad = cluster.add("a/bad")
    await back_up()
    cluster.failures["a/bad"] = [Corrupt("damaged object")] * 3
    manifest = await back_up(**options)
    assert [one.kept_generation for one in manifest.not_saved] == [1]
    await check_restores(storage, tmp_path, bad)


async def test_a_node_that_goes_away_in_the_middle_is_no_failure(cluster: FakeCluster, back_up: Any) -> None:
    cluster.add("a/one")
    cluster.failures["a/one"] = [PeerUnavailable("gone"), PeerUnavailable("gone")]
    assert (await back_up()).is_complete


async def test_a_cluster_that_goes_away_ends_the_run(cluster: FakeCluster, storage: Any, back_up: Any) -> None:
    for number in range(30):
        cluster.add(f"a/{number}", commits=0).head = "refs/heads/main"
        cluster.commit(f"a/{number}")
        cluster.failures[f"a/{number}"] = [PeerUnavailable("gone")] * 3
    with pytest.raises(PeerUnavailable):
        await back_up()
    assert await Library(storage).names() == []


async def test_a_repository_that_is_renamed_while_its_turn_comes_is_saved(
    cluster: FakeCluster, storage: Any, back_up: Any
) -> None:
    cluster.add("a/one")
    cluster.add("a/two")

    def rename(name: str) -> None:
        if name == "a/one":
            cluster.rename("a/one", "a/other")

    cluster.on_read = rename
    assert (await back_up(at_once=1)).is_complete
    assert sorted(await saved(storage)) == ["a/other", "a/two"]


async def test_a_run_that_is_ended_leaves_the_last_backup_and_the_next_goes_on(
    cluster: FakeCluster, storage: Any, back_up: Any, tmp_path: Path
) -> None:
    repositories = [cluster.add(f"a/{number}") for number in range(6)]
    first = await back_up()
    for number in range(6):
        cluster.commit(f"a/{number}")
    runs: list[asyncio.Task[Any]] = []

    def end(name: str) -> None:
        if name == "a/4":
            runs[0].cancel()

    cluster.on_read = end
    runs.append(asyncio.create_task(back_up(at_once=1, noted_every=2)))
    with pytest.raises(asyncio.CancelledError):
        await runs[0]
    assert await Library(storage).names() == [first.id]
    assert not [file async for file in storage.list() if "unfinished" in file.name]
    cluster.on_read = lambda _: None
    first_note, second_note = sorted((tmp_path / "backups" / "progress").iterdir())
    first_note.write_bytes(first_note.read_bytes()[:-1])
    second_note.write_bytes(second_note.read_bytes().replace(b'"parts"', b'"pasts"', 1))
    await back_up()
    assert sorted(cluster.reads) == ["a/1", "a/2", "a/4", "a/5"]
    await check_restores(storage, tmp_path, *repositories)


async def test_an_answer_is_read_to_its_signature_whatever_it_begins_with(cluster: FakeCluster, back_up: Any) -> None:
    cluster.add("a/one")
    read = cluster.read

    async def forged(name: str, known: Any) -> AsyncIterator[Any]:
        first = await anext(read(name, known))
        first.position.generation += 1
        yield first
        yield type(first)()
        raise Unauthenticated("the answer is not signed")

    cluster.read = forged
    assert [one.name for one in (await back_up()).not_saved] == ["a/one"]


class FullStorage(DirectoryStorage):
    """Has no room for bundles any more."""

    async def put(self, name: str, chunks: AsyncIterator[bytes]) -> None:
        if name.endswith(".bundle"):
            raise StorageFailed("the storage failed", cause="No space left on device", advice="make room")
        await super().put(name, chunks)


async def test_a_full_storage_ends_the_run_and_harms_nothing(
    cluster: FakeCluster, storage: Any, back_up: Any, tmp_path: Path
) -> None:
    cluster.add("a/one")
    first = await back_up()
    cluster.commit("a/one")
    with pytest.raises(StorageFailed, match="No space left"):
        await back_up(storage=FullStorage(tmp_path / "backups"))
    assert await Library(storage).names() == [first.id]


async def test_a_part_that_went_is_replaced_by_a_new_beginning(
    cluster: FakeCluster, storage: Any, back_up: Any, tmp_path: Path
) -> None:
    repository = cluster.add("a/one")
    await back_up()
    await storage.delete([(await saved(storage))["a/one"].last.file])
    cluster.commit("a/one")
    await back_up()
    assert len((await saved(storage))["a/one"].parts) == 1
    await check_restores(storage, tmp_path, repository)


async def test_acts_are_stored_once_each(cluster: FakeCluster, back_up: Any) -> None:
    await back_up()
    cluster.acts.append({"sequence": 2, "method": "ClusterService/EnableNode"})
    second = await back_up()
    assert [stored.count for stored in second.audit] == [1, 1]
    assert [stored.count for stored in (await back_up(parts_max=2)).audit] == [2]


async def test_what_is_kept_of_a_renamed_repository_leaves_its_old_name_to_another(cluster, storage, back_up):
    first = cluster.add("a/one")
    await back_up()
    cluster.commit("a/one")
    cluster.rename("a/one", "a/other")
    second = cluster.add("a/one")
    cluster.failures["a/other"] = [Corrupt("damaged object")] * 3
    await back_up()
    assert {name: one.id for name, one in (await saved(storage)).items()} == {"a/other": first.id, "a/one": second.id}


async def test_a_repository_that_is_listed_and_never_found_is_kept_and_told_of(cluster, storage, back_up):
    cluster.add("a/one")
    await back_up()
    cluster.commit("a/one")
    cluster.failures["a/one"] = [RepositoryNotFound("no such repository")] * 3
    assert [(one.name, one.kept_generation) for one in (await back_up()).not_saved] == [("a/one", 1)]
    assert list(await saved(storage)) == ["a/one"]


def with_unreadable(cluster, repository, **left):
    """Have the cluster list only so much of a repository."""

    async def listing():
        return [
            RepositoryState(id=one.id, unreadable="damaged", **left) if one.id == repository.id else one
            for one in await FakeCluster.list_repositories(cluster)
        ]

    cluster.list_repositories = listing


@pytest.mark.parametrize("is_name_taken", [False, True])
async def test_a_repository_whose_record_cannot_be_read_stays_in_the_backup(cluster, storage, back_up, is_name_taken):
    lost = cluster.add("a/one")
    await back_up()
    before = (await saved(storage))["a/one"]
    name = f"unreadable/{lost.id}" if is_name_taken else "a/one"
    if is_name_taken:
        cluster.rename("a/one", "a/other")
        cluster.add("a/one")
    with_unreadable(cluster, lost)
    for _ in range(2):
        assert (await back_up()).not_saved == (NotSaved(id=lost.id, name=name, reason="damaged", kept_generation=1),)
        found = await saved(storage)
        assert (found.keys(), found[name].parts) == ({"a/one", name}, before.parts)


async def test_one_that_no_backup_has_is_told_by_its_id(cluster, storage, back_up):
    lost = cluster.add("a/one")
    with_unreadable(cluster, lost)
    assert [(one.name, one.kept_generation) for one in (await back_up()).not_saved] == [(f"unreadable/{lost.id}", 0)]
    assert not await saved(storage)


async def test_a_configuration_that_cannot_be_read_stays_as_it_was_and_commits_are_saved(cluster, storage, back_up):
    one = cluster.add("a/one")
    one.config = {"receive.denyDeletes": "true"}
    await back_up()
    cluster.commit("a/one")
    with_unreadable(cluster, one, name="a/one", generation=2, refs_digest=one.listed().refs_digest)
    for _ in range(2):
        assert [(one.name, one.kept_generation) for one in (await back_up()).not_saved] == [("a/one", 2)]
        assert (await saved(storage))["a/one"].config == {"receive.denyDeletes": "true"}


async def test_a_failure_without_words_is_a_failure(cluster, back_up):
    cluster.add("a/one")
    cluster.failures["a/one"] = [Corrupt("")] * 3
    assert [one.name for one in (await back_up()).not_saved] == ["a/one"]
