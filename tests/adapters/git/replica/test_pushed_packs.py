"""The pack of a small push is found by its tips; what is large, gone or damaged is passed over."""

from __future__ import annotations

import os
from random import Random

import pytest

from meshnode.git.replica.pack_writer import write_pack
from meshnode.git.replica.pushed_packs import find_pushed_packs
from meshnode.ports import MISSED_PACK_BYTES_MAX
from tests.chaos.packs import make_commit, make_file

A, B, C = (make_commit(None, text) for text in "abc")


def put(directory, number, *objects):
    """Write a pack; those with higher numbers are newer."""
    pack = write_pack({one.oid: one.packed() for one in objects}, "sha1")
    (directory / f"pack-{number}.idx").write_bytes(pack.index)
    (directory / f"pack-{number}.pack").write_bytes(pack.data)
    os.utime(directory / f"pack-{number}.pack", (number, number))
    return pack.data


def test_each_group_gets_the_newest_pack_that_has_all_of_it(tmp_path):
    both, one = put(tmp_path, 1, A, B), put(tmp_path, 2, A)
    groups = [[A.oid], [A.oid, B.oid], [], [A.oid, C.oid]]
    assert find_pushed_packs(tmp_path, groups, 20) == [one, both, b"", b""]


def test_a_large_pack_and_a_directory_that_is_gone_give_nothing(tmp_path):
    put(tmp_path, 1, A, make_file(Random(1).randbytes(MISSED_PACK_BYTES_MAX)))
    assert find_pushed_packs(tmp_path, [[A.oid]], 20) == [b""]
    assert find_pushed_packs(tmp_path / "gone", [[A.oid]], 20) == [b""]


@pytest.mark.parametrize("suffix", ["idx", "pack"])
@pytest.mark.parametrize("length", [None, 0, 10])
def test_a_pack_with_a_file_that_is_gone_or_cut_is_passed_over(tmp_path, suffix, length):
    sound = put(tmp_path, 1, A, B)
    put(tmp_path, 2, A)
    if length is None:
        (tmp_path / f"pack-2.{suffix}").unlink()
    else:
        os.truncate(tmp_path / f"pack-2.{suffix}", length)
    assert find_pushed_packs(tmp_path, [[A.oid]], 20) == [sound]
