"""Repositories as they really are: what a plan says of each."""

from __future__ import annotations

import errno
import json
import os

import pytest
from click.testing import CliRunner

from meshnode.cli.root import cli
from meshnode.git.process.command import GitCommands
from meshnode.sidecar.foreign.places import FolderPlaces
from meshnode.sidecar.migration.plan import make_plan
from meshnode.sidecar.migration.survey import Surveyor
from tests.adapters.sidecar.foreign import commit, git, make_bare


async def survey_of(root):
    plan = await make_plan(FolderPlaces(root), GitCommands(), lambda _done, _all: None)
    return plan, {survey.place.name: survey for survey in plan.surveys}


def said(survey) -> str:
    return "; ".join(("OBSTACLE " if note.is_obstacle else "") + note.text for note in survey.notes)


def unborn(path):
    make_bare(path)
    git("symbolic-ref", "HEAD", "refs/heads/gone", cwd=path)


def detached(path):
    make_bare(path, branch="develop")
    (path / "HEAD").write_text(git("rev-parse", "develop", cwd=path) + "\n")


def branch_called_head(path):
    make_bare(path)
    git("update-ref", "refs/heads/HEAD", "main", cwd=path)


def shallow(path):
    source = make_bare(path.with_suffix(".src"), commits=3)
    git("clone", "--quiet", "--bare", "--depth=1", f"file://{source}", str(path), cwd=path.parent)


def partial(path):
    source = make_bare(path.with_suffix(".src"), commits=3)
    git("config", "uploadpack.allowFilter", "true", cwd=source)
    git("clone", "--quiet", "--bare", "--filter=blob:none", f"file://{source}", str(path), cwd=path.parent)


def hooked(path):
    make_bare(path)
    (path / "hooks" / "post-receive").write_text("#!/bin/sh\n")
    git("config", "core.hooksPath", "/somewhere", cwd=path)
    git("config", "include.path", "/nowhere", cwd=path)


def locked(path):
    make_bare(path)
    (path / "packed-refs.lock").write_text("")


def damaged(path):
    made = make_bare(path)
    oid = git("rev-parse", "main", cwd=made)
    (made / "objects" / oid[:2] / oid[2:]).unlink()


def old_names(path):
    make_bare(path)
    (path / "refs" / "heads" / "old~name").write_text(git("rev-parse", "main", cwd=path) + "\n")
    git("update-ref", "refs/stash", "main", cwd=path)
    git("symbolic-ref", "refs/remotes/origin/HEAD", "refs/heads/main", cwd=path)


def latin_name(path):
    make_bare(path)
    git("branch", os.fsdecode(b"caf\xe9"), cwd=path)


def latin_head(path):
    make_bare(path)
    (path / "HEAD").write_bytes(b"ref: refs/heads/caf\xe9\n")


def long_packed_name(path):
    make_bare(path)
    git("tag", "/".join(["x" * 200] * 6), cwd=path)
    git("pack-refs", "--all", cwd=path)


def with_lfs(path):
    make_bare(path)
    blob = git("hash-object", "-w", "--stdin", cwd=path, stdin="*.psd filter=lfs diff=lfs merge=lfs -text\r\n")
    tree = git("mktree", cwd=path, stdin=f"100644 blob {blob}\t.gitattributes\n")
    git("update-ref", "refs/heads/main", git("commit-tree", "-m", "lfs", tree, cwd=path), cwd=path)


def grafted(path):
    make_bare(path, commits=2)
    (path / "info").mkdir(exist_ok=True)
    (path / "info" / "grafts").write_text(git("rev-parse", "main", cwd=path) + "\n")


def from_the_future(path):
    make_bare(path)
    git("config", "core.repositoryformatversion", "1", cwd=path)
    git("config", "extensions.refstorage", "future", cwd=path)


def without_settings(path):
    make_bare(path)
    (path / "config").unlink()


