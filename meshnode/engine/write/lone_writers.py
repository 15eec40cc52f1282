"""Tells when the writes of a repository come one after the other: the node that has the client leads them itself then, and saves the hop.

    a small push comes --> did the last one through this node meet no other write, and was the record's last round one write?
                           yes, the third time in a row: led here          no: by the repository's usual leader, and counted anew

A node that has not had a push of the repository yet goes by the record for the first two times: behind a proxy each node would else
count to three by itself. So writes that come together queue in one place. A wrong guess costs one of two rounds a second try, which is the usual leader's; the
node whose round won has met the other one as a voter. A large pack would lose each try against a quick writer's small ones, so nothing is
led here while one comes from another node.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from meshnode.base.ids import Generation, RepositoryId
from meshnode.base.lru import LruCache
from meshnode.base.structs import struct
from meshnode.core.record import Record
from meshnode.core.round import Round, may_be_shared
from meshnode.ports import PushOutcome

IN_A_ROW: Final = 3
REPOSITORIES_MAX: Final = 10_000


@struct()
class _Push:
    """The last one through this node."""

    outcome: PushOutcome
    """What became of it, or will."""
    found: Generation
    """Where the repository stood when it came."""
    in_a_row: int
    """How many before it met nobody."""


class LoneWriters:
    """The last push through this node to each repository."""

    def __init__(self) -> None:
        self._last: LruCache[RepositoryId, _Push] = LruCache(REPOSITORIES_MAX)
        self._foreign_packs: Counter[RepositoryId] = Counter()

    def enter(self, record: Record, outcome: PushOutcome) -> int:
        """Note a push that comes now, whose `outcome` is filled in at its end; how many before it, in a row, met nobody."""
        last, in_a_row = self._last.get(record.repository), 0
        is_single = record.round_id is not None and not may_be_shared(record.round_id)
        if record.repository in self._foreign_packs:
            in_a_row = 0
        elif last is None:
            in_a_row = 0 if any(map(may_be_shared, record.recent)) else IN_A_ROW - 1
        elif last.outcome.generation == last.found + 1 and is_single:
            in_a_row = last.in_a_row + 1
        self._last.put(record.repository, _Push(outcome, record.generation, in_a_row))
        return in_a_row

    def has_one(self, repository: RepositoryId) -> bool:
        """Whether the last push through this node was a lone writer's."""
        last = self._last.peek(repository)
        return last is not None and last.in_a_row >= IN_A_ROW

    @contextmanager
    def foreign_pack(self, repository: RepositoryId) -> Iterator[None]:
        """The time in which another node sends the pack of a round, up to the vote on it."""
        self._foreign_packs[repository] += 1
        try:
            yield
        finally:
            self._foreign_packs -= Counter([repository])

    def note_foreign(self, round_: Round) -> None:
        """Note a round that another node leads."""
        last = self._last.peek(round_.repository)
        if last is not None and last.in_a_row >= IN_A_ROW and round_.base_generation <= last.found:
            self._last.put(round_.repository, _Push(PushOutcome(), last.found, 0))
