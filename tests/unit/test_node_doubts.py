"""What the redo log doubts is scrubbed only once the node has recovered: until then the catalog may be an older one."""

from unittest.mock import Mock

from meshnode.app import node as app_node
from meshnode.app.node import RunningNode
from tests.contract.replica_fixtures import KEY


def test_no_replica_is_scrubbed_before_the_node_serves(monkeypatch) -> None:
    parts = Mock()
    monkeypatch.setattr(app_node, "NodeParts", lambda *_: parts)
    node = RunningNode(None, None, None, "", None)
    node._doubt(KEY, "early")
    node._rpc = Mock()
    node._doubt(KEY, "later")
    parts.engine.scrubber.doubt.assert_called_once_with(KEY, "later")
