"""Makes one pack and its index out of objects in memory.

Source: gitformat-pack(5), index version 2.
"""

from __future__ import annotations

import hashlib
import struct
import zlib
from collections.abc import Mapping
from functools import cache
from itertools import accumulate

from meshnode.base.ids import ObjectId
from meshnode.ports import PackFix, WholePack

_HEADER_BYTES = 12


def write_pack(objects: Mapping[ObjectId, bytes], object_format: str) -> WholePack:
    """A pack of `objects`, each given as its entry, and its index."""
    header = struct.pack(">4sII", b"PACK", 2, len(objects))
    places: list[tuple[bytes, int, int]] = []
    at = len(header)
    for oid, entry in objects.items():
        places.append((bytes.fromhex(oid), zlib.crc32(entry), at))
        at += len(entry)
    body = header + b"".join(objects.values())
    trailer = _checksum(object_format, body)
    index = _index(sorted(places), trailer, object_format)
    fix = PackFix(pack_id=trailer.hex(), header=header, body_end=len(body), tail=trailer, index_bytes=len(index))
    return WholePack(data=body + trailer, fix=fix, index=index)


@cache
def empty_pack(object_format: str) -> bytes:
    """The pack that git sends with references to what is there already."""
    return write_pack({}, object_format).data


def _index(places: list[tuple[bytes, int, int]], trailer: bytes, object_format: str) -> bytes:
    counts = [0] * 256
    for name, _, _ in places:
        counts[name[0]] += 1
    body = b"".join(
        (
            b"\377tOc\0\0\0\2",
            struct.pack(">256I", *accumulate(counts)),
            *(name for name, _, _ in places),
            struct.pack(f">{len(places)}I", *(checksum for _, checksum, _ in places)),
            struct.pack(f">{len(places)}I", *(offset for _, _, offset in places)),
            trailer,
        )
    )
    return body + _checksum(object_format, body)


def _checksum(object_format: str, data: bytes) -> bytes:
    return hashlib.new(object_format, data, usedforsecurity=False).digest()
