"""Deltas are applied as git applies them, and refused where git refuses them."""

from __future__ import annotations

import struct
import subprocess
from hashlib import sha1
from random import Random
from zlib import compress

import pytest

from meshnode.base.errors import Corrupt
from meshnode.git.replica.object_ids import object_id
from meshnode.git.replica.pack_deltas import apply_delta
from meshnode.git.replica.pack_format import format_entry_header, format_header
from meshnode.git.replica.packs import REF_DELTA

BASE = Random(1).randbytes(1 << 10) * (1 << 14) + b"the end, which only a fourth byte reaches"


def size(number):
    return bytes([number & 0x7F | 0x80]) + size(number >> 7) if number >> 7 else bytes([number])


def copy(start, length):
    """As git writes it: bytes that are zero are left out."""
    places = struct.pack("<I", start) + length.to_bytes(3, "little")
    return bytes([0x80 | sum(1 << bit for bit, byte in enumerate(places) if byte), *filter(None, places)])


def test_a_copy_may_have_any_of_its_seven_bytes():
    for bits in range(128):
        places = bytes(bits >> bit & 1 for bit in range(7))
        start, length = int.from_bytes(places[:4], "little"), int.from_bytes(places[4:], "little")
        base = BASE + BASE[: 1 << 18] if bits & 8 else BASE[: 1 << 18]
        wanted = b"<" + base[start : start + (length or 1 << 16)] + b">"
        delta = size(len(base)) + size(len(wanted)) + b"\1<" + copy(start, length) + b"\1>"
        assert apply_delta(base, delta, bytes_max=len(wanted)) == wanted


@pytest.mark.parametrize(
    ("steps", "is_sound"),
    [
        pytest.param(copy(6, 4), True, id="sound"),
        pytest.param(b"\0" + copy(6, 4), False, id="the instruction zero"),
        pytest.param(copy(8, 4) + b"\2ab", False, id="a copy beyond the base, made up for"),
        pytest.param(copy(8, 4), False, id="a copy beyond the base"),
        pytest.param(b"\5abcd", False, id="an insertion beyond the delta"),
        pytest.param(copy(6, 4) + b"\1x", False, id="too much"),
        pytest.param(copy(6, 3), False, id="too little"),
        pytest.param(b"\3abc\x91\1", False, id="half an instruction"),
        pytest.param(b"", False, id="no instruction, for an empty file"),
    ],
)
def test_what_git_refuses_is_refused(tmp_path, steps, is_sound):
    base, delta = b"0123456789", size(10) + size(4 if steps else 0) + steps
    named = format_entry_header(REF_DELTA, len(delta)) + bytes.fromhex(object_id("sha1", "blob", base))
    pack = format_header(2) + format_entry_header(3, len(base)) + compress(base) + named + compress(delta)
    (tmp_path / "x.pack").write_bytes(pack + sha1(pack).digest())
    by_git = subprocess.run(["git", "index-pack", "x.pack"], cwd=tmp_path, capture_output=True, check=False)
    assert (by_git.returncode == 0) == is_sound
    if is_sound:
        assert apply_delta(base, delta, bytes_max=4) == b"6789"
    else:
        with pytest.raises(Corrupt):
            apply_delta(base, delta, bytes_max=4)
