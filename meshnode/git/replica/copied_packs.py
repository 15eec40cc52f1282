"""Makes one pack of several by putting their entries one behind the other, as they are.

A delta names its base by distance or by id, and means the same in the new place. Git, told to search nothing, still walks every tree
to learn the names of files, and takes three times as long.

Source: gitformat-pack(5).
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from itertools import chain
from pathlib import Path
from typing import Final

from meshnode.git.disk import durable
from meshnode.git.disk.files import write_file
from meshnode.git.replica.journal import HASH_BYTES
from meshnode.git.replica.pack_format import HASHES, Placed, checksum_of, format_header, format_index
from meshnode.git.replica.packs import PACK_HEADER_BYTES, open_pack_of

OBJECTS_MAX: Final = 100_000
"""Their places are held in memory, some 200 bytes each."""
BYTES_MAX: Final = 256 << 20
"""A second's work, which nothing breaks off."""
_PIECE_BYTES: Final = 1 << 20
_MODE: Final = 0o444


class _Odd(Exception):
    """Not what is copied here."""


def copy_packs(directory: Path, names: Sequence[str], place: Path, object_format: str) -> str:
    """Write packs of a directory, within the limits above, as one into `place`, with durable bytes; its name.

    "" where git must do it: two have an object in common, or a file is not what its checksum says. Something may be left in `place` then.
    """
    draft = place / "copy"
    try:
        places, trailers = _read_indexes(directory, names, object_format)
        pieces = (_entries(directory / f"{name}.pack", trailers[name], object_format) for name in names)
        trailer = _write(draft, chain([format_header(len(places))], *pieces), object_format)
    except _Odd:
        return ""
    made = f"pack-{trailer.hex()}"
    durable.rename(draft, place / f"{made}.pack")
    write_file(place / f"{made}.idx", format_index(places, trailer, object_format), mode=_MODE)
    return made


def _read_indexes(directory: Path, names: Sequence[str], object_format: str) -> tuple[list[Placed], dict[str, bytes]]:
    """Where the objects come to lie, by their ids; and the checksum that each pack has to end with."""
    length, shift, trailers = HASH_BYTES[object_format], 0, {}
    by_first: list[dict[bytes, Placed]] = [{} for _ in range(256)]  # no other thread runs during a sort
    count = 0
    for name in names:
        index = (directory / f"{name}.idx").read_bytes()
        if checksum_of(object_format, index[:-length]) != index[-length:]:
            raise _Odd
        trailers[name] = index[-2 * length : -length]
        with open_pack_of(b"", index, length) as pack:
            count += pack.count
            starts = pack.starts()
            if max(starts, default=0) >= BYTES_MAX:  # or the number of a long offset
                raise _Odd
            for oid, checksum, start in zip(pack.names(), pack.checksums(), starts, strict=True):
                by_first[oid[0]][oid] = oid, checksum, start + shift
        shift += (directory / f"{name}.pack").stat().st_size - PACK_HEADER_BYTES - length
    places = [some[oid] for some in by_first for oid in sorted(some)]
    if len(places) != count:
        raise _Odd
    return places, trailers


def _entries(path: Path, trailer: bytes, object_format: str) -> Iterator[bytes]:
    """All between a pack's header and its checksum, in pieces."""
    with path.open("rb") as file:
        digest = HASHES[object_format](file.read(PACK_HEADER_BYTES), usedforsecurity=False)
        end = os.fstat(file.fileno()).st_size - len(trailer)
        for at in range(PACK_HEADER_BYTES, end, _PIECE_BYTES):
            piece = file.read(min(_PIECE_BYTES, end - at))
            digest.update(piece)
            yield piece
        if not digest.digest() == file.read() == trailer:
            raise _Odd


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
