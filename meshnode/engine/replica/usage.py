"""Tells the cluster what this node's replicas take on its disk, for plans and for how long moves will take.

Sizes are read rarely and slowly; what is told is as old as its date says. What is free is looked at often: a node
without room leaves it to others to lead writes.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from meshnode.base.errors import MeshError, RepositoryNotFound
from meshnode.base.ids import PartitionId
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import RebalanceSettings
from meshnode.core.control import NodeUsage, encode_usage
from meshnode.core.keys import usage_key
from meshnode.engine.ground.intervals import elapse, rest, rest_factor
from meshnode.engine.ground.records import Records
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.replicas import Replicas
from meshnode.ports import Put

log = logging.getLogger("meshnode.engine")

REST_FACTOR: Final = 100
"""Sizes change slowly: reading them takes a hundredth of the time."""
FIRST_PART: Final = 20
"""A starting node has better things to do, but plans should not wait for a whole interval."""
ROOM_BYTES_MIN: Final = 32 << 20
"""With less a disk counts as full before a write has failed."""
ROOM_LOOK_MS: Final = 5_000
_NO_ROOM: Final = (
    "its disk has no room, or had none within the last minute; see `df`, `df -i` and limits.disk_reserve_bytes"
)

DiskSpace = Callable[[], tuple[int, int]]
"""Size of the file system that holds the replicas, and what is free for them, in bytes. Blocking."""


@dataclass(kw_only=True)
class UsageReporter:
    """Measures and tells."""

    site: Site
    records: Records
    replicas: Replicas
    settings: RebalanceSettings
    disk_space: DiskSpace | None

    def start(self) -> None:
        """Begin to measure."""
        self.replicas.activity.check_with(lambda: ((), self._warnings()))
        self.site.supervisor.keep("usage", self._run_forever)
        if self.disk_space is not None:
            self.site.supervisor.keep("room", partial(self._watch_room, self.disk_space))

    def _warnings(self) -> list[str]:
        is_full = self.replicas.activity.is_full()
        return [_NO_ROOM] if is_full else []

    async def _watch_room(self, disk_space: DiskSpace) -> None:
        while True:
            with suppress(OSError):  # `usage_not_told` says it
                total, free = await asyncio.to_thread(disk_space)
                if total and free < ROOM_BYTES_MIN:
                    if not self.replicas.activity.is_full():
                        log.warning("disk_full", extra={"free_bytes": free})
                    self.replicas.activity.note_full()
            await self.site.clock.sleep(ROOM_LOOK_MS)

    async def _run_forever(self) -> None:
        told: NodeUsage | None = None
        await elapse(self.site.clock, lambda: max(1, self.settings.usage_interval_ms // FIRST_PART))
        while True:
            try:
                usage = await self.measure()
                if told is None or (usage.partitions, usage.free_bytes) != (told.partitions, told.free_bytes):
                    await self.site.catalog.transact([], [Put(usage_key(self.site.own), encode_usage(usage))])
                    told = usage
            except (MeshError, OSError) as error:
                log.warning("usage_not_told", extra={"error": str(error)})
            await elapse(self.site.clock, lambda: self.settings.usage_interval_ms)

    async def measure(self) -> NodeUsage:
        """Look at every replica on this node's disk. Raises OSError."""
        disk = self.replicas.disk
        sizes: Counter[PartitionId] = Counter()
        keys = await disk.store.list_replicas(is_exact=False)
        for key in keys:
            since_ms = self.site.clock.monotonic_ms()
            with suppress(RepositoryNotFound):  # it has gone since they were listed
                sizes[self.records.partition_of(key)] += await disk.reader.size_bytes(key)
            await rest(self.site.clock, rest_factor(REST_FACTOR, len(keys)), since_ms=since_ms)
        total, free = (0, 0) if self.disk_space is None else await asyncio.to_thread(self.disk_space)
        return NodeUsage(
            node=self.site.own,
            at_ms=self.site.clock.wall_ms(),
            partitions=dict(sizes),
            disk_bytes=total,
            free_bytes=free,
        )
