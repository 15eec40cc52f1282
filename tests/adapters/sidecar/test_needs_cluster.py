"""Orders that a sidecar hands to its cluster: each name in them must be of a repository there."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from meshnode.base.errors import NotServed
from meshnode.rpc.pipeline.method import methods_of
from meshnode.rpc.pipeline.server import SERVICES
from meshnode.sidecar.needs_cluster import NeedsCluster
from meshnode.v1 import repository_pb2 as pb

SERVICE = "mesh.v1.RepositoryService"
METHODS = {method.name: method for method in methods_of(SERVICES[SERVICE])}


class Cluster:
    async def first_of_nodes(self, _name, _ask, **_):
        return b"done"


class Switchboard:
    """`here/...` has not moved."""

    async def cluster_of(self, name):
        return None if name.startswith("here/") else Cluster()


@pytest.mark.parametrize(
    ("name", "request_", "is_handed_on"),
    [
        ("fork", pb.ForkRequest(source_name="there/app", name="there/fork"), True),
        ("fork", pb.ForkRequest(source_name="here/app", name="there/fork"), False),
        ("fork", pb.ForkRequest(source_name="there/app", name="here/fork"), False),
        ("rename", pb.RenameRequest(name="there/app", new_name="there/other"), True),
        ("rename", pb.RenameRequest(name="there/app", new_name="here/app"), False),
        ("delete", pb.DeleteRequest(name="there/app"), True),
        ("delete", pb.DeleteRequest(name="here/app"), False),
    ],
)
async def test_an_order_is_handed_on_where_all_that_it_names_is_the_clusters(name, request_, is_handed_on):
    needs = NeedsCluster(SERVICE, Switchboard(), streams=None, clock=None)
    answer = getattr(needs, name)(request_, SimpleNamespace(method=METHODS[name], facts={}))
    if is_handed_on:
        assert await answer == b"done"
    else:
        with pytest.raises(NotServed):
            await answer
