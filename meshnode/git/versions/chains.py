"""Decides which version of a long file becomes a delta on which.

    a1 <- a2 <- a3 (whole)        each on the one that took its place
          b2 <- b3 on a3          the newest of another branch on one that is whole

So one version of a file is left whole, mostly the newest, and git has only that to read and to find a base for.
"""

from __future__ import annotations

import zlib
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from meshnode.git.replica.pack_deltas import apply_delta
from meshnode.git.replica.pack_format import format_entry_header
from meshnode.git.replica.packs import REF_DELTA
from meshnode.git.versions.deltas import make_delta
from meshnode.git.versions.lineage import Lineage
from meshnode.git.versions.pack_set import OBJECT_BYTES_MAX, PackSet

BYTES_MIN: Final = 8 << 10
"""For a shorter object git is as quick."""
DEPTH_MAX: Final = 20
"""Deltas in a row. Then a version is left whole, and git builds on these up to its own limit of 50."""
HELD_BYTES_MAX: Final = 64 << 20
"""Deltas of a combination; the other objects are left to git."""


class _Version(NamedTuple):
    oid: bytes
    content: bytes
    home: int
    """The pack of the whole object that its chain ends with."""
    depth: int


def find_deltas(packs: PackSet, lineage: Lineage) -> dict[int, dict[bytes, bytes]]:
    """For each pack, the entries that come to it, by their objects' ids. Each is proven to make its object."""
    found: defaultdict[int, dict[bytes, bytes]] = defaultdict(dict)
    room = HELD_BYTES_MAX
    for versions in lineage.files.values():
        long = [oid for oid in reversed(versions) if BYTES_MIN <= packs.size_of(oid) <= OBJECT_BYTES_MAX]
        for version, entry in _deltas_of(packs, long, lineage.next) if len(long) > 1 else ():
            if (room := room - len(entry)) < 0:
                return found
            found[version.home][version.oid] = entry
    return found


def _deltas_of(
    packs: PackSet, versions: Sequence[bytes], following: Mapping[bytes, bytes]
) -> Iterator[tuple[_Version, bytes]]:
    """Each behind its base. No object follows two, so those that follow each other are rows; or circles, which are left alone."""
    known = set(versions)
    before = {following[old]: old for old in versions if following.get(old) in known}
    whole: _Version | None = None
    for newest in [oid for oid in versions if following.get(oid) not in known]:
        base = whole
        oid: bytes | None = newest
        while oid is not None:
            content = packs.read(oid)
            if base is not None and (entry := _entry_on(base, content)):
                base = _Version(oid, content, base.home, base.depth + 1)
                yield base, entry
            else:
                base = whole = _Version(oid, content, packs.objects[oid].pack, 0)
            oid = before.get(oid)


def _entry_on(base: _Version, content: bytes) -> bytes:
    delta = make_delta(base.content, content) if base.depth < DEPTH_MAX else None
    if delta is None or apply_delta(base.content, delta, bytes_max=len(content)) != content:
        return b""
    return format_entry_header(REF_DELTA, len(delta)) + base.oid + zlib.compress(delta)
