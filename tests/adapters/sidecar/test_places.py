"""Finding repositories by name, in folders and by a list."""

from __future__ import annotations

import errno

import pytest

from meshnode.base.errors import InvalidRequest
from meshnode.sidecar.foreign.places import FolderPlaces, ListedPlaces, parse_list
from tests.adapters.sidecar.foreign import fail_below


def a_repository(path):
    for folder in ("objects", "refs"):
        (path / folder).mkdir(parents=True)
    (path / "HEAD").write_text("ref: refs/heads/main\n")
    return path


def test_folders_are_names_and_a_repository_that_comes_later_is_found(tmp_path):
    places = FolderPlaces(tmp_path)
    assert places.find("team/app") is None
    a_repository(tmp_path / "team" / "app.git")
    assert places.find("team/app").path == tmp_path / "team" / "app.git"
    assert places.find("Team/App") is None, "a token for Team/* is none for team/*"
    assert places.find("team") is None


@pytest.mark.parametrize("is_listed", [False, True])
def test_a_repository_whose_disk_will_not_answer_is_told_of_and_not_called_absent(tmp_path, monkeypatch, is_listed):
    stale, _ = a_repository(tmp_path / "stale.git"), a_repository(tmp_path / "well.git")
    (tmp_path / ".ssh").mkdir()
    (tmp_path / "list").write_text("stale,stale\nwell,well\n")
    fail_below(monkeypatch, stale, errno.ESTALE)
    fail_below(monkeypatch, tmp_path / ".ssh", errno.EACCES)
    places, told = ListedPlaces(tmp_path, tmp_path / "list") if is_listed else FolderPlaces(tmp_path), {}
    assert [place.name for place in places.walk(on_unreadable=told.__setitem__)] == ["well"]
    assert [(path.stem, why.strerror) for path, why in told.items()] == [("stale", "Stale file handle")]
    with pytest.raises(OSError, match="Stale"):
        places.find("stale")
    assert places.find("a" * 255) is None


def test_a_listing_goes_on_after_any_name_in_byte_order(tmp_path):
    names = ["a-b/x", "a/b", "a/b-c", "a/c/d", "a.b/x", "single", "z/plain"]
    for name in names:
        a_repository(tmp_path / (name if name.endswith("plain") else f"{name}.git"))
    a_repository(tmp_path / ".snapshot" / "a" / "b.git")
    places = FolderPlaces(tmp_path)
    listed = [place.name for place in places.walk()]
    assert listed == sorted(names)
    for after in ["", *names, "a", "a/", "a/bb"]:
        assert [place.name for place in places.walk(after=after)] == [name for name in listed if name > after]
    for prefix in ("a", "a/", "a/b", "zz"):
        assert [place.name for place in places.walk(prefix=prefix)] == [n for n in listed if n.startswith(prefix)]


def test_a_list_names_hashed_and_numbered_folders_and_is_read_again_when_it_changes(tmp_path):
    a_repository(tmp_path / "@hashed" / "6b" / "86" / "6b86.git")
    a_repository(tmp_path / "repositories" / "17")
    file = tmp_path / "names"
    file.write_text("# GitLab\n@hashed/6b/86/6b86,group/project\nrepositories/17\tPRJ/app\ngone/1,group/gone\n")
    places = ListedPlaces(tmp_path, file)
    missing = []
    assert [place.name for place in places.walk(on_unreadable=lambda path, _: missing.append(path.name))] == [
        "PRJ/app",
        "group/project",
    ]
    assert missing == ["1"]
    assert places.find("group/project").path.name == "6b86.git"
    file.write_text("@hashed/6b/86/6b86.git,group/renamed\n")
    assert places.find("group/project") is None
    assert places.find("group/renamed") is not None


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_list_may_be_saved_as_on_windows(tmp_path, encoding):
    a_repository(tmp_path / "repositories" / "17")
    file = tmp_path / "names.csv"
    file.write_bytes("repositories/17,team/caf\u00e9\r\n".encode(encoding))
    assert ListedPlaces(tmp_path, file).find("team/caf\u00e9") is not None


@pytest.mark.parametrize("text", ["folder\n", "/etc,a/b\n", "../x,a/b\n", "x,a/b\ny,a/b\n", ",a/b\n"])
def test_a_list_that_leads_outside_or_says_a_name_twice_is_refused(text):
    with pytest.raises(InvalidRequest):
        parse_list(text)
