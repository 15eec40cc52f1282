"""Finds and changes a few references among the sorted lines of packed-refs, and looks at no others: there may be tens of thousands.

Source: git's refs/packed-backend.c (`find_reference_location`).
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Final

from meshnode.base.errors import Corrupt

_RECORD: Final = re.compile(rb"([0-9a-f]+) ([^\n]+)\n(?:\^[0-9a-f]+\n)?")
_PEELED: Final = ord("^")


class PackedLines:
    """What the file holds below its header. All raise Corrupt where they come upon something else than a reference."""

    def __init__(self, data: bytes, names: Iterable[bytes]) -> None:
        """`names` are those that are asked for, and changed."""
        if data and not data.endswith(b"\n"):
            raise Corrupt("packed-refs is cut short")
        self._data = data
        self._places: dict[bytes, tuple[int, int]] = {}
        end = 0
        for name in sorted(names):
            _, end = self._places[name] = self._find(name, end)

    def value(self, name: bytes) -> bytes | None:
        """Where one of the names is; None where it is not there."""
        start, end = self._places[name]
        return self._data[start:end].partition(b" ")[0] or None

    def has(self, name: bytes) -> bool:
        """Whether any name is there."""
        start, end = self._find(name, 0)
        return start < end

    def has_below(self, name: bytes) -> bool:
        """Whether a reference needs any name as a directory."""
        start, _ = self._find(name + b"/", 0)
        return start < len(self._data) and self._record_at(start)[2].startswith(name + b"/")

    def changed(self, lines: Mapping[bytes, bytes]) -> list[bytes]:
        """The pieces of all lines, with these in the place of those that each of the names has."""
        pieces, at = [], 0
        for name, (start, end) in self._places.items():
            pieces += [self._data[at:start], lines[name]]
            at = end
        return [*pieces, self._data[at:]]

    def _find(self, name: bytes, low: int) -> tuple[int, int]:
        """Where a name's lines begin and end, or would. The first at `low` is tried first: a round may move most references."""
        data, start, high = self._data, low, len(self._data)
        while low < high:
            found = self._record_at(start)
            if found[2] == name:
                return found.span()
            low, high = (found.end(), high) if found[2] < name else (low, start)
            start = max(low, data.rfind(b"\n", low, (low + high) // 2) + 1)
            if low < start and data[start] == _PEELED:
                start = max(low, data.rfind(b"\n", low, start - 1) + 1)
        return low, low

    def _record_at(self, start: int) -> re.Match[bytes]:
        found = _RECORD.match(self._data, start)
        if found is None:
            raise Corrupt("packed-refs has a damaged line")
        return found
