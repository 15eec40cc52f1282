"""Says whether any reference holds an id, for one generation after the other, at the cost of what changed and not of all references."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import chain
from typing import Final

CHANGES_MAX: Final = 2_048
"""Values whose counts are kept beside the shared ones; they are copied for each generation."""


class Tally(Collection[str]):
    """Values, each of which was counted once or more. Never changed after it is made."""

    __slots__ = ("_changed", "_shared", "_size")

    def __init__(self, shared: Mapping[str, int], changed: Mapping[str, int], size: int) -> None:
        """`changed` has the counts that are not as in `shared`, 0 among them."""
        self._shared = shared
        self._changed = changed
        self._size = size

    @classmethod
    def of(cls, values: Iterable[str]) -> Tally:
        """Count values."""
        counts = Counter(values)
        return cls(counts, {}, len(counts))

    def after(self, gone: Iterable[str], come: Iterable[str]) -> Tally:
        """With one less of each that is `gone`, which was counted, and one more of each that has `come`."""
        shared, changed, size = self._shared, dict(self._changed), self._size
        steps = Counter(come)
        steps.subtract(gone)
        for value, step in steps.items():
            first = shared.get(value, 0)
            before = changed.pop(value, first)
            if before + step != first:
                changed[value] = before + step
            size += bool(before + step) - bool(before)
        if len(changed) <= CHANGES_MAX:
            return Tally(shared, changed, size)
        counts = {**shared, **changed}
        for value in [value for value, count in changed.items() if not count]:
            del counts[value]
        return Tally(counts, {}, size)

    def __contains__(self, value: object) -> bool:
        if not isinstance(value, str):
            return False
        count = self._changed.get(value)
        return value in self._shared if count is None else count > 0

    def __iter__(self) -> Iterator[str]:
        changed = self._changed
        kept = (value for value in self._shared if value not in changed)
        return chain(kept, (value for value, count in changed.items() if count))

    def __len__(self) -> int:
        return self._size
