"""Which views of the cluster a node notes on its disk."""

from unittest.mock import Mock

from meshnode.core.accounts import ClusterNote
from meshnode.engine.ground.cluster_notes import ClusterNotes


def test_nothing_is_noted_before_the_node_serves_or_of_an_emptied_catalog():
    listed = {"n1": None, "n2": None}
    membership = Mock(own="n1", nodes=lambda: listed, settings=lambda: Mock(replication_factor=2), partitions=dict)
    notes = ClusterNotes(membership=membership, nodes=Mock(), read_replicas=Mock())
    notes.note()
    notes.start()
    listed.clear()
    notes.note()
    notes.nodes.note.assert_called_once_with(ClusterNote(nodes=frozenset({"n1", "n2"}), replication_factor=2))
    notes.read_replicas.note.assert_called_once()
