"""The merged index is the one that all objects would get at once."""

from random import Random

import pytest

from meshnode.base.errors import Corrupt
from meshnode.git.replica.journal import HASH_BYTES
from meshnode.git.replica.merged_index import MergedIndex
from meshnode.git.replica.pack_format import end_index, format_index


@pytest.mark.parametrize("object_format", ["sha1", "sha256"])
@pytest.mark.parametrize("counts", [[], [0], [1, 0, 2], [4_095], [4_096, 1], [400] * 48, [60_000, 3, 30_000]])
def test_as_if_made_at_once(object_format, counts):
    chance, length = Random(len(counts)), HASH_BYTES[object_format]
    merged, whole = MergedIndex(object_format), []
    for count in counts:
        shift, trailer = chance.randrange(1 << 28), chance.randbytes(length)
        places = sorted(
            (chance.randbytes(length), chance.getrandbits(32), chance.getrandbits(28)) for _ in range(count)
        )
        assert merged.add(format_index(places, trailer, object_format), shift) == trailer
        whole += [(oid, checksum, start + shift) for oid, checksum, start in places]
    end = bytes(length)
    assert merged.count == len(whole)
    assert end_index(merged.tables(), end, object_format) == format_index(sorted(whole), end, object_format)


@pytest.mark.parametrize("twice", [bytes(20), b"\x7f" * 20, b"\xff" * 20])
def test_an_object_that_two_have_is_found_wherever_it_stands(twice):
    merged = MergedIndex("sha1")
    for seed in range(2):
        chance = Random(seed)
        ids = sorted([twice, *(chance.randbytes(20) for _ in range(5_000))])
        merged.add(format_index([(oid, seed, 12) for oid in ids], bytes(20), "sha1"), 100 * seed)
    assert merged.tables() is None


def test_the_number_of_a_long_offset_is_not_taken_for_an_offset():
    with pytest.raises(Corrupt, match="long offsets"):
        MergedIndex("sha1").add(format_index([(bytes(20), 0, 1 << 31)], bytes(20), "sha1"), 0)
