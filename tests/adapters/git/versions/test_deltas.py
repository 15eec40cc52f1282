"""A delta makes its target, is as short as the edits were, and is given up on where it would be long."""

from __future__ import annotations

import tracemalloc
from random import Random

import pytest

from meshnode.git.replica.pack_deltas import apply_delta
from meshnode.git.versions.deltas import PART_MAX, make_delta

TEXT = Random(1).randbytes(200_000)


def checked(base: bytes, target: bytes) -> bytes | None:
    delta = make_delta(base, target)
    if delta is not None:
        assert apply_delta(base, delta, bytes_max=len(target)) == target
        assert len(delta) <= len(target) // PART_MAX
    return delta


@pytest.mark.parametrize(
    ("target", "bytes_max"),
    [
        (TEXT, 20),
        (b"first" + TEXT, 30),
        (TEXT + b"last", 30),
        (TEXT[50_000:], 30),
        (TEXT[:0x10000], 10),
        (TEXT[0x10000:0x30000], 15),
        (TEXT[:70_000] + b"x" + TEXT[70_001:], 35),
        (TEXT[:999] + bytes(5_000) + TEXT[999:], 5_100),
        (TEXT[100_000:] + TEXT[:100_000], 40),
    ],
    ids=["same", "before", "behind", "cut", "one full copy", "zeros in offsets", "a byte", "inserted", "moved"],
)
def test_a_delta_is_as_long_as_the_edit(target: bytes, bytes_max: int) -> None:
    delta = checked(TEXT, target)
    assert delta is not None
    assert len(delta) <= bytes_max


@pytest.mark.parametrize("base", [b"", TEXT[:10], Random(2).randbytes(200_000)], ids=["empty", "short", "other"])
def test_what_has_little_in_common_gets_none(base: bytes) -> None:
    assert make_delta(base, TEXT) is None


def test_very_many_differences_are_left_to_git_however_short() -> None:
    target = bytearray(TEXT)
    target[::120] = bytes(len(target[::120]))
    assert make_delta(TEXT, bytes(target)) is None


def test_drawn_edits_of_text_that_repeats_itself() -> None:
    made = 0
    for seed in range(400):
        chance = Random(seed)
        lines = [chance.randbytes(chance.randrange(60)) + b"\n" for _ in range(chance.choice([1, 3, 50, 2_000]))]
        base = b"".join(chance.choices(lines, k=chance.randrange(3_000)))
        target = bytearray(base)
        for _ in range(chance.randrange(6)):
            at = chance.randint(0, len(target))
            target[at : at + chance.choice([0, 1, 31, 300])] = b"".join(chance.choices(lines, k=chance.randrange(4)))
        made += checked(base, bytes(target)) is not None
    assert made > 250


def test_a_delta_of_very_many_steps_takes_no_more_memory_than_what_it_makes() -> None:
    steps = 1 << 14
    delta = b"\x00\x80\x80\x01" + b"\x01x" * steps
    tracemalloc.start()
    try:
        assert apply_delta(b"", delta, bytes_max=steps).count(b"x") == steps
        assert tracemalloc.get_traced_memory()[1] < 4 * steps
    finally:
        tracemalloc.stop()
