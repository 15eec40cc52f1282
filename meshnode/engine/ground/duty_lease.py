"""Who does what one node at a time does, such as planning moves: by a lease in the catalog. Advice only, nothing rests on it."""

from __future__ import annotations

from meshnode.base.errors import NotFound, OutcomeUnknown
from meshnode.base.ids import NodeId
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.keys import MOVE_PLANNER
from meshnode.ports import Catalog, Compare, Put


@dataclass(kw_only=True)
class DutyLease:
    """This node's claim."""

    own: NodeId
    catalog: Catalog
    lease_ms: int
    key: str = MOVE_PLANNER
    _lease: int = 0

    async def hold(self) -> bool:
        """Keep the lease, or take it where nobody has it; whether this node has it now. Raises CatalogUnavailable."""
        if self._lease:
            if await self.catalog.keep_lease(self._lease):
                return True
            self._lease = 0
        (holder,) = await self.catalog.get([self.key])
        if holder is not None:
            return False
        lease = await self.catalog.open_lease(self.lease_ms)
        try:
            revision = await self.catalog.transact([Compare(self.key, 0)], [Put(self.key, self.own.encode(), lease)])
        except (OutcomeUnknown, NotFound):
            revision = None
        if revision is None:
            await self.catalog.close_lease(lease)
            return False
        self._lease = lease
        return True

    async def renew(self) -> None:
        """Keep the lease where this node has one; that it is lost, `hold` tells. Raises CatalogUnavailable."""
        if self._lease:
            await self.catalog.keep_lease(self._lease)

    async def release(self) -> None:
        """Let another node have it at once. Raises CatalogUnavailable."""
        lease, self._lease = self._lease, 0
        if lease:
            await self.catalog.close_lease(lease)
