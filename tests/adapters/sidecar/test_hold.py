"""The moment in which nobody may write: git's locks in the old place, and pushes that wait."""

from __future__ import annotations

import asyncio
import errno
import os
from pathlib import Path
from unittest.mock import patch

import pytest

from meshnode.base.errors import Overloaded
from meshnode.base.ids import HEAD
from meshnode.sidecar.foreign.hold import (
    find_late,
    folder_modes,
    give_back,
    is_held,
    is_on_this_machine,
    take_hold,
    write_held,
)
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
