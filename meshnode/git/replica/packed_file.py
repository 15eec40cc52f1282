"""Says what packed-refs holds of single references, and reads a few blocks of it for each, however long it is.

Source: git's refs/packed-backend.c (`find_reference_location`); the header as git writes it.
"""

from __future__ import annotations

import re
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.git.disk.file_bytes import BLOCK_BYTES, Sliceable
from meshnode.git.replica.packed_lines import PackedLines

HEADER: Final = b"# pack-refs with: peeled fully-peeled sorted \n"
_PARTS_MIN: Final = 3
"""Fewest parts of a name that is a reference: "refs/heads" is none that others could be in the way of."""
_NEXT: Final = re.compile(rb"\n([0-9a-f]+ ([^\n]+)\n)")
_NEAR_BYTES: Final = 2 * BLOCK_BYTES + 2


class PackedFile:
    """An open one. All raise Corrupt where it is not sorted as git writes it today, or they come upon what is no reference."""

    def __init__(self, data: Sliceable) -> None:
        if len(data) and data[: len(HEADER)] != HEADER:
            raise Corrupt("packed-refs does not say that it is sorted")
        self._data = data
        self._middles: dict[int, tuple[bytes, int, int]] = {}
        """The name, beginning and end of the first reference behind a place: all searches begin at the same ones."""

    def value(self, name: bytes) -> bytes | None:
        """Where a reference is; None where it is not there."""
        return PackedLines(self._near(name), [name]).value(name)

    def is_in_the_way(self, name: bytes) -> bool:
        """Whether a reference needs this one's name as a directory, or is what this one needs as a directory."""
        parts = name.split(b"/")
        above = (b"/".join(parts[:length]) for length in range(_PARTS_MIN, len(parts)))
        return PackedLines(self._near(name + b"/"), []).has_below(name) or any(map(self.value, above))

    def _near(self, name: bytes) -> bytes:
        """Whole lines, with the first reference that is not before `name` among them."""
        low, high = len(HEADER), len(self._data)
        while high - low > _NEAR_BYTES:
            there, start, end = self._behind((low + high) // 2)
            low, high = (start, high) if there < name else (low, end)
        return self._data[low:high] if low < high else b""

    def _behind(self, place: int) -> tuple[bytes, int, int]:
        if place not in self._middles:
            found = _NEXT.search(self._data[place : place + BLOCK_BYTES])
            if found is None:
                raise Corrupt("packed-refs has a damaged line")
            self._middles[place] = found[2], place + found.start(1), place + found.end(1)
        return self._middles[place]
