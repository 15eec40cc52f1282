"""A copy of several packs is what git would index the same way; what is odd is left to git."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from meshnode.git.replica import copied_packs
from meshnode.git.replica.copied_packs import copy_packs
from tests.contract.replica_fixtures import git


class Packs:
    """A repository of loose objects, packs of some of them, and a place for their copy."""

    def __init__(self, top: Path, object_format: str = "sha1") -> None:
        self.object_format = object_format
        self.repository, self.directory, self.place = top / "r.git", top / "packs", top / "place"
        self.names: list[str] = []
        self.directory.mkdir()
        self.place.mkdir()
        git("init", "--quiet", "--bare", f"--object-format={object_format}", git_dir=self.repository)

    def add(self, texts: list[bytes], *options: str) -> None:
        ids = b"".join(git("hash-object", "-w", "--stdin", git_dir=self.repository, stdin=text) for text in texts)
        said = git("pack-objects", "-q", *options, str(self.directory / "pack"), git_dir=self.repository, stdin=ids)
        self.names.append(f"pack-{said.decode().strip()}")

    def copy(self) -> str:
        return copy_packs(self.directory, self.names, self.place, self.object_format, lambda: False)


def test_a_long_copy_is_handed_to_the_disk_while_it_is_written(tmp_path: Path, monkeypatch) -> None:
    packs, sizes = Packs(tmp_path), []
    packs.add([Random(0).randbytes(3_500_000)])
    monkeypatch.setattr("meshnode.git.disk.pacing.FREE_BYTES", 0)
    monkeypatch.setattr("meshnode.git.disk.pacing.hand_over", lambda path, *_: sizes.append(path.stat().st_size))
    assert packs.copy()
    assert sizes == [1 << 20, 2 << 20, 3 << 20]


def versions(seed: int) -> list[bytes]:
    return [Random(seed).randbytes(2_000) + bytes(number) for number in range(3)]


@pytest.mark.parametrize("object_format", ["sha1", "sha256"])
def test_whole_objects_and_both_kinds_of_deltas_are_found_in_their_new_places(
    tmp_path: Path, object_format: str
) -> None:
    packs = Packs(tmp_path, object_format)
    packs.add([Random(0).randbytes(2_500_000), b""])
    packs.add(versions(1), "--delta-base-offset")
    packs.add([])
    packs.add(versions(2))
    made = packs.place / packs.copy()

    git("index-pack", "--strict", "-o", str(tmp_path / "by-git.idx"), f"{made}.pack", git_dir=packs.repository)
    assert made.with_suffix(".idx").read_bytes() == (tmp_path / "by-git.idx").read_bytes()
    told = git("verify-pack", "--stat-only", f"{made}.idx", git_dir=packs.repository)
    assert b"non delta: 4 objects" in told
    assert sorted(file.name for file in packs.place.iterdir()) == [f"{made.name}.idx", f"{made.name}.pack"]


def test_packs_with_an_object_in_common_are_left_to_git(tmp_path: Path) -> None:
    packs = Packs(tmp_path)
    packs.add([b"one", b"both"])
    packs.add([b"both", b"two"])
    assert packs.copy() == ""


@pytest.mark.parametrize("suffix", [".pack", ".idx"])
def test_no_damage_gets_a_new_checksum(tmp_path: Path, suffix: str) -> None:
    packs = Packs(tmp_path)
    packs.add([b"one"])
    packs.add([b"two", b"three"])
    path = packs.directory / f"{packs.names[1]}{suffix}"
    sound = path.read_bytes()
    path.chmod(0o644)
    flipped = [sound[:at] + bytes([sound[at] ^ 1]) + sound[at + 1 :] for at in range(0, len(sound), 3)]
    for damaged in [*flipped, b"", sound[:10], sound[:-1], sound + b"\0"]:
        path.write_bytes(damaged)
        (packs.place / "copy").unlink(missing_ok=True)
        assert packs.copy() == ""


def test_a_pack_with_the_index_of_another_is_left_to_git(tmp_path: Path) -> None:
    packs = Packs(tmp_path)
    packs.add([b"one"])
    packs.add([b"two"])
    (packs.directory / f"{packs.names.pop()}.idx").replace(packs.directory / f"{packs.names[0]}.idx")
    assert packs.copy() == ""


def test_an_entry_beyond_the_limit_is_left_to_git(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    packs = Packs(tmp_path)
    packs.add([Random(0).randbytes(1_000), b"behind it"])
    monkeypatch.setattr(copied_packs, "BYTES_MAX", 1_000)
    assert packs.copy() == ""
