"""The objects on a workshop's disk: loose where few are written together, else a pack, since a file costs more than its content.

They are deflated quickly and never synced: what is worth keeping leaves a workshop as a pack that git makes anew.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from meshnode.base.ids import ObjectId
from meshnode.git.build.held_objects import Content
from meshnode.git.build.loose import id_of, read_loose, write_loose
from meshnode.git.replica.journal import HASH_BYTES
from meshnode.git.replica.pack_parser import format_entry
from meshnode.git.replica.pack_writer import write_pack
from meshnode.git.replica.packs import open_pack
from meshnode.ports import ObjectKind

PACKED_MIN: Final = 32
"""Objects that are worth a pack: git searches each pack for each object."""
PACKED_BYTES_MAX: Final = 32 << 10
"""A longer object is worth a file."""


class ScratchObjects:
    """One directory of objects. Its methods wait for the disk, one at a time, and raise OSError."""

    def __init__(self, directory: Path, object_format: str) -> None:
        self._directory = directory
        self._object_format = object_format
        self._packed: dict[ObjectId, Path] = {}
        """The pack of each object that is in one."""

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
        path = self._packed.get(oid)
        if path is None:
            return read_loose(self._directory, oid)
        with open_pack(path, path.with_suffix(".idx"), HASH_BYTES[self._object_format]) as pack:
            data = pack.read(oid, bytes_max=PACKED_BYTES_MAX)
            return ObjectKind(pack.kind_of(oid)), data

    def _write_pack(self, contents: Mapping[ObjectId, Content]) -> None:
        entries = {oid: format_entry(kind.value, data) for oid, (kind, data) in contents.items()}
        pack = write_pack(entries, self._object_format)
        path = self._directory / "pack" / f"pack-{pack.fix.pack_id}.pack"
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(pack.data)
        path.with_suffix(".idx").write_bytes(pack.index)
        self._packed |= dict.fromkeys(contents, path)
