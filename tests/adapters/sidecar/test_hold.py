"""The moment in which nobody may write: git's locks in the old place, and pushes that wait."""

from __future__ import annotations

import asyncio
import errno
import os
from pathlib import Path
from unittest.mock import patch

import pygit2
import pytest

from meshnode.base.errors import Overloaded
from meshnode.base.ids import HEAD
from meshnode.sidecar.foreign.hold import (
    OTHERS_MAX,
    find_late,
    folder_modes,
    give_back,
    is_held,
    is_on_this_machine,
    take_hold,
    write_held,
)
from meshnode.sidecar.foreign.locks import Locks
from meshnode.sidecar.foreign.refs import read_files
from meshnode.sidecar.migration.gate import WriteGate
from tests.adapters.sidecar.foreign import commit, git, make_bare


def test_git_changes_nothing_that_is_held_and_everything_afterwards(tmp_path):
    bare = make_bare(tmp_path / "a.git", commits=2)
    git("branch", "packed/deep", cwd=bare)
    git("pack-refs", "--all", cwd=bare)
    git("branch", "loose", cwd=bare)
    before, modes = read_files(bare, "sha1").refs, folder_modes(bare)
    take_hold(bare, "sha1")
    take_hold(bare, "sha1")  # again, as after an interruption
    assert is_held(bare)
    for args in (
        ("update-ref", "refs/heads/main", "main~1"),
        ("update-ref", "-d", "refs/heads/packed/deep"),
        ("branch", "-D", "loose"),
        ("symbolic-ref", "HEAD", "refs/heads/loose"),
        ("pack-refs", "--all"),
    ):
        assert "nable to" in git(*args, cwd=bare, check=False), args
    assert read_files(bare, "sha1").refs == before
    assert find_late(bare) == []
    give_back(bare, modes)
    give_back(bare, modes)
    assert not is_held(bare)
    assert folder_modes(bare) == {**modes, "refs/heads/packed": modes["refs/heads"]}
    git("branch", "-D", "packed/deep", cwd=bare)
    commit(bare, "main", "goes on")


def with_pull_requests(path, count):
    """All but the last are packed, as a branch is, and git has removed their folders."""
    bare = make_bare(path, commits=2)
    tip = git("rev-parse", "main", cwd=bare)
    names = ["refs/heads/packed/deep", *(f"refs/pull/{number}/head" for number in range(1, count))]
    (bare / "packed-refs").write_text("".join(f"{tip} {name}\n" for name in sorted(names)))
    git("update-ref", "refs/pull/last/head", tip, cwd=bare)
    return bare


def as_if_root_wrote(bare):
    for folder in folder_modes(bare):
        (bare / folder).chmod(0o755)


def test_very_many_pull_requests_are_held_without_a_lock_or_a_folder_each(tmp_path):
    bare = with_pull_requests(tmp_path / "a.git", OTHERS_MAX + 1)
    before, modes = set(bare.rglob("refs/**/*")), folder_modes(bare)
    take_hold(bare, "sha1")
    added = set(bare.rglob("refs/**/*")) - before
    assert {str(path.relative_to(bare / "refs")) for path in added} == {
        *("heads/main.lock", "heads/packed", "heads/packed/deep.lock", "pull/last/head.lock")
    }
    assert len({path.lstat().st_ino for path in added if path.is_symlink()}) == 1
    assert not any(mode & 0o222 for mode in folder_modes(bare).values())
    assert find_late(bare) == []
    as_if_root_wrote(bare)
    git("update-ref", "refs/pull/7/head", "main~1", cwd=bare)
    assert find_late(bare) == ["refs/pull/7/head"]
    give_back(bare, modes)
    assert not list(bare.rglob("*.lock"))


def test_where_folders_are_another_owners_each_of_very_many_has_its_lock(tmp_path):
    bare = with_pull_requests(tmp_path / "a.git", OTHERS_MAX + 1)
    with patch.object(Path, "chmod", side_effect=PermissionError):
        take_hold(bare, "sha1")
    assert "nable to" in git("update-ref", "refs/pull/7/head", "main~1", cwd=bare, check=False)


@pytest.mark.parametrize("name", ["refs/heads/packed/deep", "refs/pull/1/head", "refs/pull/last/head"])
def test_git_and_libgit2_list_all_that_is_held_and_cannot_move_it(tmp_path, name):
    bare = with_pull_requests(tmp_path / "a.git", 3)
    listed, (tip, parent) = git("show-ref", cwd=bare), git("rev-parse", "main", "main~1", cwd=bare).split()
    take_hold(bare, "sha1")
    as_if_root_wrote(bare)
    assert "nable to" in git("update-ref", name, parent, cwd=bare, check=False)
    opened = pygit2.Repository(bare)
    with pytest.raises(OSError, match="lock"):
        opened.references.create(name, parent, force=True)
    assert git("rev-parse", name, cwd=bare) == str(opened.references[name].target) == tip
    assert git("show-ref", cwd=bare) == listed
    assert sorted(opened.references) == listed.split()[1::2]
    assert git("fsck", "--no-dangling", cwd=bare) == ""


def test_a_file_system_without_hard_links_has_a_link_for_each_lock(tmp_path):
    bare = with_pull_requests(tmp_path / "a.git", 3)
    with patch("os.link", side_effect=OSError(errno.EPERM, "none here")):
        take_hold(bare, "sha1")
    assert len(list(bare.rglob("refs/**/*.lock"))) == 5


