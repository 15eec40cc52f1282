"""This node's liveness lease: by it the cluster knows that the node is up, and what it has to say of itself."""

from __future__ import annotations

import logging
from collections.abc import Collection
from contextlib import suppress

from meshnode.base.errors import CatalogUnavailable, MeshError, NotFound, OutcomeUnknown
from meshnode.base.ids import NodeId, PartitionId
from meshnode.config import ReplicationSettings
from meshnode.core import keys
from meshnode.core.formats import LEVEL_NEWEST
from meshnode.core.nodes import OnlineNode, encode_online
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.own_waits import OwnWaits
from meshnode.engine.ground.site import Site
from meshnode.ports import Put

log = logging.getLogger("meshnode.engine")


class OwnLease:
    """Takes the lease, keeps it, and gives it up."""

    def __init__(
        self, *, site: Site, membership: ClusterMembership, version: str, settings: ReplicationSettings
    ) -> None:
        self._own = site.own
        self._catalog = site.catalog
        self._clock = site.clock
        self._supervisor = site.supervisor
        self._membership = membership
        self._version = version
        self._settings = settings
        self.waits = OwnWaits(site, membership)
        self._lease = 0
        self._is_retired = False
        self._is_looking = False
        self._looked_at: frozenset[PartitionId] = frozenset()
        self._unreached: frozenset[NodeId] = frozenset()
        self._started_at_ms = site.clock.wall_ms()

    async def announce(self, *, is_looking: bool = False) -> None:
        """Tell the cluster that this node serves, and keep telling it; a catalog that does not answer just now is
        told as soon as it does. `is_looking`: not all of its replicas were looked at.
        """
        self._is_looking = is_looking
        try:
            await self._take_lease()
        except (CatalogUnavailable, OutcomeUnknown, NotFound) as error:
            log.warning("not_announced_yet", extra={"error": str(error)})
        self._supervisor.keep("membership-lease", self._keep_lease_forever)

    async def note_looked(self) -> None:
        """Tell the cluster that this node has looked at all of its replicas."""
        if self._is_looking:
            self._is_looking, self._looked_at = False, frozenset()
            await self._try_to_tell()

    async def note_looked_at(self, partitions: Collection[PartitionId]) -> None:
        """Tell the cluster in which partitions it has so far."""
        if self._is_looking:
            self._looked_at = frozenset(partitions)
            await self._try_to_tell()

    def note_unreached(self, peers: frozenset[NodeId]) -> None:
        """Have the cluster told, with the next renewal, who is online and does not answer this node."""
        self._unreached = peers

    async def _try_to_tell(self) -> None:
        with suppress(CatalogUnavailable, OutcomeUnknown, NotFound):  # who keeps the lease tells it later
            await self._tell(self._lease)

    async def retire(self) -> None:
        """Take this node off the list of those online, at once and for good."""
        self._is_retired = True
        lease, self._lease = self._lease, 0
        if lease:
            try:
                await self._catalog.close_lease(lease)
            except MeshError as error:
                log.warning("lease_not_closed", extra={"error": str(error)})

    async def _take_lease(self) -> None:
        lease = await self._catalog.open_lease(self._settings.lease_ms)
        await self._tell(lease)
        self._lease = lease
        if self._is_retired:  # meanwhile
            return await self.retire()
        return await self._membership.refresh_online()

    def _own_entry(self) -> OnlineNode:
        return OnlineNode(
            node=self._own,
            version=self._version,
            started_at_ms=self._started_at_ms,
            format_level=LEVEL_NEWEST,
            is_looking=self._is_looking,
            looked_at=self._looked_at,
            is_full=self._membership.is_full(self._own),
            is_stalled=self._membership.is_stalled(self._own),
            waits_ms=self.waits.told_ms(),
            unreached=self._unreached,
        )

    async def _tell(self, lease: int) -> None:
        if lease:
            await self._catalog.transact([], [Put(keys.online_key(self._own), encode_online(self._own_entry()), lease)])

    async def _keep_lease_forever(self) -> None:
        while not self._is_retired:
            await self._clock.sleep(self._settings.lease_ms // 3)
            try:
                is_announced = await self._is_announced()
                if self._is_retired:
                    return
                if not is_announced:
                    log.warning("lease_lost", extra={"node": self._own})
                    self._lease = 0
                    await self._take_lease()
                elif self._has_news():
                    await self._tell(self._lease)
            except (CatalogUnavailable, OutcomeUnknown, NotFound) as error:
                log.warning("lease_not_kept", extra={"error": str(error)})
                if self._has_news():  # where only the answers are late, the lease lives on, and this arrives too
                    await self._try_to_tell()

    def _has_news(self) -> bool:
        """Whether the cluster has another entry of this node than it should, as far as is known here."""
        told = self._membership.online().get(self._own)
        return told is not None and encode_online(told) != encode_online(self._own_entry())

    async def _is_announced(self) -> bool:
        """Keep the lease; whether the cluster is told by it that this node is up.

        An earlier announcement whose outcome was unknown may land late, and take the entry along when its own lease ends.
        """
        return (
            self._lease != 0 and await self._catalog.keep_lease(self._lease) and self._own in self._membership.online()
        )
