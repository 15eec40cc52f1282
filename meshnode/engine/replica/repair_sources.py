"""Who is worth asking for a repair: replicas that the record believes in, and after them other members that prove their position."""

from __future__ import annotations

import logging
from collections.abc import Iterable

from meshnode.base.errors import MeshError, PeerUnavailable
from meshnode.base.ids import NodeId
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.partition import Partition
from meshnode.core.record import Record, RepositoryState, consistent_nodes, is_on_line
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.records import Records
from meshnode.ports import Peers

log = logging.getLogger("meshnode.engine")


@dataclass(kw_only=True)
class RepairSources:
    """The sources of one node's repairs."""

    own: NodeId
    membership: ClusterMembership
    records: Records
    peers: Peers

    def believed(self, record: Record, partition: Partition) -> list[NodeId]:
        """Consistent replicas that may answer."""
        return self._worth_asking(consistent_nodes(record, partition))

    async def proven(self, record: Record, partition: Partition) -> tuple[NodeId, ...]:
        """Non-voters that have all that the record says, by the proof that a verified read asks of a read replica."""
        nodes = self._worth_asking(partition.non_voters) if record.state is RepositoryState.ACTIVE else []
        return tuple([node for node in nodes if await self._is_proven(node, record)])

    def _worth_asking(self, nodes: Iterable[NodeId]) -> list[NodeId]:
        """A disk that takes no writes may still be read, and have the last good copy."""
        online = self.membership.online()
        others = [node for node in nodes if node in online and node != self.own]
        well = [node for node in others if not self.membership.is_suspect(node)]
        return well or [node for node in others if self.membership.is_stalled(node)]

    async def _is_proven(self, node: NodeId, record: Record) -> bool:
        try:
            account = await self.peers.describe(node, record.key, deep=False)
        except MeshError as error:
            log.info("repair_source_failed", extra={"peer": node, "error": str(error)})
            if isinstance(error, PeerUnavailable):
                self.membership.suspect(node)
            return False
        if account is None or account.generation < record.generation:
            return False
        latest = await self.records.find_by_id(record.repository) if account.generation > record.generation else record
        return latest is not None and is_on_line(latest, account.generation, account.round_id)
