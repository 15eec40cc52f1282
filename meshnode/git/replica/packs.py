"""Reading a pack without git: what kind of object an id names in it, what a small one says, how its entries lie. For checks
that must not cost a process.

Source: gitformat-pack(5), index version 2.
"""

from __future__ import annotations

import mmap
import os
import struct
import sys
import zlib
from array import array
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from itertools import chain, pairwise
from typing import Final, NamedTuple

from isal import isal_zlib

from meshnode.base.errors import Corrupt, TooLarge
from meshnode.base.ids import ObjectId
from meshnode.git.disk.durable import Place
from meshnode.git.disk.file_bytes import Sliceable
from meshnode.git.disk.files import read_at
from meshnode.git.replica.pack_deltas import apply_delta
from meshnode.git.replica.pack_format import SIZE_BITS_MAX

KINDS: Final = {1: "commit", 2: "tree", 3: "blob", 4: "tag"}
OFS_DELTA: Final = 6
REF_DELTA: Final = 7
_MAGIC: Final = b"\377tOc\0\0\0\2"
PACK_HEADER_BYTES: Final = 12
_FANOUT: Final = 8
_NAMES: Final = _FANOUT + 1024
_READ_BYTES_MAX: Final = 128 << 10
"""Longer files are mapped, which for a short one takes longer than to read it: other processors have to be told when it ends."""
_SORTED_BITS: Final = 17
"""Entries within so many bits of a pack are sorted at once, 15,000 at most: no other thread runs during a sort."""
_DELTA_BITS: Final = 0x60
"""Both kinds of delta have these in their first byte, and nothing else has."""
_IS_DELTA: Final = bytes(first & _DELTA_BITS == _DELTA_BITS for first in range(256))
_CHAIN_MAX: Final = 10_000
"""Longest chain of deltas that is followed: git makes none beyond 4,095, so a longer one is a loop."""
BRIEF_DELTAS_MAX: Final = 50
"""As long as git makes chains unless it is told otherwise."""
BRIEF_DELTA_BYTES_MAX: Final = 32 << 10
"""Of one chain: at worst 16,000 instructions, some 20 ms."""


class Entry(NamedTuple):
    """One object as a pack holds it."""

    kind: int
    size: int
    """Bytes of the data once it is inflated."""
    place: int
    """Where the deflated data begins."""
    base: int | None
    """Where the entry begins that it is a delta on; None too where the pack lacks that."""


