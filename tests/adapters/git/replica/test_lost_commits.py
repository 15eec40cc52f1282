"""What went without leaving a file behind is found by the commits that references lead to."""

from __future__ import annotations

import shutil
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from meshnode.base.errors import DeadlineExceeded, Hindered, Overloaded
from meshnode.base.ids import HEAD, RefName, symbolic
from meshnode.git.process.queries import Queries
from meshnode.git.replica.lost_commits import TIPS_MAX, has_lost_commits
from tests.adapters.git.replica.test_absent import filled, lose_both
from tests.adapters.git.replica.test_shared_objects import delete, forked, with_a_commit
from tests.contract.replica_fixtures import FORK, KEY, MAIN, GitTestDisk, created, git, git_disk, source, write

__all__ = ["git_disk", "source"]


def lose_what_a_graph_knows(repository: Path) -> None:
    git("commit-graph", "write", "--reachable", git_dir=repository)
    lose_both(repository)


@pytest.mark.parametrize("harm", [lose_both, lose_what_a_graph_knows, shutil.rmtree])
async def test_a_loss_is_found_while_references_are_in_memory(git_disk: GitTestDisk, harm) -> None:
    await filled(git_disk)
    reader = git_disk.open().reader
    assert not await reader.has_lost_commits(KEY)
    harm(git_disk.repository(KEY))
    assert await reader.absent_files(KEY) == ()
    assert await reader.has_lost_commits(KEY)


async def test_nothing_is_lost_of_no_replica_an_empty_one_or_one_whose_tags_name_no_commits(
    git_disk: GitTestDisk,
) -> None:
    stores, objects = git_disk.open(), git_disk.objects
    assert not await stores.reader.has_lost_commits(KEY)
    writes = await created(stores)
    assert not await stores.reader.has_lost_commits(KEY)
    tags = {RefName("refs/tags/file"): objects.blob, RefName("refs/tags/v1"): objects.tag}
    await write(stores, writes, writes.update(tags), git_disk.pack([objects.tag]))
    assert not await stores.reader.has_lost_commits(KEY)


async def test_of_a_deleted_parent_only_what_its_fork_needs_counts(git_disk: GitTestDisk) -> None:
    stores = git_disk.open()
    parent = await with_a_commit(git_disk, stores)
    await forked(stores, parent)
    await delete(stores, parent)
    (git_disk.repository(KEY) / "packed-refs").write_text("nobody mends this\n")
    reader = git_disk.open().reader
    assert not await reader.has_lost_commits(KEY)
    assert not await reader.has_lost_commits(FORK)
    lose_both(git_disk.repository(KEY))
    assert await reader.has_lost_commits(FORK)


async def test_the_default_branch_is_among_the_few_of_very_many_references(git_disk: GitTestDisk) -> None:
    await filled(git_disk)
    queries = Queries(git_disk.commands, git_disk)
    many = {f"refs/tags/{number}": git_disk.objects.first for number in range(5 * TIPS_MAX)}
    assert not await has_lost_commits(queries, KEY, many)
    assert await has_lost_commits(queries, KEY, {HEAD: symbolic(MAIN), MAIN: "1" * 40, **many})


@pytest.mark.parametrize("error", [DeadlineExceeded, Hindered, Overloaded])
async def test_a_git_that_cannot_answer_is_no_loss(error) -> None:
    with pytest.raises(error):
        await has_lost_commits(AsyncMock(**{"run.side_effect": error("not now")}), KEY, {MAIN: "1" * 40})
