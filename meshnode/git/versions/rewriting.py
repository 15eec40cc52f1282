"""Writes packs anew, with deltas in the place of whole objects.

    pack 1: a1 x      pack 2: a2 y      pack 3: a3      ->      pack 1: x      pack 2: y      pack 3: a3, a2 on a3, a1 on a2

Git takes over a delta that it finds, without reading what it makes. A delta must lie in one pack with its base, and git tries no two
whole objects of one pack against each other: so the packs stay apart, and each chain goes to where its whole object is.
"""

from __future__ import annotations

import os
import zlib
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate, chain
from pathlib import Path
from typing import BinaryIO, Final

from meshnode.git.disk import durable
from meshnode.git.disk.pacing import paced
from meshnode.git.replica.pack_format import HASHES, format_header, format_index
from meshnode.git.replica.packs import PACK_HEADER_BYTES
from meshnode.git.versions.pack_set import PackSet, Stored

_PIECE_BYTES: Final = 1 << 20


def rewrite(
    packs: PackSet,
    deltas: Mapping[int, Mapping[bytes, bytes]],
    directory: Path,
    names: Sequence[str],
    object_format: str,
) -> None:
    """Put new packs in the place of those that gain or lose entries. Wherever this ends, the directory has every object."""
    moved = {oid for entries in deltas.values() for oid in entries}
    replaced = []
    for number in sorted(packs.plain):
        kept = [one for one in packs.entries[number] if one.oid not in moved]
        if number in deltas or len(kept) < len(packs.entries[number]):
            _write(packs, kept, deltas.get(number, {}), directory / f"{names[number]}-edited", object_format)
            replaced.append(names[number])
    for name in replaced:
        durable.rename(directory / f"{name}.idx", directory / f"{name}.replaced")  # the name is what keeps its room


def _write(
    packs: PackSet, kept: Sequence[Stored], added: Mapping[bytes, bytes], name: Path, object_format: str
) -> None:
    """What is kept has the checksums that it had: git holds it to them."""
    oids = [*(one.oid for one in kept), *added]
    checksums = [*(one.checksum for one in kept), *map(zlib.crc32, added.values())]
    starts = accumulate([*(one.end - one.start for one in kept), *map(len, added.values())], initial=PACK_HEADER_BYTES)
    digest = HASHES[object_format](usedforsecurity=False)
    with _create(f"{name}.pack") as file:
        pieces = chain([format_header(len(oids))], _pieces(packs, kept), added.values())
        # It need never be durable, but the next checkpoint would write all of it in one go.
        for piece in paced(pieces, f"{name}.pack", do_others_write=lambda: True):
            digest.update(piece)
            file.write(piece)
        file.write(digest.digest())
    with _create(f"{name}.tmp") as file:
        file.write(format_index(sorted(zip(oids, checksums, starts, strict=False)), digest.digest(), object_format))
    durable.rename(f"{name}.tmp", f"{name}.idx")


def _create(path: str) -> BinaryIO:
    return os.fdopen(durable.create(path, os.O_WRONLY | os.O_EXCL), "wb", _PIECE_BYTES)


def _pieces(packs: PackSet, entries: Sequence[Stored]) -> Iterator[bytes]:
    for one in entries:
        for at in range(one.start, one.end, _PIECE_BYTES):
            yield packs.files[one.pack].between(at, min(at + _PIECE_BYTES, one.end))
