"""The few small objects of a workshop that git has not had to see: they are in memory, and go into a round from there."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.base.ids import ObjectId
from meshnode.git.replica.journal import HASH_BYTES
from meshnode.git.replica.object_checks import split_tree
from meshnode.git.replica.object_ids import object_id
from meshnode.git.replica.pack_parser import CONTENT_BYTES_MAX, OBJECTS_MAX
from meshnode.ports import Built, BuiltObject, ObjectKind

BYTES_MAX: Final = CONTENT_BYTES_MAX
"""As much as a small push may inflate to."""
_LINKS: Final = (b"tree ", b"parent ", b"object ")

Content = tuple[ObjectKind, bytes]


class HeldObjects:
    """Objects by their ids."""

    def __init__(self, object_format: str) -> None:
        self._object_format = object_format
        self._hash_bytes = HASH_BYTES[object_format]
        self._size_bytes = 0
        self.contents: Final[dict[ObjectId, Content]] = {}
        self.edited: Final[set[ObjectId]] = set()
        """Files that have taken the place of others."""

    def add(self, contents: Sequence[Content]) -> list[ObjectId] | None:
        """Hold more; their ids, in order. None, and none of them is held, where there is no room or git has to judge one."""
        size_bytes = self._size_bytes + sum(len(data) for _, data in contents)
        if size_bytes > BYTES_MAX or len(self.contents) + len(contents) > OBJECTS_MAX:
            return None
        try:
            oids = [object_id(self._object_format, kind.value, data) for kind, data in contents]
        except Corrupt:
            return None
        self.contents.update(zip(oids, contents, strict=True))
        self._size_bytes = size_bytes
        return oids

    def reached(self, tip: ObjectId) -> Built:
        """Those that `tip` leads to: not what an earlier attempt made, or a later action replaced."""
        length = self._hash_bytes
        found: dict[ObjectId, BuiltObject] = {}
        waiting = [tip] if tip in self.contents else []
        for oid in waiting:
            if oid in found:
                continue
            kind, data = self.contents[oid]
            found[oid] = BuiltObject(kind, data, kind is ObjectKind.TREE or oid in self.edited)
            if kind is ObjectKind.TREE:
                links = [row[-length:].hex() for row in split_tree(data, length)]
            elif kind is ObjectKind.BLOB:
                continue
            else:
                lines = data.partition(b"\n\n")[0].split(b"\n")
                links = [line.split()[1].decode() for line in lines if line.startswith(_LINKS)]
            waiting += [ObjectId(link) for link in links if link in self.contents]
        return found
