"""What is taken of archives of repositories as people have them, and what is only told."""

from __future__ import annotations

import subprocess
import tarfile
from pathlib import Path

import pytest

from meshnode.base.errors import InvalidRequest, Overloaded
from meshnode.git.replica.archive import Archive, extract


def git(place: Path, *args: str) -> None:
    subprocess.run(["git", *args], cwd=place, check=True, capture_output=True)


def packed(place: Path) -> Archive:
    with tarfile.open(place.with_suffix(".tar"), "w") as tar:
        tar.add(place, arcname=place.name)
    return extract(place.with_suffix(".tar"), place.with_suffix(".out"), 1 << 20)


@pytest.fixture
def bare(tmp_path: Path) -> Path:
    git(tmp_path, "init", "--quiet", "--bare", "--initial-branch=trunk", "project.git")
    return tmp_path / "project.git"


def test_a_repository_without_commits_is_one(bare: Path) -> None:
    assert packed(bare) == Archive(object_format="sha1", left_out=(), gap="")
    assert (bare.with_suffix(".out") / "HEAD").read_text() == "ref: refs/heads/trunk\n"


def test_hooks_and_settings_are_named_and_their_values_are_not(bare: Path) -> None:
    (bare / "hooks").mkdir(exist_ok=True)
    (bare / "hooks" / "pre-receive").write_text("#!/bin/sh\n")
    git(bare, "config", "receive.denyNonFastForwards", "true")
    git(bare, "config", "remote.up stream.url", "https://user:secret@example.org/")
    with (bare / "config").open("a") as config:
        config.write("[include] path = elsewhere\n")
    assert packed(bare).left_out == (
        "hook pre-receive",
        "setting receive.denyNonFastForwards",
        "setting remote.up stream.url",
        "setting include.path",
    )


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_settings_of_other_systems_are_read(bare: Path, encoding: str, end: str) -> None:
    text = f"[core]{end}\trepositoryformatversion = 1{end}[extensions]{end}\tobjectFormat = SHA256{end}"
    (bare / "config").write_text(text, encoding=encoding, newline="")
    assert packed(bare).object_format == "sha256"


@pytest.mark.parametrize(
    ("name", "advice"),
    [
        ("shallow", "--unshallow"),
        ("objects/info/alternates", "git repack -a -d"),
        (f"objects/pack/pack-{'a' * 40}.promisor", "git clone --mirror"),
    ],
)
def test_why_objects_may_be_missing_is_told_with_what_to_do(bare: Path, name: str, advice: str) -> None:
    (bare / name).parent.mkdir(parents=True, exist_ok=True)
    (bare / name).write_text("x\n")
    assert advice in packed(bare).gap


def test_references_in_a_table_are_refused_with_what_to_do(bare: Path) -> None:
    with (bare / "config").open("a") as config:
        config.write("[extensions]\n\trefStorage = reftable\n")
    with pytest.raises(InvalidRequest, match="git refs migrate"):
        packed(bare)


def test_an_archive_that_unpacks_to_too_much_is_refused_before_anything_is_written(bare: Path) -> None:
    (bare / "objects" / "pack" / f"pack-{'a' * 40}.pack").write_bytes(bytes(1 << 20))
    with pytest.raises(Overloaded, match="unpacks to too much"):
        packed(bare)
    assert not bare.with_suffix(".out").exists()
