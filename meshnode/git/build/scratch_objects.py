"""The objects on a workshop's disk: loose where few are written together, else a pack, since a file costs more than its content.

They are deflated quickly and never synced: what is worth keeping leaves a workshop as a pack that git makes anew.
"""

from __future__ import annotations

import zlib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from meshnode.base.errors import Corrupt
from meshnode.base.ids import ObjectId
from meshnode.git.build.held_objects import Content
from meshnode.git.build.loose import id_of, read_loose, write_loose
from meshnode.git.replica.deflating import deflate
from meshnode.git.replica.pack_format import format_entry_header
from meshnode.git.replica.pack_parser import CODES
from meshnode.git.replica.pack_writer import write_pack
from meshnode.ports import ObjectKind

PACKED_MIN: Final = 32
"""Objects that are worth a pack: git searches each pack for each object."""
PACKED_BYTES_MAX: Final = 32 << 10
"""A longer object is worth a file."""


class _Packed(NamedTuple):
    """Where an object's deflated content lies."""

    kind: ObjectKind
    pack: Path
    start: int
    end: int


class ScratchObjects:
    """One directory of objects. Its methods wait for the disk, one at a time, and raise OSError."""

    def __init__(self, directory: Path, object_format: str) -> None:
        self._directory = directory
        self._object_format = object_format
        self._packed: dict[ObjectId, _Packed] = {}

    @property
    def has_packs(self) -> bool:
        """Whether there are entries that git would take over as they are, with no search for deltas between them."""
        return bool(self._packed)

    def write(self, known: Mapping[ObjectId, Content], contents: Sequence[Content]) -> list[ObjectId]:
        """Write objects whose ids are `known`, and others; the ids of these, in order."""
        oids = [id_of(self._object_format, *content) for content in contents]
        given = (*known.items(), *zip(oids, contents, strict=True))
        new = {oid: content for oid, content in given if oid not in self._packed}
        short = {oid: content for oid, content in new.items() if len(content[1]) <= PACKED_BYTES_MAX}
        if len(short) >= PACKED_MIN:
            self._write_pack(short)
        for oid, content in new.items():
            if oid not in self._packed:
                write_loose(self._directory, oid, *content)
        return oids

    def read(self, oid: ObjectId) -> Content | None:
        """An object that was written here, also by git; None for another. Raises Corrupt."""
        found = self._packed.get(oid)
        if found is None:
            return read_loose(self._directory, oid)
        with found.pack.open("rb") as file:
            file.seek(found.start)
            try:
                return found.kind, zlib.decompress(file.read(found.end - found.start))
            except zlib.error as error:
                raise Corrupt("packed object is damaged", oid=oid) from error

    def _write_pack(self, contents: Mapping[ObjectId, Content]) -> None:
        headers = {oid: format_entry_header(CODES[kind.value], len(data)) for oid, (kind, data) in contents.items()}
        entries = {oid: headers[oid] + deflate(data) for oid, (_, data) in contents.items()}
        pack = write_pack(entries, self._object_format)
        path = self._directory / "pack" / f"pack-{pack.fix.pack_id}.pack"
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(pack.data)
        path.with_suffix(".idx").write_bytes(pack.index)
        at = len(pack.fix.header)
        for oid, entry in entries.items():
            self._packed[oid] = _Packed(contents[oid][0], path, at + len(headers[oid]), at + len(entry))
            at += len(entry)
