"""A search among the lines of packed-refs finds what a look at all of them does."""

from __future__ import annotations

from random import Random

import pytest

from meshnode.base.errors import Corrupt
from meshnode.git.replica.packed_lines import PackedLines


def name_of(chance: Random) -> bytes:
    """Of signs that sort before the slash and behind it."""
    return b"refs/" + b"/".join(chance.choices([b"a", b"a-", b"a0", b"b", "ü".encode()], k=chance.randint(1, 4)))


def lines_of(name: bytes, chance: Random) -> bytes:
    peeled = b"^%040x\n" % chance.getrandbits(160) if chance.random() < 0.4 else b""
    return b"%040x %b\n%b" % (chance.getrandbits(160), name, peeled)


def joined(records: dict[bytes, bytes]) -> bytes:
    return b"".join(records[name] for name in sorted(records))


def test_any_names_are_found_and_changed_among_any_others() -> None:
    chance = Random(1)
    for _ in range(400):
        there = [name_of(chance) for _ in range(chance.choice((0, 1, 2, 5, 200)))]
        records = {name: lines_of(name, chance) for name in there}
        names = [name_of(chance) for _ in range(chance.choice((1, 3, 40)))] + there[: chance.choice((0, 1, 200))]
        changes = {name: lines_of(name, chance) if chance.random() < 0.7 else b"" for name in names}
        packed = PackedLines(joined(records), changes)
        for name in changes:
            assert packed.value(name) == (records[name][:40] if name in records else None)
            assert packed.has(name) is (name in records)
            assert packed.has_below(name) is any(other.startswith(name + b"/") for other in records)
        assert b"".join(packed.changed(changes)) == joined(records | changes)


@pytest.mark.parametrize("data", [b"11 refs/a", b"words\n", b"^11\n", b"11 refs/a\n^22\n^33\n", b"11 refs/a\n\n"])
def test_what_is_no_reference_is_damage(data: bytes) -> None:
    with pytest.raises(Corrupt):
        PackedLines(data, [b"refs/z"])
