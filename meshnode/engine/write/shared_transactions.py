"""Transactions that come in one turn of the loop go to the catalog as one: rounds that had their votes together are published together.

    all conditions, all writes --> they hold --> each has the revision
                               +-> one does not: nothing is written --> each goes by itself
                               +-> no answer, or no catalog: the same for each

Rule: none of them writes a key that another one names. So together they do what they would do one after the other, in any order.
Nobody waits for a request that is under way: a member of etcd that hangs keeps only those who asked it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from meshnode.base.errors import Forbidden, InvalidRequest, MeshError, NotFound, OutcomeUnknown
from meshnode.engine.ground.records import BATCH_KEYS_MAX
from meshnode.ports import Catalog, Compare, Delete, Put

_OF_ONE: Final = (Forbidden, InvalidRequest, NotFound)
"""Refusals that may be for what a single one asks."""

_Outcome = int | MeshError | None
"""The revision, or what each is to raise; None: nothing was written, and each has to try by itself."""


class _Group:
    """Transactions that go together."""

    def __init__(self, compares: Sequence[Compare], writes: Sequence[Put | Delete]) -> None:
        self.compares = list(compares)
        self.writes = list(writes)
        self.others: list[asyncio.Future[_Outcome]] = []
        """What those after the first one wait for."""
        self._compared = {compare.key for compare in compares}
        self._written = {write.key for write in writes}

    def join(self, compares: Sequence[Compare], writes: Sequence[Put | Delete]) -> asyncio.Future[_Outcome] | None:
        """Add a transaction; None where it does not fit."""
        if max(len(self.compares) + len(compares), len(self.writes) + len(writes)) > BATCH_KEYS_MAX:
            return None
        compared, written = {compare.key for compare in compares}, {write.key for write in writes}
        if not (self._written.isdisjoint(compared | written) and self._compared.isdisjoint(written)):
            return None
        self.compares += compares
        self.writes += writes
        self._compared |= compared
        self._written |= written
        self.others.append(asyncio.get_running_loop().create_future())
        return self.others[-1]


class SharedTransactions:
    """Those of one node."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._open: list[_Group] = []

    async def transact(self, compares: Sequence[Compare], writes: Sequence[Put | Delete]) -> int | None:
        """As `Catalog.transact`; other keys may be written at the same revision."""
        for group in self._open:
            if (coming := group.join(compares, writes)) is not None:
                outcome = await coming
                break
        else:
            outcome = await self._lead(_Group(compares, writes))
        if isinstance(outcome, MeshError):
            raise outcome.copy()
        return await self._catalog.transact(compares, writes) if outcome is None else outcome

    async def _lead(self, group: _Group) -> _Outcome:
        """Let others join until the next turn, and ask for all, if there are any."""
        outcome: _Outcome = None
        self._open.append(group)
        try:
            try:
                await asyncio.sleep(0)
            finally:
                self._open.remove(group)
            if group.others:
                outcome = OutcomeUnknown("the catalog's answer was not waited for")
                outcome = await self._catalog.transact(group.compares, group.writes)
        except _OF_ONE:
            outcome = None
        except MeshError as error:
            outcome = error
        finally:
            for other in group.others:
                if not other.done():
                    other.set_result(outcome)
        return outcome
