"""Loose objects of a workshop, written and read without a git process.

Source: gitformat-loose(5) (git's object-file.c), git-hash-object(1).
"""

from __future__ import annotations

import zlib
from pathlib import Path
from typing import BinaryIO, Final

from isal import isal_zlib

from meshnode.base.errors import Corrupt
from meshnode.base.ids import ObjectId
from meshnode.git.disk.files import read_file
from meshnode.git.replica.deflating import deflate
from meshnode.git.replica.pack_format import HASHES, checksum_of
from meshnode.ports import ObjectKind
from meshnode.presence import is_there

_LEVEL: Final = 1
"""Compression of loose objects; whoever packs them deflates anew anyway."""
_PIECE_BYTES: Final = 256 << 10


def id_of(object_format: str, kind: ObjectKind, data: bytes) -> ObjectId:
    """The id of an object; git looks for a collision when the object leaves the workshop."""
    return ObjectId(checksum_of(object_format, _header(kind, len(data)) + data).hex())


def write_loose(objects: Path, oid: ObjectId, kind: ObjectKind, data: bytes) -> None:
    """Write an object held in memory, unless it is there."""
    path = _path(objects, oid)
    if not is_there(path):
        _put(path, deflate(_header(kind, len(data)) + data))


def write_loose_blob(objects: Path, object_format: str, source: BinaryIO, size: int) -> ObjectId:
    """Write a blob of `size` bytes from a file, piece by piece."""
    header = _header(ObjectKind.BLOB, size)
    digest = HASHES[object_format](header, usedforsecurity=False)
    squeeze = isal_zlib.compressobj(_LEVEL)
    temporary = objects / "large.tmp"
    with temporary.open("wb") as file:
        file.write(squeeze.compress(header))
        while piece := source.read(_PIECE_BYTES):
            digest.update(piece)
            file.write(squeeze.compress(piece))
        file.write(squeeze.flush())
    oid = ObjectId(digest.hexdigest())
    path = _path(objects, oid)
    path.parent.mkdir(exist_ok=True)
    temporary.rename(path)
    return oid


def read_loose(objects: Path, oid: ObjectId) -> tuple[ObjectKind, bytes] | None:
    """An object that lies here loose, None for another. Raises Corrupt."""
    packed = read_file(_path(objects, oid))
    if packed is None:
        return None
    try:
        header, _, data = zlib.decompress(packed).partition(b"\0")
        return ObjectKind(header.partition(b" ")[0].decode()), data
    except (zlib.error, ValueError) as error:
        raise Corrupt("loose object is damaged", oid=oid) from error


def _header(kind: ObjectKind, size: int) -> bytes:
    return b"%b %d\0" % (kind.value.encode(), size)


def _path(objects: Path, oid: ObjectId) -> Path:
    return objects / oid[:2] / oid[2:]


def _put(path: Path, data: bytes) -> None:
    path.parent.mkdir(exist_ok=True)
    temporary = path.with_name(f"tmp-{path.name}")
    try:
        temporary.write_bytes(data)
        temporary.replace(path)
    except OSError:
        temporary.unlink(missing_ok=True)
        raise
