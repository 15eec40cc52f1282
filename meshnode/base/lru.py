"""Keeps what was used last, within a bound: for whatever can be made or read again.

With room for two, `put(a) put(b) get(a) put(c)` leaves a and c: b was used longest ago.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Hashable
from typing import Final, Generic, TypeVar

K = TypeVar("K", bound=Hashable)
V = TypeVar("V")


class LruCache(Generic[K, V]):
    """Values, none of them None, by key; the least recently used ones go first.

    Not thread-safe: it lives in one event loop, or behind its owner's lock.
    """

    def __init__(
        self, weight_max: int, *, weigh: Callable[[K, V], int] | None = None, entries_max: int | None = None
    ) -> None:
        """Keep what weighs at most `weight_max` in all, and at most `entries_max` entries where that is given.

        `weigh` tells the weight of an entry, always the same for the same one; whatever it says, none weighs less than 1.
        None: each weighs 1, so that `weight_max` is a number of entries.
        """
        self._weight_max = weight_max
        self._weigh = weigh
        self._entries_max = weight_max if entries_max is None else min(entries_max, weight_max)
        self._weight = 0
        """Counted only where entries are weighed."""
        self._entries: OrderedDict[K, V] = OrderedDict()
        self.peek: Final[Callable[[K], V | None]] = self._entries.get
        """The value kept under a key, None where there is none. Does not count as use: for thousands at once."""

    def get(self, key: K) -> V | None:
        """The value kept under `key`, which counts as use; None where there is none."""
        value = self._entries.get(key)
        if value is not None:
            self._entries.move_to_end(key)
        return value

    def put(self, key: K, value: V) -> None:
        """Keep a value in place of the one before. What is too heavy for the whole cache is not kept."""
        entries, weigh = self._entries, self._weigh
        if weigh is None:
            entries[key] = value
            entries.move_to_end(key)
        else:
            self.drop(key)
            weight = weigh(key, value) or 1
            if weight > self._weight_max:
                return
            entries[key] = value
            self._weight += weight
        while self._weight > self._weight_max or len(entries) > self._entries_max:
            self.drop(next(iter(entries)))

    def drop(self, key: K) -> None:
        """Forget a key. Idempotent."""
        value = self._entries.pop(key, None)
        if value is not None and self._weigh is not None:
            self._weight -= self._weigh(key, value) or 1
