"""How fast this node takes in what fills the replicas it is to get: average rates of bytes and of replicas, shared by all of them.

Repair of a replica that it has is never held back: there a quorum may be at stake. With a read replica none is.
"""

from __future__ import annotations

from collections.abc import Callable

from meshnode.config import RebalanceSettings
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.intervals import LOOK_MS
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.records import Records
from meshnode.engine.ground.site import Site
from meshnode.ports import Clock


class FillPace:
    """Holds back what fills this node."""

    def __init__(
        self, site: Site, membership: ClusterMembership, records: Records, settings: RebalanceSettings
    ) -> None:
        self._own = site.own
        self._membership = membership
        self._records = records
        self._bytes = _Rate(site.clock, lambda: settings.bytes_per_s_max)
        self._replicas = _Rate(site.clock, lambda: settings.replicas_per_s_max)

    async def begin(self, key: ReplicaKey) -> None:
        """Return when a replica of which there is nothing here may be asked for."""
        if self._is_filling(key):
            await self._replicas.take(1, ahead=1)

    async def take(self, key: ReplicaKey, size_bytes: int) -> None:
        """Return when the next bytes of a replica may be asked for, `size_bytes` having come in just now."""
        if self._is_filling(key):
            await self._bytes.take(size_bytes)

    def _is_filling(self, key: ReplicaKey) -> bool:
        partition = self._membership.partitions().get(self._records.partition_of(key))
        return partition is not None and self._own in (*partition.joining, *partition.read_replicas)


class _Rate:
    """Hands out something at the rate of the moment; 0: no bound."""

    def __init__(self, clock: Clock, per_s: Callable[[], int]) -> None:
        self._clock = clock
        self._per_s = per_s
        self._free_at_ms = 0.0
        self._rate = per_s()
        """What `_free_at_ms` was reckoned with; what was taken at another rate is forgotten with it."""

    async def take(self, amount: int, *, ahead: int = 0) -> None:
        """Return when all that was taken is paid for in time, but for `ahead` of it."""
        rate = self._per_s()
        if not rate:
            return
        now_ms = self._clock.monotonic_ms()
        if rate != self._rate:
            self._rate, self._free_at_ms = rate, 0.0
        self._free_at_ms = max(self._free_at_ms, now_ms) + amount * 1_000 / rate
        due_ms = self._free_at_ms - ahead * 1_000 / rate
        while due_ms > now_ms + 1 and self._per_s() == rate:
            await self._clock.sleep(min(int(due_ms - now_ms), LOOK_MS))
            now_ms = self._clock.monotonic_ms()
