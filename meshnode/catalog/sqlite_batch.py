"""Decides transactions that share a commit, one after the other and in memory: what the file is to be after all of them.

Each statement costs its thread several turns at the interpreter while other processes wait for the file, so a batch is read with one
and written with three (`sqlite_file.py`), however many transactions it has.
"""

from __future__ import annotations

from collections.abc import Sequence

from meshnode.ports import Compare, Delete, Put

Transaction = tuple[Sequence[Compare], Sequence[Put | Delete]]


def keys_to_know(transactions: Sequence[Transaction]) -> list[str]:
    """The keys whose revisions decide what comes of these."""
    compared = [compare.key for compares, _ in transactions for compare in compares]
    deleted = [write.key for _, writes in transactions for write in writes if isinstance(write, Delete)]
    return list(dict.fromkeys((*compared, *deleted)))


class Batch:
    """Changes that are not written yet."""

    def __init__(self, revision: int, revisions: dict[str, int]) -> None:
        """`revisions`: of those of `keys_to_know` that are there at the file's `revision`."""
        self.revision = revision
        self._revisions = revisions
        self.puts: dict[str, tuple[Put, int]] = {}
        """What keys are to hold, and since which revision."""
        self.deleted: set[str] = set()
        self.changes: list[tuple[int, str]] = []

    def holds(self, compares: Sequence[Compare]) -> bool:
        """Whether all compares hold after what was applied so far."""
        return all(self._revisions.get(compare.key, 0) == compare.revision for compare in compares)

    def apply(self, writes: Sequence[Put | Delete]) -> int:
        """The revision after these writes: a new one, unless they change nothing."""
        changing = [write for write in writes if isinstance(write, Put) or write.key in self._revisions]
        self.revision += bool(changing)
        for write in changing:
            self.changes.append((self.revision, write.key))
            if isinstance(write, Put):
                self._revisions[write.key] = self.revision
                self.puts[write.key] = write, self.revision
                self.deleted.discard(write.key)
            else:
                del self._revisions[write.key]
                self.puts.pop(write.key, None)
                self.deleted.add(write.key)
        return self.revision
