"""The parts that packs and their indexes are made of.

Source: gitformat-pack(5), index version 2.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Sequence
from itertools import accumulate
from typing import Final

HASHES: Final = {"sha1": hashlib.sha1, "sha256": hashlib.sha256}
SIZE_BITS_MAX: Final = 63
"""Most bits of a length that is written seven bits a byte: a number of a megabyte would take minutes to put together."""
_FANOUT: Final = struct.Struct(">256I")

Placed = tuple[bytes, int, int]
"""An object's raw id, the checksum of its entry, and where that begins."""


def checksum_of(object_format: str, data: bytes) -> bytes:
    """The hash that ids, packs and indexes of this format have."""
    return HASHES[object_format](data, usedforsecurity=False).digest()


def format_entry_header(code: int, size: int) -> bytes:
    """What an entry of a kind begins with whose data is `size` bytes once it is inflated."""
    byte = code << 4 | size & 15
    size >>= 4
    header = bytearray()
    while size:
        header.append(byte | 0x80)
        byte = size & 0x7F
        size >>= 7
    header.append(byte)
    return bytes(header)


def format_header(objects: int) -> bytes:
    """What a pack of so many objects begins with."""
    return struct.pack(">4sII", b"PACK", 2, objects)


def format_index(places: list[Placed], trailer: bytes, object_format: str) -> bytes:
    """The index of a pack below 2 GiB that ends with `trailer`; `places` are in the order of their ids."""
    names, checksums, offsets = zip(*places, strict=True) if places else ((), (), ())
    numbers = struct.pack(f">{2 * len(places)}I", *checksums, *offsets)
    return end_index(format_tables(names, numbers), trailer, object_format)


def format_tables(names: Sequence[bytes], numbers: bytes) -> bytes:
    """An index but for its end, of raw ids in order and their `numbers`: all checksums, then all offsets."""
    counts = [0] * 256
    for name in names:
        counts[name[0]] += 1
    return b"".join((b"\377tOc\0\0\0\2", _FANOUT.pack(*accumulate(counts)), *names, numbers))


def end_index(tables: bytes, trailer: bytes, object_format: str) -> bytes:
    """The whole index of the pack that ends with `trailer`."""
    body = tables + trailer
    return body + checksum_of(object_format, body)
