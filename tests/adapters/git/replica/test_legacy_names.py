"""References that the first release has named in its locale's encoding are found again."""

from __future__ import annotations

import locale
import os
from pathlib import Path

import pytest

from meshnode.base.errors import Corrupt
from meshnode.base.ids import PartitionId, RepositoryId
from meshnode.core.round import ReplicaKey
from meshnode.git.disk.layout import Layout
from meshnode.git.replica.legacy_names import name_meant, rename_to_utf8
from meshnode.git.replica.refs import read_refs
from meshnode.git.replica.removal import tidy_after_crash
from tests.adapters.git.sample import git


def make(path: Path, names: list[bytes]) -> Path:
    path.mkdir(parents=True, exist_ok=True)
    git("init", "--quiet", "--bare", path=path)
    for number, name in enumerate(names):
        file = path / os.fsdecode(name)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"{number:040x}\n")
    return path


@pytest.mark.parametrize(("encoding", "word"), [("ISO-8859-1", "größe"), ("EUC-JP", "日本"), ("KOI8-R", "ветка")])
def test_each_keeps_its_value(encoding: str, word: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    old = [f"refs/heads/{word}", f"refs/tags/{word}/a/{word}", f"refs/{word}/b", "refs/heads/main"]
    right = [f"refs/tags/{word}/by-git"]
    layout, key = Layout(tmp_path), ReplicaKey(PartitionId(1), RepositoryId("0" * 32))
    git_dir = make(layout.repository(key), [name.encode(encoding) for name in old] + [name.encode() for name in right])
    (git_dir / "refs/tags" / os.fsdecode(f"left-{word}".encode(encoding))).mkdir()
    with pytest.raises(Corrupt):
        read_refs(git_dir, "sha1")
    monkeypatch.setattr(locale, "getencoding", lambda: encoding)
    unrenamed = read_refs(git_dir, "sha1", spell=name_meant).refs
    for _ in range(2):
        tidy_after_crash(layout, key)
        refs = read_refs(git_dir, "sha1").refs
        assert refs == unrenamed
        assert [int(refs.pop(name), 16) for name in old + right] == [0, 1, 2, 3, 4]
        assert list(refs) == ["HEAD"]


@pytest.mark.parametrize(
    ("encoding", "names"),
    [
        ("UTF-8", [b"refs/heads/\xf6"]),
        ("EUC-JP", [b"refs/heads/\xf6"]),
        ("NONE-SUCH", [b"refs/heads/\xf6"]),
        ("ISO-8859-1", [b"refs/heads/\xf6", b"refs/heads/\xc3\xb6"]),
    ],
)
def test_what_cannot_be_told_stays_damage(
    encoding: str, names: list[bytes], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(locale, "getencoding", lambda: encoding)
    rename_to_utf8(make(tmp_path, names))
    assert [int((tmp_path / os.fsdecode(name)).read_text(), 16) for name in names] == list(range(len(names)))
