"""Keeps this node's notes of the cluster, for a rebuild of the catalog, as current as its view: nodes, factor, read replicas.

None is taken before the node serves: a catalog that it is about to refuse as too old would spoil them.
"""

from __future__ import annotations

from dataclasses import field

from meshnode.base.quick_dataclass import dataclass
from meshnode.core.accounts import ClusterNote
from meshnode.engine.ground.disk_note import DiskNote
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.read_replica_notes import ReadReplicaNotes


@dataclass(kw_only=True)
class ClusterNotes:
    """Writes the notes when they change."""

    membership: ClusterMembership
    nodes: DiskNote[ClusterNote]
    read_replicas: ReadReplicaNotes
    _is_started: bool = field(default=False, init=False)

    def start(self) -> None:
        """Begin to take notes."""
        self._is_started = True
        self.note()

    def note(self) -> None:
        """Take in how the cluster is now. A catalog without this node may have been emptied."""
        membership = self.membership
        if self._is_started and membership.own in membership.nodes():
            factor = membership.settings().replication_factor
            self.nodes.note(ClusterNote(nodes=frozenset(membership.nodes()), replication_factor=factor))
            self.read_replicas.note(list(membership.partitions().values()))
