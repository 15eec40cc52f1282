"""Makes one pack and its index out of objects in memory.

Source: gitformat-pack(5), index version 2.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from functools import cache
from itertools import accumulate
from typing import Final

from isal import isal_zlib

from meshnode.base.ids import ObjectId
from meshnode.git.replica.pack_parser import checksum_of
from meshnode.ports import PackFix, WholePack

_FANOUT: Final = struct.Struct(">256I")

Placed = tuple[bytes, int, int]
"""An object's raw id, the checksum of its entry, and where that begins."""


def write_pack(objects: Mapping[ObjectId, bytes], object_format: str) -> WholePack:
    """A pack of `objects`, each given as its entry, and its index."""
    entries = objects.values()
    checked = zip(map(isal_zlib.crc32, entries), entries, strict=True)
    return write_checked(dict(zip(map(bytes.fromhex, objects), checked, strict=True)), object_format)


def write_checked(objects: Mapping[bytes, tuple[int, bytes]], object_format: str) -> WholePack:
    """The same of entries as `PackFile.whole_entries` gives them."""
    header = format_header(len(objects))
    checksums, entries = zip(*objects.values(), strict=True) if objects else ((), ())
    offsets = accumulate(map(len, entries), initial=len(header))
    places = sorted(zip(objects, checksums, offsets, strict=False))
    body = header + b"".join(entries)
    trailer = checksum_of(object_format, body)
    index = format_index(places, trailer, object_format)
    fix = PackFix(pack_id=trailer.hex(), header=header, body_end=len(body), tail=trailer, index_bytes=len(index))
    return WholePack(data=body + trailer, fix=fix, index=index)


@cache
def empty_pack(object_format: str) -> bytes:
    """The pack that git sends with references to what is there already."""
    return write_pack({}, object_format).data


def format_header(objects: int) -> bytes:
    """What a pack of so many objects begins with."""
    return struct.pack(">4sII", b"PACK", 2, objects)


def format_index(places: list[Placed], trailer: bytes, object_format: str) -> bytes:
    """The index of a pack below 2 GiB that ends with `trailer`; `places` are in the order of their ids."""
    names, checksums, offsets = zip(*places, strict=True) if places else ((), (), ())
    counts = [0] * 256
    for name in names:
        counts[name[0]] += 1
    body = b"".join(
        (
            b"\377tOc\0\0\0\2",
            _FANOUT.pack(*accumulate(counts)),
            *names,
            struct.pack(f">{2 * len(places)}I", *checksums, *offsets),
            trailer,
        )
    )
    return body + checksum_of(object_format, body)
