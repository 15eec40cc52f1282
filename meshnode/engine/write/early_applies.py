"""Has a node that hands pushes on apply the last shared round while their leader checks them.

Word of a published round comes with the next one, whose vote would wait for the apply. But each push that comes in reads the record,
which says the same.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from meshnode.base.errors import MeshError
from meshnode.base.ids import Generation, RepositoryId
from meshnode.base.lru import LruCache
from meshnode.core.record import Record
from meshnode.core.round import may_be_shared
from meshnode.engine.replica.replicas import Replicas
from meshnode.ports import Clock

PAUSE_MS: Final = 10
"""Pushes that come with the first one are handed on before."""
REPOSITORIES_MAX: Final = 1_000


class EarlyApplies:
    """Begins one apply for each generation that pushes have seen."""

    def __init__(self, replicas: Replicas, clock: Clock) -> None:
        self._replicas = replicas
        self._clock = clock
        self._seen: LruCache[RepositoryId, Generation] = LruCache(REPOSITORIES_MAX)

    def note(self, record: Record) -> None:
        """Note the record that a push was handed on by."""
        is_shared = record.round_id is not None and may_be_shared(record.round_id)
        if is_shared and self._seen.get(record.repository) != record.generation:
            self._seen.put(record.repository, record.generation)
            self._replicas.begin("apply-early", self._apply(record))

    async def _apply(self, record: Record) -> None:
        await self._clock.sleep(PAUSE_MS)
        with suppress(MeshError):  # the next vote meets the same, and tells of it
            await self._replicas.catch_up_with(record)
