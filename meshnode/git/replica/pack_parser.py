"""Reads a small pack in memory: every object whole, whatever deltas it came as.

    bytes -> entries -> whole objects --+-> objects
                     -> deltas ---------+   (on each other, or on objects that the pack leaves out: those are asked for)

What is odd is none of this module's business: it says "not here", and git, which is asked then, says what is wrong. Only a
pack that cannot hold what it claims is refused at once, since git would first make room for all of it.

Source: gitformat-pack(5).
"""

from __future__ import annotations

import zlib
from collections.abc import Mapping
from struct import Struct
from typing import Final, NamedTuple

from meshnode.base.errors import InvalidRequest, MeshError
from meshnode.base.ids import ObjectId
from meshnode.base.structs import struct
from meshnode.git.replica.deflating import deflate
from meshnode.git.replica.journal import HASH_BYTES
from meshnode.git.replica.object_ids import object_id
from meshnode.git.replica.pack_deltas import apply_delta, made_size
from meshnode.git.replica.pack_format import SIZE_BITS_MAX, checksum_of, format_entry_header
from meshnode.git.replica.packs import KINDS, OFS_DELTA, REF_DELTA
from meshnode.ports import Built

OBJECTS_MAX: Final = 200
"""Most objects in a pack that is parsed here: about 3 ms of work."""
CONTENT_BYTES_MAX: Final = 1 << 20
"""Most bytes of a pack's objects together, inflated."""
LONG_BYTES_MAX: Final = 4 << 20
"""The same with what its deltas make of objects outside of it: lock files and logs are that long."""
DELTA_BYTES_MAX: Final = 64 << 10
"""Most bytes of a pack's deltas together: each of their steps may be a byte, and takes a turn of the interpreter."""
_HEADER: Final = Struct(">4sII")
_VERSION: Final = 2
_ENTRY_BYTES_MIN: Final = 9
"""One byte of header, eight of an empty deflated stream."""
_STORED_BYTES_MAX: Final = 512
"""Longest tree that is not deflated: it is mostly ids."""
_STORED: Final = Struct("<3sHh")
_STORED_BEGINNING: Final = b"\x78\x01\x01"
"""A zlib stream, and its only block, which is not deflated (RFC 1950, RFC 1951)."""
_CODES: Final = {kind: code for code, kind in KINDS.items()}


@struct()
class WholeObject:
    """One object, with the bytes that stand for it in any pack."""

    kind: str
    content: bytes
    entry: bytes


class _Delta(NamedTuple):
    """An object as a difference to another one: at an offset of this pack, or with an id."""

    base: int | ObjectId
    content: bytes
    made_bytes: int


class _Odd(Exception):
    """Not what this module reads."""


