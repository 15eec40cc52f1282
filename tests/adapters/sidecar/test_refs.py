"""References of foreign repositories: read from files as git itself reads them."""

from __future__ import annotations

import pytest

from meshnode.base.errors import Corrupt
from meshnode.base.ids import HEAD
from meshnode.git.disk.files import read_file
from meshnode.git.process.command import GitCommands
from meshnode.sidecar.foreign.refs import read_by_git, read_files
from meshnode.sidecar.foreign.view import Views
from tests.adapters.sidecar.foreign import commit, git, make_bare


async def both_ways(repository, tmp_path):
    commands = GitCommands()
    view = await Views(tmp_path / "views", commands).open(repository)
    by_files, by_git = read_files(repository, view.object_format), await read_by_git(commands, view)
    assert by_files.refs == by_git.refs
    return by_files


async def test_loose_packed_symbolic_and_detached_references_are_those_that_git_lists(tmp_path):
    repository = make_bare(tmp_path / "a.git", commits=2)
    git("branch", "packed", cwd=repository)
    git("tag", "-a", "-m", "one", "v1", cwd=repository)
    git("pack-refs", "--all", cwd=repository)
    commit(repository, "main", "newer than its packed line")
    git("tag", "-a", "-m", "two", "v2", cwd=repository)
    git("symbolic-ref", "refs/remotes/origin/HEAD", "refs/heads/main", cwd=repository)
    git("update-ref", "refs/stash", "main", cwd=repository)
    found = await both_ways(repository, tmp_path)
    assert found.refs[HEAD] == "ref:refs/heads/main"
    assert found.peeled.keys() == {"refs/tags/v1"}
    assert "refs/tags/v2" in found.unpeeled
    (repository / "HEAD").write_text(git("rev-parse", "main", cwd=repository) + "\n")
    assert (await both_ways(repository, tmp_path)).refs[HEAD] == found.refs["refs/heads/main"]


async def test_spaces_beyond_ascii_are_part_of_a_name(tmp_path):
    repository = make_bare(tmp_path / "a.git", branch="a\u2028b\u00a0")
    assert (await both_ways(repository, tmp_path)).refs[HEAD] == "ref:refs/heads/a\u2028b\u00a0"


async def test_what_git_passes_over_is_passed_over_and_told(tmp_path):
    repository = make_bare(tmp_path / "a.git")
    (repository / "refs" / "heads" / "empty").write_text("")
    (repository / "refs" / "heads" / "main.lock").write_text("")
    (repository / "refs" / "heads" / "bad~name").write_text(git("rev-parse", "main", cwd=repository) + "\n")
    found = await both_ways(repository, tmp_path)
    assert found.refs.keys() == {HEAD, "refs/heads/main"}
    assert len(found.passed_over) == 2


def test_a_head_that_is_a_link_leads_to_its_branch(tmp_path):
    repository = make_bare(tmp_path / "a.git")
    (repository / "HEAD").unlink()
    (repository / "HEAD").symlink_to("refs/heads/main")
    assert read_files(repository, "sha1").refs[HEAD] == "ref:refs/heads/main"


def test_damaged_files_are_damage_and_not_an_empty_repository(tmp_path):
    repository = make_bare(tmp_path / "a.git")
    (repository / "packed-refs").write_text("what is this\n")
    with pytest.raises(Corrupt):
        read_files(repository, "sha1")
    (repository / "packed-refs").unlink()
    (repository / "HEAD").write_text("")
    with pytest.raises(Corrupt):
        read_files(repository, "sha1")


@pytest.mark.parametrize("meanwhile", ["pack-refs --all", "branch --move topic topic/below"])
def test_a_file_that_goes_after_it_was_listed_hides_nothing(tmp_path, monkeypatch, meanwhile):
    repository = make_bare(tmp_path / "a.git")
    git("branch", "topic", cwd=repository)

    def read_late(path):
        monkeypatch.undo()
        git(*meanwhile.split(), cwd=repository)
        return read_file(path)

    monkeypatch.setattr("meshnode.sidecar.foreign.refs.read_file", read_late)
    found = read_files(repository, "sha1")
    assert "refs/heads/main" in found.refs
    assert not found.passed_over
