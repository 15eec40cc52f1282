"""Remembers which replicas may read whose objects, so that a removal need not look into thousands of forks beside it.

Rule: it may know too many, never too few. A borrower is noted before its `alternates` are written, and forgotten only when its
directory is gone. Those of earlier runs are noted when their partition is read, once.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable

from meshnode.base.ids import PartitionId


class Borrowers:
    """Those of one data directory, by names of directories. Any thread may call."""

    def __init__(self) -> None:
        self.read: set[PartitionId] = set()
        """Homes of which all borrowers are noted."""
        self._of: dict[str, set[str]] = {}
        self._of_any: set[str] = set()
        self._lock = threading.Lock()

    def note(self, borrower: str, lenders: Iterable[str]) -> None:
        """Note that one reads the objects of some others, or is about to."""
        with self._lock:
            for lender in lenders:
                self._of.setdefault(lender, set()).add(borrower)

    def note_unknown(self, borrower: str) -> None:
        """Note one that cannot say whose objects it reads."""
        with self._lock:
            self._of_any.add(borrower)

    def forget(self, borrower: str, lenders: Iterable[str]) -> None:
        """Note that one is gone."""
        with self._lock:
            self._of_any.discard(borrower)
            for lender in lenders:
                left = self._of.get(lender, set())
                left.discard(borrower)
                if not left:
                    self._of.pop(lender, None)

    def of(self, lender: str) -> list[str]:
        """Those that may read its objects."""
        with self._lock:
            return list(self._of_any.union(self._of.get(lender, ())))
