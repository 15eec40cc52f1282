"""Keeps answers that are made of references: many clients ask the same of one generation."""

from __future__ import annotations

import threading
import weakref
from collections.abc import Callable, Hashable
from typing import Final

from meshnode.base.lru import LruCache
from meshnode.ports import RefsSnapshot

ENTRIES_MAX: Final = 1_024
"""A limit beside that in bytes, for the many small repositories."""


class RenderedCache:
    """Bytes made of a snapshot, the last used ones, bounded in number and size; keeps no snapshot alive.

    For any thread: who has a long list to advertise may do that beside the loop.
    """

    def __init__(self, bytes_max: int) -> None:
        self._lock = threading.Lock()
        self._entries: LruCache[tuple[int, Hashable], tuple[weakref.ref[RefsSnapshot], bytes]] = LruCache(
            bytes_max, weigh=lambda _, entry: len(entry[1]), entries_max=ENTRIES_MAX
        )
        self._making: dict[tuple[int, Hashable], threading.Lock] = {}

    def find(self, snapshot: RefsSnapshot, arguments: Hashable) -> bytes | None:
        """What was kept; None where nothing is."""
        with self._lock:
            found = self._entries.get((id(snapshot), arguments))
        if found is None or found[0]() is not snapshot:  # an id comes again once its snapshot is gone
            return None
        return found[1]

    def keep(self, snapshot: RefsSnapshot, arguments: Hashable, data: bytes) -> None:
        """Keep an answer, unless it is longer than all may be."""
        with self._lock:
            self._entries.put((id(snapshot), arguments), (weakref.ref(snapshot), data))

    def find_or_make(self, snapshot: RefsSnapshot, arguments: Hashable, make: Callable[[], bytes]) -> bytes:
        """Threads that want the same wait for the first: writers that were answered together come back together."""
        key = id(snapshot), arguments
        with self._making.setdefault(key, threading.Lock()):
            try:
                data = self.find(snapshot, arguments)
                if data is None:
                    self.keep(snapshot, arguments, data := make())
                return data
            finally:
                self._making.pop(key, None)
