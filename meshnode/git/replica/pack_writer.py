"""Makes one pack and its index out of objects in memory."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from itertools import accumulate

from isal import isal_zlib

from meshnode.base.ids import ObjectId
from meshnode.git.replica.pack_format import checksum_of, format_header, format_index
from meshnode.ports import PackFix, WholePack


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
