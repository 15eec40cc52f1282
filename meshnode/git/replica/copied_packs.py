"""Makes one pack of several by putting their entries one behind the other, as they are.

A delta names its base by distance or by id, and means the same in the new place. Git, told to search nothing, still walks every tree
to learn the names of files, and takes three times as long.

Source: gitformat-pack(5).
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.git.disk import durable
from meshnode.git.disk.file_bytes import FileBytes
from meshnode.git.disk.files import read_file, write_file
from meshnode.git.disk.pacing import paced
from meshnode.git.replica.merged_index import MergedIndex
from meshnode.git.replica.pack_format import HASHES, end_index, format_header
from meshnode.git.replica.packs import PACK_HEADER_BYTES

OBJECTS_MAX: Final = 100_000
"""Their places are held in memory, some 200 bytes each."""
BYTES_MAX: Final = 256 << 20
"""A second's work on a quick disk, which nothing breaks off."""
_PIECE_BYTES: Final = 1 << 20
_MODE: Final = 0o444


def copy_packs(
    directory: Path, names: Sequence[str], place: Path, object_format: str, do_others_write: Callable[[], bool]
) -> str:
    """Write packs of a directory, within the limits above, as one into `place`, with durable bytes; its name.

    "" where git must do it: two have an object in common, or a file is not what its checksum says. Something may be left in `place` then.
    """
    draft, merged, shift = place / "copy", MergedIndex(object_format), 0
    sources: list[Iterator[bytes]] = []
    try:
        for name in names:
            size = os.stat(path := f"{directory}/{name}.pack").st_size
            trailer = merged.add(read_file(f"{directory}/{name}.idx") or b"", shift)
            sources.append(_entries(path, size, trailer, object_format))
            shift += size - PACK_HEADER_BYTES - len(trailer)
            if not 0 <= shift <= BYTES_MAX:
                return ""
        if (tables := merged.tables()) is None:
            return ""
        pieces = chain([format_header(merged.count)], *sources)
        trailer = _write(draft, paced(pieces, draft, do_others_write), object_format)
    except Corrupt:
        return ""
    made = f"pack-{trailer.hex()}"
    durable.rename(draft, place / f"{made}.pack")
    write_file(place / f"{made}.idx", end_index(tables, trailer, object_format), mode=_MODE)
    return made


def _entries(path: str, size: int, trailer: bytes, object_format: str) -> Iterator[bytes]:
    """All between a pack's header and its checksum, in pieces. Raises Corrupt."""
    digest, end = HASHES[object_format](usedforsecurity=False), size - len(trailer)
    with FileBytes(path) as file:
        for at in range(0, end, _PIECE_BYTES):
            piece = file[at : min(at + _PIECE_BYTES, end)]
            digest.update(piece)
            yield piece if at else piece[PACK_HEADER_BYTES:]
        if not digest.digest() == file[max(end, 0) : size] == trailer:
            raise Corrupt("pack is not what its checksum says")


def _write(path: Path, pieces: Iterator[bytes], object_format: str) -> bytes:
    """Write a pack and sync it; the checksum that it was given."""
    digest, at = HASHES[object_format](usedforsecurity=False), 0
    descriptor = durable.create(path, os.O_WRONLY | os.O_TRUNC, _MODE)
    try:
        for piece in pieces:
            digest.update(piece)
            durable.write(descriptor, path, piece, at)
            at += len(piece)
        durable.write(descriptor, path, digest.digest(), at)
        durable.sync(descriptor, path)
    finally:
        os.close(descriptor)
    return digest.digest()
