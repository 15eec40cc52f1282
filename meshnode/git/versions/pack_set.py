"""Reads the objects of the packs that are to become one."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final, NamedTuple

from isal import isal_zlib

from meshnode.base.errors import Corrupt, TooLarge
from meshnode.base.lru import LruCache
from meshnode.git.replica.pack_deltas import apply_delta
from meshnode.git.replica.packs import KINDS, PackFile, open_pack

OBJECT_BYTES_MAX: Final = 8 << 20
_CACHE_BYTES_MAX: Final = 32 << 20
_CHAIN_MAX: Final = 10_000
"""Git makes none beyond 4,095, so a longer one is a loop."""


class Stored(NamedTuple):
    """One entry."""

    oid: bytes
    pack: int
    """The number of its pack."""
    start: int
    end: int
    checksum: int


class PackSet:
    """Some packs of a directory, open until `held` ends. Where they are damaged, anything may be raised."""

    def __init__(self, held: ExitStack, directory: Path, names: Sequence[str], hash_bytes: int) -> None:
        self.hash_bytes: Final = hash_bytes
        self.files: Final[list[PackFile]] = [
            held.enter_context(open_pack(directory / f"{name}.pack", directory / f"{name}.idx", hash_bytes))
            for name in names
        ]
        self.entries: Final = [_entries_of(number, file) for number, file in enumerate(self.files)]
        """Those of each pack, in their order."""
        self.objects: Final = {one.oid: one for entries in self.entries for one in entries}
        self.plain: Final[set[int]] = set()
        """The packs without a delta, whose entries mean the same anywhere."""
        self.commits: Final[list[bytes]] = []
        self._at = [{one.start: one for one in entries} for entries in self.entries]
        self._made: LruCache[bytes, bytes] = LruCache(_CACHE_BYTES_MAX, weigh=lambda _, content: 100 + len(content))
        for number in range(len(self.files)):
            self._sort_out(number)

    def size_of(self, oid: bytes) -> int:
        """The length of an object in a `plain` pack; 0 for any other."""
        one = self.objects[oid]
        return self.files[one.pack].entry_at(one.start).size if one.pack in self.plain else 0

    def read(self, oid: bytes) -> bytes:
        """What an object says. Raises TooLarge: it, or what it is a delta on, is longer than `OBJECT_BYTES_MAX`."""
        one = self.objects[oid]
        file, deltas = self.files[one.pack], list[tuple[bytes, bytes]]()
        while (content := self._made.get(one.oid)) is None:
            entry = file.entry_at(one.start)
            if entry.size > OBJECT_BYTES_MAX or len(deltas) > _CHAIN_MAX:
                raise TooLarge("object is too large to be read here", size_bytes=entry.size)
            stored = file.between(one.start, one.end)
            if isal_zlib.crc32(stored) != one.checksum:
                raise Corrupt("pack has a damaged entry", offset=one.start)
            content = _inflate(memoryview(stored)[entry.place - one.start :], entry.size)
            if entry.base is None:
                if deltas:
                    self._made.put(one.oid, content)
                break
            deltas.append((one.oid, content))
            one = self._at[one.pack][entry.base]
        for name, delta in reversed(deltas):
            content = apply_delta(content, delta, bytes_max=OBJECT_BYTES_MAX)
            self._made.put(name, content)
        return content

    def _sort_out(self, number: int) -> None:
        """Find the commits of a pack; one that is a delta on what lies behind it, as a thin pack was completed, is missed."""
        file, commits, is_plain = self.files[number], set[int](), True
        for one in self.entries[number]:
            entry = file.entry_at(one.start)
            is_plain = is_plain and entry.kind in KINDS
            if KINDS.get(entry.kind) == "commit" or entry.base in commits:
                commits.add(one.start)
                self.commits.append(one.oid)
        if is_plain:
            self.plain.add(number)


def _entries_of(number: int, file: PackFile) -> list[Stored]:
    rows = sorted(zip(file.starts(), file.names(), file.checksums(), strict=True))
    ends = [start for start, _, _ in rows[1:]] + [file.end]
    return [Stored(oid, number, start, end, checksum) for (start, oid, checksum), end in zip(rows, ends, strict=False)]


def _inflate(data: memoryview, size: int) -> bytes:
    reader = isal_zlib.decompressobj()
    content = reader.decompress(data, size + 1)
    if len(content) != size or not reader.eof:
        raise Corrupt("pack has an entry of another size than it says")
    return content