class PackFile:
    """A complete pack and its index."""

    def __init__(self, pack: Sliceable, index: Sliceable, hash_bytes: int) -> None:
        self._pack = pack
        self._index = index
        self._hash_bytes = hash_bytes
        self.end: Final = len(pack) - hash_bytes
        """Where the last entry ends."""
        self.count: Final = _number_at(index, _FANOUT + 255 * 4)
        if len(index) < _NAMES + self.count * (hash_bytes + 8) + 2 * hash_bytes:
            raise Corrupt("pack index is cut short", bytes=len(index))

    def kind_of(self, oid: ObjectId) -> str | None:
        """`commit`, `tree`, `blob` or `tag`; None where the pack does not hold the object. Raises Corrupt."""
        entries = self._chain(oid)
        return KINDS[entries[-1].kind] if entries else None

    def read(self, oid: ObjectId, *, bytes_max: int) -> bytes:
        """What an object says, deltas applied.

        Raises:
            TooLarge: it, or what it is a delta on, is longer than `bytes_max`.
            Corrupt: the pack does not hold it, or not what it is a delta on, or is damaged.
        """
        entries = self._chain(oid)
        if not entries:
            raise Corrupt("pack lacks an object", oid=oid)
        return self._make(entries, bytes_max)

    def read_briefly(self, oid: ObjectId, *, bytes_max: int) -> tuple[str, bytes] | None:
        """Kind and content of an object; None where it is not here. Raises as `read`, also for many or long deltas."""
        entries = self._chain(oid, BRIEF_DELTAS_MAX + 1)
        if sum([delta.size for delta in entries[:-1]]) > BRIEF_DELTA_BYTES_MAX:
            raise TooLarge("deltas are too long to be applied here", bytes_max=BRIEF_DELTA_BYTES_MAX)
        return (KINDS[entries[-1].kind], self._make(entries, bytes_max)) if entries else None

    def _make(self, entries: list[Entry], bytes_max: int) -> bytes:
        """The first object of a chain."""
        data = self._inflate(entries[-1], bytes_max)
        for delta in reversed(entries[:-1]):
            data = apply_delta(data, self._inflate(delta, bytes_max), bytes_max=bytes_max)
        return data

    def read_whole(self, start: int, *, bytes_max: int) -> tuple[str, bytes]:
        """Kind and content of the entry that begins there. Raises as `read`; Corrupt too: it is a delta."""
        try:
            entry = self.entry_at(start)
            return KINDS[entry.kind], self._inflate(entry, bytes_max)
        except LookupError as error:
            raise Corrupt("pack has no whole entry there", offset=start) from error

    def starts(self) -> tuple[int, ...]:
        """Where the entries of a small pack begin, in the order of its index."""
        return struct.unpack(f">{self.count}I", self._column(self._hash_bytes + 4, 4))

    def checksums(self) -> tuple[int, ...]:
        """Those of a small pack's entries, in the order of its index."""
        return struct.unpack(f">{self.count}I", self._column(self._hash_bytes, 4))

    def names(self) -> tuple[bytes, ...]:
        """The raw ids of a small pack's objects, in the order of its index."""
        return struct.unpack(f"{self._hash_bytes}s" * self.count, self._column(0, self._hash_bytes))

    def _column(self, before: int, width: int) -> bytes:
        """A table of the index with so many bytes an object, behind tables with `before` in all."""
        return self._index[_NAMES + self.count * before : _NAMES + self.count * (before + width)]

    def offsets(self) -> array[int]:
        """Where the entries begin, in order."""
        told = array("I", self._column(self._hash_bytes + 4, 4))
        if sys.byteorder == "little":
            told.byteswap()
        near: defaultdict[int, array[int]] = defaultdict(partial(array, "Q"))
        for number, short in enumerate(told):
            offset = self._offset_at(number) if short >> 31 else short
            near[offset >> _SORTED_BITS].append(offset)
        found = array("Q")
        for place in sorted(near):
            found.extend(sorted(near.pop(place)))
        return found

    def whole_entries(self) -> dict[bytes, tuple[int, bytes]] | None:
        """The entry of each object of a small pack, behind its checksum, by raw id and in their order; None where one is a delta.

        Raises Corrupt: one is not what the index says.
        """
        length, count, pack = self._hash_bytes, self.count, self._pack
        told = struct.unpack(f">{2 * count}I", self._column(length, 8))
        if not count:
            return {}
        starts, checksums, names = zip(*sorted(zip(told[count:], told, self.names(), strict=False)), strict=True)
        entries = list(map(pack.__getitem__, map(slice, starts, (*starts[1:], len(pack) - length))))
        if tuple(map(isal_zlib.crc32, entries)) != checksums:
            raise Corrupt("pack has a damaged entry")
        if max(bytes(map(pack.__getitem__, starts)).translate(_IS_DELTA)):
            return None
        return dict(zip(names, zip(checksums, entries, strict=True), strict=True))

    def largest_among(self, offsets: array[int], *, stored_bytes_min: int) -> int:
        """The largest inflated size of the entries that take so much of the pack; `offsets` are all, in order."""
        spans = pairwise(chain(offsets, [len(self._pack)]))
        return max((self.entry_at(start).size for start, end in spans if end - start >= stored_bytes_min), default=0)

    def bases(self, offsets: array[int]) -> array[int]:
        """For each of all `offsets`, the number among them of what it is a delta on; -1 for a whole object."""
        data, found = self._pack, array("i", [-1]) * len(offsets)
        for number, offset in enumerate(offsets):
            first = byte = data[offset]
            if first & _DELTA_BITS != _DELTA_BITS:
                continue
            at = offset
            while byte & 0x80:
                at += 1
                byte = data[at]
            if first >> 4 & 7 == OFS_DELTA:
                found[number] = bisect_left(offsets, offset - self._base_distance(at + 1, offset)[0], 0, number)
            elif (base := self._offset_of(data[at + 1 : at + 1 + self._hash_bytes])) is not None:
                found[number] = bisect_left(offsets, base)
        return found

    def _chain(self, oid: ObjectId, length_max: int = _CHAIN_MAX) -> list[Entry]:
        """The entry of an object, and of what it is a delta on, down to a whole one; nothing where one is not here."""
        offset = self._offset_of(bytes.fromhex(oid))
        entries: list[Entry] = []
        while offset is not None and len(entries) < length_max:
            entries.append(self.entry_at(offset))
            if entries[-1].kind in KINDS:
                return entries
            offset = entries[-1].base
        if offset is None:
            return []
        raise Corrupt("pack has a damaged entry", oid=oid)

    def between(self, start: int, end: int) -> bytes:
        """A part of the pack."""
        return self._pack[start:end]

    def entry_at(self, start: int) -> Entry:
        """The entry that begins there. Raises Corrupt: it lies outside the pack, or is of no kind."""
        if not PACK_HEADER_BYTES <= start < len(self._pack):
            raise Corrupt("pack has an entry outside of it", offset=start)
        offset = start
        byte = self._pack[offset]
        kind, size, shift = byte >> 4 & 7, byte & 15, 4
        while byte & 0x80:
            if shift > SIZE_BITS_MAX:
                raise Corrupt("pack has a damaged entry", offset=start)
            offset += 1
            byte = self._pack[offset]
            size |= (byte & 0x7F) << shift
            shift += 7
        if kind in KINDS:
            return Entry(kind, size, offset + 1, None)
        if kind == OFS_DELTA:
            distance, place = self._base_distance(offset + 1, start)
            return Entry(kind, size, place, start - distance)
        if kind != REF_DELTA:
            raise Corrupt("pack has a damaged entry", offset=start)
        place = offset + 1 + self._hash_bytes
        return Entry(kind, size, place, self._offset_of(self._pack[offset + 1 : place]))

    def _inflate(self, entry: Entry, bytes_max: int) -> bytes:
        if entry.size > bytes_max:
            raise TooLarge("object is too large to be read here", size_bytes=entry.size, bytes_max=bytes_max)
        reader = zlib.decompressobj()
        try:
            # Deflate makes nothing longer than this.
            data = reader.decompress(self._pack[entry.place : entry.place + 2 * entry.size + 64], entry.size + 1)
        except zlib.error as error:
            raise Corrupt("pack has a damaged entry", place=entry.place) from error
        if len(data) != entry.size:
            raise Corrupt("pack has an entry of another size than it says", place=entry.place)
        return data

    def _base_distance(self, place: int, distance_max: int) -> tuple[int, int]:
        """How far back the base of a delta begins, and where the delta's data does."""
        byte = self._pack[place]
        distance = byte & 0x7F
        while byte & 0x80:
            place += 1
            byte = self._pack[place]
            distance = (distance + 1) << 7 | byte & 0x7F
            if distance > distance_max:
                raise Corrupt("pack has a delta on nothing", place=place)
        return distance, place + 1

    def _offset_of(self, name: bytes) -> int | None:
        length = self._hash_bytes
        low = 0 if name[0] == 0 else _number_at(self._index, _FANOUT + 4 * (name[0] - 1))
        high = _number_at(self._index, _FANOUT + 4 * name[0])
        while low < high:
            middle = (low + high) // 2
            found = self._index[_NAMES + middle * length : _NAMES + (middle + 1) * length]
            if found == name:
                return self._offset_at(middle)
            if found < name:
                low = middle + 1
            else:
                high = middle
        return None

    def _offset_at(self, number: int) -> int:
        offsets = _NAMES + self.count * (self._hash_bytes + 4)
        offset = _number_at(self._index, offsets + 4 * number)
        if offset >> 31:
            large = offsets + 4 * self.count + 8 * (offset & 0x7FFFFFFF)
            offset = _number_at(self._index, large) << 32 | _number_at(self._index, large + 4)
        return offset


