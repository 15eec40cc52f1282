"""Makes the index of a pack that is several others, one behind the other, out of theirs.

An index has a table each of ids, checksums and offsets. They are turned into rows of bytes, which sort as their ids do, and back. That
takes half the time of tuples, and the node's loop waits for the interpreter meanwhile.

Source: gitformat-pack(5), index version 2.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Iterator
from itertools import chain
from struct import Struct
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.git.replica.journal import HASH_BYTES
from meshnode.git.replica.pack_format import checksum_of, format_tables
from meshnode.git.replica.pack_names import HEAD_BYTES, NAMES_AT_ONCE, count_in

_WORD: Final = 4
"""Bytes of a checksum and of an offset; those of an id are a multiple."""


class MergedIndex:
    """For a pack below 2 GiB."""

    def __init__(self, object_format: str) -> None:
        self._format = object_format
        self._length = HASH_BYTES[object_format]
        self._words = self._length // _WORD + 2
        """Of a row."""
        self._rows: list[tuple[bytes, ...]] = []
        self.count = 0
        """Objects so far."""

    def add(self, index: bytes, shift: int) -> bytes:
        """Take the index of a pack whose entries come to lie `shift` bytes further on; the checksum that this pack has to end with.

        Raises Corrupt: it is damaged, or names offsets from 2 GiB on.
        """
        length, words, count = self._length, self._words, count_in(index, "index")
        checksums_at = HEAD_BYTES + count * length
        starts_at, end = checksums_at + count * _WORD, checksums_at + 2 * count * _WORD
        if len(index) != end + 2 * length or checksum_of(self._format, index[:-length]) != index[-length:]:
            raise Corrupt("pack index is damaged, or has long offsets")
        if not index[starts_at:end:_WORD].isascii():
            raise Corrupt("pack index names long offsets that it lacks")
        starts = int.from_bytes(index[starts_at:end]) + int.from_bytes(shift.to_bytes(_WORD) * count)  # none carries
        rows, names = array("I", bytes(count * words * _WORD)), array("I", index[HEAD_BYTES:checksums_at])
        for word in range(words - 2):
            rows[word::words] = names[word :: words - 2]
        rows[words - 2 :: words] = array("I", index[checksums_at:starts_at])
        rows[words - 1 :: words] = array("I", starts.to_bytes(count * _WORD))
        self._rows.append(Struct(f"{words * _WORD}s" * count).unpack(rows))
        self.count += count
        return index[end:-length]

    def tables(self) -> bytes | None:
        """The new index but for its end; None where two packs have an object in common."""
        names: list[bytes] = []
        checksums, starts, words = array("I"), array("I"), self._words
        for rows in self._sorted():
            joined = b"".join(rows)
            some = Struct(f"{self._length}s{2 * _WORD}x" * len(rows)).unpack(joined)
            if len(set(some)) < len(some):
                return None
            names += some
            cells = array("I", joined)
            checksums += cells[words - 2 :: words]
            starts += cells[words - 1 :: words]
        return format_tables(names, checksums.tobytes() + starts.tobytes())

    def _sorted(self) -> Iterator[list[bytes]]:
        """All rows, some at a time by their first bytes: no other thread runs during a sort."""
        step = max(256 * NAMES_AT_ONCE // (self.count + 1), 1)
        begins = [0] * len(self._rows)
        for first in range(step, 256 + step, step):
            ends = [bisect_left(rows, bytes([first])) if first < 256 else len(rows) for rows in self._rows]
            yield sorted(chain.from_iterable(map(tuple.__getitem__, self._rows, map(slice, begins, ends))))
            begins = ends
