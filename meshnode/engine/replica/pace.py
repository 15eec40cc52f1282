"""How fast this node takes in what fills the replicas it is to get: average rates of bytes and of replicas, shared by all of them.

    nobody is served ---------------------------> as many as the rates allow
    this node or a source has just served users --> one begins only so long after the last that fills take their share of the time
    looks and drops that a move needs ----------> rest while fills would give way

Repair of a replica that it has is never held back: there a quorum may be at stake. With a read replica none is. Nor does a move give
way to users while a replica of its partition is away, since it brings back a copy that is missing.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final

from meshnode.config import RebalanceSettings
from meshnode.core.partition import Partition
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.ground.intervals import LOOK_MS, rest
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.records import Records
from meshnode.engine.ground.site import Site
from meshnode.ports import Clock

GAP_MAX_MS: Final = 250
"""Longest time between two beginnings for the sake of users: a move ends however busy they are, and large replicas, whose time goes
into bytes, come side by side as ever."""
REST_FACTOR: Final = 4
"""What else a move needs of a node that serves users takes a fifth of the time."""
HEARD_MS: Final = 3_000
"""How long a source's word holds that it serves users: until it has most likely been asked again."""


class FillPace:
    """Holds back what fills this node."""

    def __init__(
        self,
        site: Site,
        membership: ClusterMembership,
        records: Records,
        activity: NodeActivity,
        settings: RebalanceSettings,
    ) -> None:
        self._own = site.own
        self._clock = site.clock
        self._membership = membership
        self._records = records
        self._activity = activity
        self._settings = settings
        self._bytes = _Rate(site.clock, lambda: settings.bytes_per_s_max)
        self._replicas = _Rate(site.clock, lambda: settings.replicas_per_s_max)
        self._next = asyncio.Lock()
        """Held by the fill that begins next."""
        self._begun_ms = 0
        self._took_ms = 0
        """Of the last fill that ended."""
        self._heard_until_ms = 0

    @asynccontextmanager
    async def turn(self, key: ReplicaKey) -> AsyncIterator[None]:
        """Enter when a replica of which there is nothing here may be asked for; it is filled inside."""
        partition = self._filled_in(key)
        if partition is None:
            yield
            return
        await self._replicas.take(1, ahead=1)
        async with self._next:
            wait_ms = self._begun_ms + self._gap_ms(partition) - self._clock.monotonic_ms()
            if wait_ms > 0:
                await self._clock.sleep(wait_ms)
            begun_ms = self._begun_ms = self._clock.monotonic_ms()
        yield
        self._took_ms = self._clock.monotonic_ms() - begun_ms

    async def take(self, key: ReplicaKey, size_bytes: int) -> None:
        """Return when the next bytes of a replica may be asked for, `size_bytes` having come in just now."""
        if self._filled_in(key) is not None:
            await self._bytes.take(size_bytes)

    def note_users_at_source(self) -> None:
        """Note that a node that this one fetches from has just served users."""
        self._heard_until_ms = self._clock.monotonic_ms() + HEARD_MS

    async def give_way(self, key: ReplicaKey, *, since_ms: int) -> None:
        """Rest after a look at a replica, or its drop, that began at `since_ms`, where the fills of its move would give way."""
        partition = self._membership.partitions().get(self._records.partition_of(key))
        if partition is not None and self._gives_way(partition):
            await rest(self._clock, REST_FACTOR, since_ms=since_ms, most_ms=GAP_MAX_MS)

    def _gives_way(self, partition: Partition) -> bool:
        """Whether what this node does for the move of a partition is to leave time to users now."""
        has_users = self._activity.serves_users() or self._clock.monotonic_ms() < self._heard_until_ms
        online = self._membership.online()
        is_whole = all(node in online and not online[node].is_stalled for node in partition.replicas)
        return has_users and is_whole and self._settings.share_percent < 100

    def _gap_ms(self, partition: Partition) -> int:
        """Least time from one beginning to the next, for the sake of users."""
        return min(GAP_MAX_MS, self._took_ms * 100 // self._settings.share_percent) if self._gives_way(partition) else 0

    def _filled_in(self, key: ReplicaKey) -> Partition | None:
        """The replica's partition, where this node is being filled in it."""
        partition = self._membership.partitions().get(self._records.partition_of(key))
        is_filling = partition is not None and self._own in (*partition.joining, *partition.read_replicas)
        return partition if is_filling else None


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