def _number_at(data: Sliceable, place: int) -> int:
    number: int = struct.unpack(">I", data[place : place + 4])[0]
    return number


@contextmanager
def open_pack(pack: Place, index: Place, hash_bytes: int) -> Iterator[PackFile]:
    """Open a pack and its index; in the node only one that was just written, for it may be mapped. Raises Corrupt where they are damaged."""
    opened: list[mmap.mmap | bytes] = []
    try:
        for path in (pack, index):
            opened.append(_read_or_map(path))  # noqa: PERF401 - the first one is closed where the second one fails
        with open_pack_of(opened[0], opened[1], hash_bytes) as found:
            yield found
    except ValueError as error:
        raise Corrupt("pack or index is cut short", path=os.path.basename(pack)) from error
    finally:
        for data in opened:
            if isinstance(data, mmap.mmap):
                data.close()


class open_pack_of:  # noqa: N801 - used as a function is, a dozen times for a write
    """`open_pack` of what the two files hold."""

    def __init__(self, pack: Sliceable, index: Sliceable, hash_bytes: int) -> None:
        self._files = pack, index, hash_bytes

    def __enter__(self) -> PackFile:
        if self._files[1][:8] != _MAGIC:
            raise Corrupt("pack index has an unknown version")
        if len(self._files[1]) < _NAMES:
            raise Corrupt("pack or index is cut short")
        return PackFile(*self._files)

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if isinstance(error, (ValueError, IndexError, struct.error)):
            raise Corrupt("pack or index is cut short") from error


def _read_or_map(path: Place) -> mmap.mmap | bytes:
    """Raises ValueError: the file is empty."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        size = os.fstat(descriptor).st_size
        if 0 < size <= _READ_BYTES_MAX:
            return read_at(descriptor, size, 0)
        return mmap.mmap(descriptor, 0, access=mmap.ACCESS_READ)
    finally:
        os.close(descriptor)