class SmallPack:
    """The objects of one pack. Those that are deltas on objects outside of it come with `resolve`."""

    def __init__(self, data: bytes, object_format: str) -> None:
        """Raises InvalidRequest: the pack is too short for the objects it claims. Other faults: see `parse`."""
        self._object_format = object_format
        self._length = HASH_BYTES[object_format]
        self._data = data
        self.size_bytes = len(data)
        self._whole: dict[int, ObjectId] = {}
        self._deltas: dict[int, _Delta] = {}
        self._room = CONTENT_BYTES_MAX
        self._delta_room = DELTA_BYTES_MAX
        self.objects: dict[ObjectId, WholeObject] = {}
        self.edited: set[ObjectId] = set()
        """Those of `objects` that came as deltas."""

    @classmethod
    def parse(cls, data: bytes, object_format: str) -> SmallPack | None:
        """Read a pack; None where git has to look at it: it is large, damaged or unusual.

        Raises:
            InvalidRequest: it is too short for the objects that it claims to hold.
        """
        pack = cls(data, object_format)
        try:
            pack._read()
            if pack._deltas:
                pack._resolve({})
        except (_Odd, IndexError, zlib.error, MeshError) as error:
            if isinstance(error, InvalidRequest):
                raise
            return None
        return pack

    @classmethod
    def of(cls, built: Built, object_format: str) -> SmallPack:
        """What `parse` would make of a pack of these objects."""
        pack = cls(b"", object_format)
        for oid, (kind, content, is_edit) in built.items():
            pack.objects[oid] = WholeObject(
                kind.value, content, format_entry(kind.value, content, is_thorough=not is_edit)
            )
        pack.size_bytes = _HEADER.size + sum([len(one.entry) for one in pack.objects.values()]) + pack._length
        return pack

    @property
    def pack_id(self) -> str:
        """The checksum that the pack ends with; "" for objects that came as none."""
        return self._data[-self._length :].hex()

    @property
    def is_whole(self) -> bool:
        """Whether no object is a delta any more."""
        return not self._deltas

    @property
    def bases(self) -> list[ObjectId]:
        """Objects outside of the pack that some of its own are deltas on."""
        named = {delta.base for delta in self._deltas.values() if isinstance(delta.base, str)}
        return sorted(ObjectId(base) for base in named if base not in self.objects)

    @property
    def content_bytes(self) -> int:
        """How large its objects are together, or say that they will be, with its deltas. Before `resolve`."""
        return CONTENT_BYTES_MAX - self._room + sum([delta.made_bytes for delta in self._deltas.values()])

    def resolve(self, bases: Mapping[ObjectId, tuple[str, bytes]]) -> bool:
        """Make whole what stands on `bases`, given as kind and content; whether all objects are whole now. Once."""
        self._room += LONG_BYTES_MAX - CONTENT_BYTES_MAX
        try:
            self._resolve(bases)
        except (_Odd, MeshError):
            return False
        return not self._deltas

    def _read(self) -> None:
        data, length = self._data, self._length
        end = len(data) - length
        if end < _HEADER.size:
            raise _Odd
        magic, version, count = _HEADER.unpack_from(data)
        if magic != b"PACK" or version != _VERSION:
            raise _Odd
        if count > (end - _HEADER.size) // _ENTRY_BYTES_MIN:
            raise InvalidRequest("the pack is too short for the objects that it claims", objects=count, bytes=len(data))
        if not 0 < count <= OBJECTS_MAX or checksum_of(self._object_format, data[:end]) != data[end:]:
            raise _Odd
        at = _HEADER.size
        for _ in range(count):
            at = self._read_entry(at, end)
        if at != end:
            raise _Odd

    def _read_entry(self, start: int, end: int) -> int:
        """Take the entry at `start`; where the next one begins."""
        data = self._data
        byte = data[start]
        code, size, shift, at = byte >> 4 & 7, byte & 15, 4, start + 1
        while byte & 0x80:
            byte = data[at]
            size |= (byte & 0x7F) << shift
            shift += 7
            at += 1
            if shift > SIZE_BITS_MAX:
                raise _Odd
        self._room -= size
        if self._room < 0:
            raise _Odd
        base: int | ObjectId | None = None
        if code == OFS_DELTA:
            byte = data[at]
            distance = byte & 0x7F
            at += 1
            while byte & 0x80:
                byte = data[at]
                distance = (distance + 1) << 7 | byte & 0x7F
                at += 1
                if distance > start:
                    raise _Odd
            base = start - distance
        elif code == REF_DELTA:
            base = ObjectId(data[at : at + self._length].hex())
            at += self._length
        elif code not in KINDS:
            raise _Odd
        if base is not None:
            self._delta_room -= size
            if self._delta_room < 0:
                raise _Odd
        reader = zlib.decompressobj()
        room = data[at : min(end, at + size + (size >> 8) + 64)]
        content = reader.decompress(room, size + 1)
        if len(content) != size or not reader.eof:
            raise _Odd
        after = at + len(room) - len(reader.unused_data)
        if base is None:
            self._keep(start, KINDS[code], content, data[start:after])
        else:
            self._deltas[start] = _Delta(base, content, made_size(content))
        return after

    def _keep(self, start: int, kind: str, content: bytes, entry: bytes) -> None:
        oid = self._whole[start] = object_id(self._object_format, kind, content)
        self.objects[oid] = WholeObject(kind, content, entry)

    def _resolve(self, bases: Mapping[ObjectId, tuple[str, bytes]]) -> None:
        """Apply deltas whose bases are known, again and again: each round finds one, or nothing is left to find."""
        waiting = True
        while waiting:
            waiting = False
            for start, delta in list(self._deltas.items()):
                found = self._base(delta.base, bases)
                if found is None:
                    continue
                kind, base = found
                content = apply_delta(base, delta.content, bytes_max=self._room)
                self._room -= len(content)
                self._keep(start, kind, content, format_entry(kind, content))
                self.edited.add(self._whole[start])
                del self._deltas[start]
                waiting = True

    def _base(self, base: int | ObjectId, bases: Mapping[ObjectId, tuple[str, bytes]]) -> tuple[str, bytes] | None:
        if isinstance(base, int):
            if base not in self._whole:
                if base not in self._deltas:
                    raise _Odd
                return None
            base = self._whole[base]
        known = self.objects.get(base)
        return bases.get(base) if known is None else (known.kind, known.content)


def format_entry(kind: str, content: bytes, *, is_thorough: bool = False) -> bytes:
    """An object as a pack holds it, whole; `is_thorough` as of `deflate`."""
    header = format_entry_header(_CODES[kind], len(content))
    if kind == "tree" and len(content) <= _STORED_BYTES_MAX:
        return b"".join(
            [header, _STORED.pack(_STORED_BEGINNING, len(content), ~len(content)), content, _adler(content)]
        )
    return header + deflate(content, is_thorough=is_thorough)


def _adler(content: bytes) -> bytes:
    return zlib.adler32(content).to_bytes(4, "big")
