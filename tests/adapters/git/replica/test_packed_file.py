"""A look at a few blocks of packed-refs finds what a look at all of it does."""

from __future__ import annotations

from random import Random

import pytest

from meshnode.base.errors import Corrupt
from meshnode.git.disk.file_bytes import BLOCK_BYTES
from meshnode.git.replica import packed_file
from meshnode.git.replica.packed_file import HEADER, PackedFile
from tests.adapters.git.replica.test_packed_lines import joined, lines_of, name_of

MANY = HEADER + b"".join(b"%040x refs/heads/%07d\n" % (number, number) for number in range(100_000))


class Counted(bytes):
    taken = 0

    def __getitem__(self, place):
        piece = super().__getitem__(place)
        self.taken += len(piece)
        return piece


def test_any_name_is_found_among_any_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(packed_file, "BLOCK_BYTES", 200)
    monkeypatch.setattr(packed_file, "_NEAR_BYTES", 402)
    chance = Random(1)
    for _ in range(100):
        there = [name_of(chance) for _ in range(chance.choice((0, 1, 5, 40, 300)))]
        records = {name: lines_of(name, chance) for name in there}
        packed = PackedFile(HEADER + joined(records))
        for name in [name_of(chance) for _ in range(40)] + there[:40]:
            assert packed.value(name) == (records[name][:40] if name in records else None)
            above = any(name.startswith(other + b"/") for other in records if other.count(b"/") > 1)
            assert packed.is_in_the_way(name) is (above or any(other.startswith(name + b"/") for other in records))


@pytest.mark.parametrize("number", [0, 49_999, 99_999])
def test_little_of_a_long_file_is_read(number: int) -> None:
    data = Counted(MANY)
    assert PackedFile(data).value(b"refs/heads/%07d" % number) == b"%040x" % number
    assert data.taken < 12 * BLOCK_BYTES < len(data) // 30


def test_an_empty_file_has_nothing() -> None:
    assert PackedFile(b"").value(b"refs/heads/a") is None


@pytest.mark.parametrize(
    "data",
    [MANY[len(HEADER) :], b"# pack-refs with: peeled \n", HEADER + bytes(len(MANY)), MANY[:-3]],
    ids=["no header", "not sorted", "zeros", "cut short"],
)
def test_what_git_would_not_write_today_is_not_searched(data: bytes) -> None:
    with pytest.raises(Corrupt):
        PackedFile(data).value(b"refs/heads/z")