def test_a_reference_that_is_made_while_the_others_are_locked_is_held_too(tmp_path):
    bare, take = make_bare(tmp_path / "a.git"), Locks.take

    def behind_git(locks, name):
        if name == "refs/heads/main":
            git("update-ref", "refs/tags/new", "main", cwd=bare)
        take(locks, name)

    with patch.object(Locks, "take", behind_git):
        take_hold(bare, "sha1")
    assert (bare / "refs/tags/new.lock").is_symlink()


def test_locks_in_a_folder_that_is_a_link_are_given_back(tmp_path):
    bare = make_bare(tmp_path / "a.git")
    (bare / "refs/heads").rename(tmp_path / "heads")
    (bare / "refs/heads").symlink_to(tmp_path / "heads")
    modes = folder_modes(bare)
    take_hold(bare, "sha1")
    give_back(bare, modes)
    commit(bare, "main", "goes on")


def test_a_packed_reference_too_long_for_a_lock_keeps_no_other_from_being_held(tmp_path):
    bare = make_bare(tmp_path / "a.git")
    (bare / "packed-refs").write_text(f"{git('rev-parse', 'main', cwd=bare)} refs/tags/{'x' * 253}\n")
    take_hold(bare, "sha1")
    assert (bare / "refs/heads/main.lock").is_symlink()


def test_a_lock_of_another_program_is_respected_and_nothing_stays_held(tmp_path):
    bare = make_bare(tmp_path / "a.git")
    (bare / "refs" / "heads" / "main.lock").write_text("")
    with pytest.raises(Overloaded, match="left by a crash"):
        take_hold(bare, "sha1", wait_s=0)
    assert not is_held(bare)
    assert (bare / "refs" / "heads" / "main.lock").exists()
    assert not (bare / "HEAD.lock").exists()


def test_references_of_a_held_repository_are_written_by_who_holds_it(tmp_path):
    bare = make_bare(tmp_path / "a.git", commits=2)
    git("branch", "gone", cwd=bare)
    git("symbolic-ref", "refs/remotes/origin/HEAD", "refs/heads/main", cwd=bare)
    modes = folder_modes(bare)
    take_hold(bare, "sha1")
    old = git("rev-parse", "main~1", cwd=bare)
    found = dict(read_files(bare, "sha1").refs)
    wanted = {name: value for name, value in found.items() if name != "refs/heads/gone"}
    wanted |= {"refs/heads/main": old, "refs/heads/new": old, HEAD: "ref:refs/heads/new"}
    write_held(bare, wanted, {"refs/heads/main", "refs/heads/gone", "refs/heads/new", HEAD})
    give_back(bare, modes)
    assert read_files(bare, "sha1").refs == wanted
    assert git("fsck", "--no-dangling", cwd=bare) == ""


def test_only_file_systems_of_one_machine_may_lose_locks_that_seem_left(tmp_path):
    assert is_on_this_machine(tmp_path)
    assert not is_on_this_machine(Path("/proc"))


async def test_pushes_wait_for_a_switch_and_a_switch_for_pushes():
    gate = WriteGate(wait_ms=60_000)
    order = []

    async def push(name):
        async with gate.writing("team/app"):
            order.append(name)

    async with gate.writing("team/app"):
        with pytest.raises(Overloaded, match="a push is under way"):
            async with gate.held("team/app", wait_ms=1):
                pass
        async with gate.held("team/other", wait_ms=1):
            pass
    async with gate.held("team/app", wait_ms=60_000):
        waiting = asyncio.create_task(push("waited"))
        await asyncio.sleep(0)
        order.append("switched")
    await waiting
    assert order == ["switched", "waited"]
    assert not gate._doors


async def test_a_push_is_refused_as_not_written_where_a_switch_takes_too_long():
    gate = WriteGate(wait_ms=1)
    async with gate.held("team/app", wait_ms=1):
        with pytest.raises(Overloaded, match="push again") as refused:
            async with gate.writing("team/app"):
                pass
        assert refused.value.nothing_written


def test_a_lock_that_cannot_be_read_is_not_left_behind_in_silence(tmp_path):
    bare = make_bare(tmp_path / "a.git")
    take_hold(bare, "sha1")
    with patch("os.readlink", side_effect=OSError(errno.ESTALE, "stale")), pytest.raises(OSError, match="stale"):
        give_back(bare, {})
    assert is_held(bare)
    give_back(bare, {})
    assert not list(bare.rglob("*.lock"))


def test_a_group_that_shares_a_repository_may_do_afterwards_what_it_could_before(tmp_path):
    bare = make_bare(tmp_path / "a.git", args=("--shared=0660",))
    git("branch", "packed/very/deep", cwd=bare)
    git("pack-refs", "--all", cwd=bare)
    refs, modes = read_files(bare, "sha1").refs, folder_modes(bare)
    before = os.umask(0o077)
    try:
        take_hold(bare, "sha1")
        write_held(bare, refs, {HEAD})
        give_back(bare, modes)
    finally:
        os.umask(before)
    assert folder_modes(bare) == dict.fromkeys([*modes, "refs/heads/packed", "refs/heads/packed/very"], 0o2770)
    assert {(bare / name).stat().st_mode & 0o777 for name in ("packed-refs", HEAD)} == {0o660}
