"""Tells when all writes of a repository come through this node, one after the other: it leads them itself then, and saves the hop.

    a small push comes --> is the record's last round the last push that came here, and nobody else's with it?
                           yes, the third time in a row: led here          no: by the repository's usual leader, and counted anew

So writes that come through several nodes, or together, queue in one place. A wrong guess costs one of two rounds a second try.
"""

from __future__ import annotations

from typing import Final

from meshnode.base.ids import RepositoryId
from meshnode.base.lru import LruCache
from meshnode.core.record import Record
from meshnode.core.round import may_be_shared
from meshnode.ports import PushOutcome

IN_A_ROW: Final = 3
REPOSITORIES_MAX: Final = 10_000


class LoneWriters:
    """The last push through this node to each repository."""

    def __init__(self) -> None:
        self._last: LruCache[RepositoryId, tuple[PushOutcome, int]] = LruCache(REPOSITORIES_MAX)
        """What became of it, or will, and how many before it followed each other."""

    def enter(self, record: Record, outcome: PushOutcome) -> bool:
        """Note a push that comes now, whose `outcome` is filled in at its end; whether to lead it here."""
        last, in_a_row = self._last.get(record.repository) or (outcome, 0)
        is_single = record.round_id is not None and not may_be_shared(record.round_id)
        in_a_row = in_a_row + 1 if last.generation == record.generation and is_single else 0
        self._last.put(record.repository, (outcome, in_a_row))
        return in_a_row >= IN_A_ROW
