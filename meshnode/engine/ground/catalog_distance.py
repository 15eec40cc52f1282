"""Measures how long the catalog takes to answer this node: a write waits for it several times, so it is better led near by.

    a ping each second --> the middle one of the last five --> told with the lease, once it has changed for good

`core/nodes.py` says who is far. A read would also wait for etcd's disk, longer or shorter by chance, and leaders would come and go.
Looks are counted, not time: a node that is busy leading does not blame the way.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from statistics import median_low
from typing import Final

from meshnode.base.errors import MeshError
from meshnode.base.waits import ends_within
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.site import Site

BEAT_MS: Final = 1_000
LOOK_MS: Final = 10
SAMPLES: Final = 5
CHANGED_TIMES: Final = 1.5
CHANGED_MS: Final = 20
"""What differs by less than both together is not told: all nodes read the leases again whenever one changes."""

Ping = Callable[[], Awaitable[None]]


class CatalogDistance:
    """Keeps `ms` current."""

    def __init__(self, site: Site, membership: ClusterMembership) -> None:
        self._site = site
        self._membership = membership
        self._samples = deque([0] * SAMPLES, maxlen=SAMPLES)
        self.ms: int | None = None
        """None: it is not measured."""

    def start(self, ping: Ping) -> None:
        """Begin to measure; the catalog is near until it is found otherwise."""
        self.ms = 0
        self._site.supervisor.keep("catalog-distance", partial(self._measure_forever, ping))

    def warnings(self) -> list[str]:
        """That this node is far, where it is."""
        if self._site.own not in self._membership.far_among(self._membership.online()):
            return []
        took = f"the catalog answers it in some {self.ms} ms, far later than another node"
        return [f"{took}: nearer ones lead its writes, and its reads are slow; look at the network between them"]

    async def _measure_forever(self, ping: Ping) -> None:
        while True:
            asked, looks = self._site.supervisor.spawn("catalog-ping", _try(ping)), 0
            while not await ends_within(asked, LOOK_MS / 1_000):
                looks += 1
            self._samples.append(looks * LOOK_MS)
            usual_ms = median_low(self._samples)
            less_ms, more_ms = sorted((usual_ms, self.ms or 0))
            if more_ms >= CHANGED_TIMES * less_ms + CHANGED_MS:
                self.ms = usual_ms
            await self._site.clock.sleep(BEAT_MS)


async def _try(ping: Ping) -> None:
    with suppress(MeshError):  # a wait in vain counts; what is wrong is told elsewhere
        await ping()
