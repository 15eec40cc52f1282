"""Has replicas looked at out of turn where a move is about to count on them: the look at all of them may take hours.

    a partition is being filled, or left --> its records, its directories --> first looks --> the node's lease names it

Once is enough: what comes to live in a partition later was created since the start. A family that moves out gets a new number.
The looks follow each other without a rest, unless the move gives way to users (`pace.py`).
"""

from __future__ import annotations

import logging
from collections.abc import Collection
from dataclasses import field
from typing import Final

from meshnode.base.errors import CatalogUnavailable, MeshError
from meshnode.base.ids import PartitionId
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.moves import is_counted_on_soon
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.own_lease import OwnLease
from meshnode.engine.ground.partition_records import PartitionRecords
from meshnode.engine.ground.records import Records
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.first_use import RETRY_MS, FirstUse
from meshnode.engine.replica.pace import FillPace
from meshnode.ports import ReplicaStore

log = logging.getLogger("meshnode.engine")

PAUSE_MS: Final = 500
"""Time between two looks at what the node knows of the cluster."""
PARTITIONS_AT_ONCE: Final = 16


@dataclass(kw_only=True)
class LooksForMoves:
    """Runs for as long as the node has replicas that were not looked at."""

    site: Site
    membership: ClusterMembership
    lease: OwnLease
    records: Records
    residents: PartitionRecords
    store: ReplicaStore
    first_use: FirstUse
    pace: FillPace
    _looked: set[PartitionId] = field(default_factory=set, init=False)
    _again_ms: dict[PartitionId, int] = field(default_factory=dict, init=False)
    """When partitions are tried again in which something could not be looked at."""

    async def run(self) -> None:
        """Return when every replica was looked at. Raises CatalogUnavailable, Corrupt: run it again."""
        seen = -1
        while not self.first_use.is_over:
            version = self.membership.version
            wanted = self._wanted() if version != seen or self._again_ms else []
            if wanted:
                await self._look_at(wanted)
            else:
                seen = version
                await self.site.clock.sleep(PAUSE_MS)

    def _wanted(self) -> list[PartitionId]:
        now_ms = self.site.clock.monotonic_ms()
        return sorted(
            number
            for number, partition in self.membership.partitions().items()
            if is_counted_on_soon(partition) and self.site.own in partition.accountable
            if number not in self._looked and self._again_ms.get(number, now_ms) <= now_ms
        )[:PARTITIONS_AT_ONCE]

    async def _look_at(self, partitions: Collection[PartitionId]) -> None:
        """A record tells of what is missing here, a directory of what no record knows."""
        keys: dict[PartitionId, set[ReplicaKey]] = {number: set() for number in partitions}
        async for record in self.residents.of(partitions):
            if record.partition in keys:
                await self.records.learn(record)
                keys[record.partition].add(record.key)
        for number, known in keys.items():
            known.update(await self.store.list_replicas(self.records.homes_of([number]), is_exact=False))
            if all([await self._is_looked_at(key) for key in sorted(known, key=lambda key: key.repository)]):
                self._looked.add(number)
                self._again_ms.pop(number, None)
                await self.lease.note_looked_at(self._looked)
            else:
                self._again_ms[number] = self.site.clock.monotonic_ms() + RETRY_MS

    async def _is_looked_at(self, key: ReplicaKey) -> bool:
        since_ms = self.site.clock.monotonic_ms()
        try:
            await self.first_use.ready(key)
        except CatalogUnavailable:
            raise
        except MeshError as error:
            log.info("first_look_postponed", extra={"repository": key.repository, "error": str(error)})
            return False
        await self.pace.give_way(key, since_ms=since_ms)
        return True
