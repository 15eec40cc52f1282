"""Packs that are small and cost much, made in no time. Source: gitformat-pack(5), RFC 1950."""

from __future__ import annotations

import hashlib
import struct
import zlib
from collections.abc import Sequence

from tests.chaos.packs import make_file

MIB = 1 << 20
GIB = 1 << 30
COMMIT, BLOB, OFS_DELTA, REF_DELTA = 1, 3, 6, 7


def pack_of(entries: Sequence[bytes], *, claimed: int | None = None) -> bytes:
    data = b"PACK" + struct.pack(">II", 2, len(entries) if claimed is None else claimed) + b"".join(entries)
    return data + hashlib.sha1(data).digest()


def zeros(size: int, kind: int = BLOB) -> bytes:
    """An entry of so many zeros, a whole number of MiB."""
    packer = zlib.compressobj(9, wbits=-15)
    block = packer.compress(bytes(MIB)) + packer.flush(zlib.Z_FULL_FLUSH)
    checksum = struct.pack(">HH", size % 65_521, 1)
    return _header(kind, size) + b"\x78\xda" + block * (size // MIB) + packer.flush() + checksum


def swelling_delta(size: int) -> list[bytes]:
    """A file of 64 KiB, and a delta that copies it until there are `size` bytes."""
    base = make_file(bytes(1 << 16))
    delta = _size(1 << 16) + _size(size) + b"\x80" * (size >> 16)
    return [base.packed(), _header(REF_DELTA, len(delta)) + bytes.fromhex(base.oid) + zlib.compress(delta)]


def chain(deltas: int, *, by_id: bool = False) -> list[bytes]:
    """A file, and deltas that each stand on the one before."""
    before = make_file(b"0")
    entries = [before.packed()]
    for number in range(1, deltas + 1):
        content = b"%d" % number
        delta = _size(len(before.body)) + _size(len(content)) + bytes([len(content)]) + content
        base = bytes.fromhex(before.oid) if by_id else bytes([len(entries[-1])])
        entries.append(_header(REF_DELTA if by_id else OFS_DELTA, len(delta)) + base + zlib.compress(delta))
        before = make_file(content)
    return entries


def _header(kind: int, size: int) -> bytes:
    first = kind << 4 | size & 15
    return bytes([first | 0x80]) + _size(size >> 4) if size >> 4 else bytes([first])


def _size(size: int) -> bytes:
    return bytes([size & 0x7F | 0x80]) + _size(size >> 7) if size >> 7 else bytes([size])
