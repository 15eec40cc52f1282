"""The few small objects of a workshop that git has not had to see: they are in memory, and leave it as a pack.

    tip -> what it leads to of these -> is all else reached from what it was built on? -> a pack; else git makes it

Source: gitformat-pack(5).
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.ids import ObjectId
from meshnode.git.build.loose import object_id
from meshnode.git.replica.in_memory_connectivity import Brought, Read, find_footing_of
from meshnode.git.replica.journal import HASH_BYTES
from meshnode.git.replica.object_checks import split_tree
from meshnode.git.replica.pack_parser import OBJECTS_MAX, checksum_of, format_entry
from meshnode.git.replica.pack_writer import format_header
from meshnode.ports import ObjectKind

BYTES_MAX: Final = 120 << 10
"""Their pack has no deltas, and is still small enough to share a round."""
_LEVEL: Final = 6
"""Git's own: a file that never becomes a delta is stored as it is deflated here."""
_BYTES_PER_ITEM: Final = 32
"""Bytes that `in_background` counts as one item: up to 32 KB are deflated on the loop, in a millisecond or two."""
_LINKS: Final = (b"tree ", b"parent ", b"object ")

Content = tuple[ObjectKind, bytes]


class HeldObjects:
    """Objects by their ids."""

    def __init__(self, object_format: str) -> None:
        self._object_format = object_format
        self._hash_bytes = HASH_BYTES[object_format]
        self._size_bytes = 0
        self.contents: Final[dict[ObjectId, Content]] = {}

    def add(self, contents: Sequence[Content]) -> list[ObjectId] | None:
        """Hold more; their ids, in order. None, and none of them is held, where there is no room."""
        size_bytes = self._size_bytes + sum(len(data) for _, data in contents)
        if size_bytes > BYTES_MAX or len(self.contents) + len(contents) > OBJECTS_MAX:
            return None
        oids = [object_id(self._object_format, kind, data) for kind, data in contents]
        self.contents.update(zip(oids, contents, strict=True))
        self._size_bytes = size_bytes
        return oids

    async def pack(self, tip: ObjectId, haves: Collection[ObjectId], read: Read) -> bytes | None:
        """A pack of what `tip` reaches and `haves` do not; None where some of that may lie in the replica, which `read` reads."""
        brought = self._reached(tip)
        if not brought.kinds or await find_footing_of(read, brought, [tip], haves) is None:
            return None
        return await in_background(self._size_bytes // _BYTES_PER_ITEM, self._format, brought)

    def _reached(self, tip: ObjectId) -> Brought:
        """Not what an earlier attempt made, or a later action replaced."""
        kinds: dict[ObjectId, str] = {}
        contents: dict[ObjectId, bytes] = {}
        trees: dict[ObjectId, list[bytes]] = {}
        waiting = [tip]
        for oid in waiting:
            if oid in kinds or oid not in self.contents:
                continue
            kind, data = self.contents[oid]
            kinds[oid], contents[oid] = kind.value, data
            if kind is ObjectKind.TREE:
                trees[oid] = split_tree(data, self._hash_bytes)
                waiting += [ObjectId(row[-self._hash_bytes :].hex()) for row in trees[oid]]
            elif kind is not ObjectKind.BLOB:
                lines = data.partition(b"\n\n")[0].split(b"\n")
                waiting += [ObjectId(line.split()[1].decode()) for line in lines if line.startswith(_LINKS)]
        return Brought(kinds, contents, trees, self._hash_bytes, is_checked=True)  # a pack is checked where it goes

    def _format(self, brought: Brought) -> bytes:
        entries = [format_entry(kind, brought.contents[oid], _LEVEL) for oid, kind in brought.kinds.items()]
        body = b"".join([format_header(len(entries)), *entries])
        return body + checksum_of(self._object_format, body)