@pytest.mark.parametrize(
    ("make", "moves", "words"),
    [
        (make_bare, True, ""),
        (lambda path: make_bare(path, commits=0), True, "empty"),
        (lambda path: make_bare(path, args=("--object-format=sha256",)), True, ""),
        (unborn, True, "refs/heads/gone, which does not exist"),
        (detached, True, "default branch will be refs/heads/develop"),
        (branch_called_head, True, ""),
        (shallow, False, "OBSTACLE its history is cut off (shallow); complete it with `git fetch --unshallow`"),
        (partial, False, "OBSTACLE it is a partial clone"),
        (hooked, True, "hooks stay behind and do not run: post-receive; settings stay behind: core.hookspath"),
        (locked, True, "packed-refs.lock: git is at work, or was killed"),
        (damaged, False, "OBSTACLE objects are missing of refs/heads/main"),
        (old_names, True, "refs/heads/old~name"),
        (latin_name, False, r"not UTF-8, or above 1024 bytes; rename refs/heads/caf\udce9"),
        (latin_head, False, "rename what HEAD leads to"),
        (long_packed_name, False, "rename refs/tags/xxx"),
        (with_lfs, True, "Git LFS"),
        (grafted, True, "info/grafts stays behind"),
        (from_the_future, False, "a newer one may"),
        (without_settings, True, ""),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
async def test_each_kind_of_repository_moves_whole_or_says_what_to_do(tmp_path, make, moves, words):
    (tmp_path / "repos" / "team").mkdir(parents=True)
    make(tmp_path / "repos" / "team" / "app.git")
    _, found = await survey_of(tmp_path / "repos")
    survey = found["team/app"]
    assert survey.is_movable is moves, said(survey)
    assert words in said(survey)
    assert bool(words) == bool(survey.notes)


async def test_forks_stay_with_who_lends_them_objects_and_names_that_do_not_fit_are_told(tmp_path):
    root = tmp_path / "repos"
    lender = make_bare(root / "z" / "lender.git", commits=2)
    for name in ("a/fork", "b/fork"):
        (root / name).parent.mkdir(exist_ok=True)
        git("clone", "--quiet", "--bare", "--shared", str(lender), str(root / f"{name}.git"), cwd=tmp_path)
    make_bare(root / "alone" / "x.git")
    make_bare(root / "bad:name" / "x.git")
    plan, found = await survey_of(root)
    assert [[survey.place.name for survey in family] for family in plan.families] == [
        ["alone/x"],
        ["bad:name/x"],
        ["z/lender", "a/fork", "b/fork"],
    ]
    assert not found["bad:name/x"].is_movable
    assert len(plan.movable) == 4
    assert plan.time_ms(1_000_000) > 4 * 150


def test_the_plan_is_a_table_or_json_and_changes_nothing(tmp_path):
    root = tmp_path / "repos"
    made = make_bare(root / "team" / "app.git")
    commit(made, "main", "two")
    before = sorted((path, path.lstat().st_mtime_ns) for path in root.rglob("*"))
    table = CliRunner().invoke(cli, ["migrate", "plan", "--repositories", str(root)])
    assert table.exit_code == 0, table.output
    assert "1 of 1 repositories can move" in table.output
    answer = json.loads(CliRunner().invoke(cli, ["migrate", "plan", "--repositories", str(root), "--json"]).stdout)
    assert (answer["moves"], answer["stays"]) == (1, 0)
    assert answer["repositories"][0]["name"] == "team/app"
    assert sorted((path, path.lstat().st_mtime_ns) for path in root.rglob("*")) == before


@pytest.mark.parametrize("function", ["lstat", "scandir"])
@pytest.mark.parametrize(("number", "moves"), [(errno.ENOENT, True), (errno.EACCES, False)])
async def test_what_a_push_removes_during_the_look_keeps_no_repository(tmp_path, monkeypatch, function, number, moves):
    make_bare(tmp_path / "team" / "app.git")
    incoming = tmp_path / "team" / "app.git" / "objects" / "tmp_objdir-incoming-x"
    incoming.mkdir()
    (incoming / "tmp_pack").touch()
    real = getattr(os, function)

    def failing(path, **options):
        if "incoming" in str(path):
            raise OSError(number, os.strerror(number))
        return real(path, **options)

    monkeypatch.setattr(os, function, failing)
    _, surveys = await survey_of(tmp_path)
    assert surveys["team/app"].is_movable == moves
    assert ("cannot be read by this user" in said(surveys["team/app"])) != moves


def test_a_disk_without_room_to_look_in_is_told_as_that(tmp_path, monkeypatch) -> None:
    async def look(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    make_bare(tmp_path / "team" / "app.git")
    monkeypatch.setattr(Surveyor, "look", look)
    done = CliRunner().invoke(cli, ["migrate", "plan", "--repositories", str(tmp_path)])
    assert done.exit_code == 7
    assert "No space left on device" in done.stderr


def test_a_folder_whose_name_is_no_utf8_is_told_among_the_others(tmp_path) -> None:
    make_bare(tmp_path / "team" / "app.git")
    make_bare(tmp_path / os.fsdecode(b"caf\xe9") / "app.git")
    for options in ([], ["--json"]):
        done = CliRunner().invoke(cli, ["migrate", "plan", "--repositories", str(tmp_path), *options])
        assert done.exit_code == 0, done.stderr
    first, second = json.loads(done.stdout)["repositories"]
    assert (os.fsencode(first["name"]), first["moves"], second["moves"]) == (b"caf\xe9/app", False, True)
