"""A small pack from anybody: its objects with their right ids, "ask git", or too short for what it claims; never more memory
than its limit allows.
"""

from __future__ import annotations

import struct
import zlib
from hashlib import sha1

from hypothesis import strategies as st

from meshnode.base.errors import InvalidRequest
from meshnode.base.ids import ObjectId
from meshnode.git.replica.object_checks import is_plain_commit, is_plain_tag, is_plain_tree, split_tree
from meshnode.git.replica.pack_limits import largest_claim
from meshnode.git.replica.pack_parser import LONG_BYTES_MAX, SmallPack, format_entry
from meshnode.git.replica.pack_writer import write_pack
from tests.fuzz.inputs import Draw, damaged

BASE = bytes(range(100))
OUTSIDE = ObjectId(sha1(b"blob 100\0" + BASE).hexdigest())
EXAMPLES = st.binary(max_size=80)


def check_small_pack(data: bytes) -> None:
    """Packs of whole objects and deltas, as they should be and damaged, some with a checksum made to fit."""
    draw = Draw(data)
    entries: list[bytes] = []
    for _ in range(1 + draw.number(5)):
        kind = draw.pick(("blob", "tree", "commit", "tag", "near", "far"))
        content = draw.take(draw.number(24))
        if kind == "near":
            distance = 1 + draw.number(100)
            entries.append(bytes([6 << 4 | len(content) & 15, distance]) + zlib.compress(content))
        elif kind == "far":
            entries.append(bytes([7 << 4 | len(content) & 15]) + bytes.fromhex(OUTSIDE) + zlib.compress(content))
        else:
            entries.append(format_entry(kind, content))
    count = len(entries) if draw.number(4) else draw.number(1 << 16)
    body = struct.pack(">4sII", b"PACK", 2, count) + b"".join(entries)
    if draw.is_true():
        body = damaged(body, draw)
    _check(body + sha1(body).digest() if draw.number(8) else body)


def _check(data: bytes) -> None:
    claim = largest_claim(data, 20)
    try:
        pack = SmallPack.parse(data, "sha1")
    except InvalidRequest:
        return
    if pack is None or not pack.resolve({OUTSIDE: ("blob", BASE)}):
        return
    assert claim <= LONG_BYTES_MAX
    assert sum(len(one.content) for one in pack.objects.values()) <= LONG_BYTES_MAX
    for oid, one in pack.objects.items():
        kind, content = one.kind, one.content
        assert oid == sha1(b"%s %d\0" % (kind.encode(), len(content)) + content).hexdigest()
        is_plain_commit(content, 20)
        is_plain_tag(content, 20)
        is_plain_tree(split_tree(content, 20), 20)
    whole = write_pack({oid: one.entry for oid, one in pack.objects.items()}, "sha1")
    again = SmallPack.parse(whole.data, "sha1")
    assert again is not None
    assert {oid: one.content for oid, one in again.objects.items()} == {
        oid: one.content for oid, one in pack.objects.items()
    }
