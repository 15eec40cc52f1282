"""Makes what a sidecar serves over gRPC: the reading Git API of foreign repositories; the rest says that it needs a cluster."""

from __future__ import annotations

from typing import Final

from meshnode.engine.ground.system import SystemEntropy
from meshnode.engine.orders.applications import ApplicationOrders
from meshnode.git.read.commit_sources import open_commits
from meshnode.git.read.diffs import GitDiffs
from meshnode.git.read.revisions import GitRevisions
from meshnode.git.read.trees import GitTrees
from meshnode.rpc.cluster.applications import ApplicationsServicer
from meshnode.rpc.cluster.audit import ClusterAuditServicer
from meshnode.rpc.cluster.transport import TransportServicer
from meshnode.rpc.content.answer_cache import AnswerCache
from meshnode.rpc.content.commit import CommitServicer
from meshnode.rpc.content.diff import DiffServicer
from meshnode.rpc.content.diff_sides import SideFinder
from meshnode.rpc.content.object_reads import ObjectReads
from meshnode.rpc.content.ref import RefServicer
from meshnode.rpc.content.ref_cursors import RefCursors
from meshnode.rpc.content.ref_listings import RefListings
from meshnode.rpc.content.repository_contents import RepositoryContents
from meshnode.rpc.content.tree import TreeServicer
from meshnode.rpc.pipeline.forward import Forwarder
from meshnode.rpc.pipeline.forward_stream import StreamForwarder
from meshnode.rpc.pipeline.parts import Parts
from meshnode.rpc.pipeline.server import OF_SIDECARS, SERVICES
from meshnode.sidecar.migration_service import MigrationServicer
from meshnode.sidecar.needs_cluster import NeedsCluster, NoWrites
from meshnode.sidecar.parts import SidecarParts
from meshnode.sidecar.repository_service import ForeignChecks, SidecarRepositories

AMONG_NODES: Final = "mesh.v1.ReplicationService"


def make_servicers(parts: SidecarParts) -> dict[str, object]:
    """The servicers by full service name."""
    own = parts.identity.node
    router = parts.switchboard
    forwarder = Forwarder(
        own=own,
        router=router,
        membership=parts.membership,
        remote=router,
        clock=parts.clock,
        entropy=SystemEntropy(),
    )
    streams = StreamForwarder(
        own=own,
        router=router,
        membership=parts.membership,
        remote=router,
        clock=parts.clock,
        entropy=SystemEntropy(),
    )
    trees = GitTrees(parts.objects, parts.queries)
    commits = open_commits(parts.objects, parts.queries, trees)
    reads = ObjectReads(
        own=own,
        reads=parts.repositories,
        objects=parts.objects,
        revisions=GitRevisions(parts.objects),
        cache=AnswerCache(),
    )
    cursors = RefCursors(membership=parts.membership, earlier=None)
    listings = RefListings(object_reads=reads, sources=commits, forwarder=forwarder, cursors=cursors)
    orders = ApplicationOrders(catalog=parts.site.catalog, membership=parts.membership, clock=parts.clock)
    served: dict[str, tuple[object, ...]] = {
        "mesh.v1.CommitService": (
            CommitServicer(object_reads=reads, sources=commits, forwarder=forwarder, streams=streams),
        ),
        "mesh.v1.DiffService": (
            DiffServicer(
                object_reads=reads,
                diffs=GitDiffs(parts.objects, parts.queries, parts.diffs),
                sides=SideFinder(commits.commits, commits.ancestry),
                forwarder=forwarder,
                streams=streams,
            ),
        ),
        "mesh.v1.TreeService": (TreeServicer(object_reads=reads, trees=trees, forwarder=forwarder, streams=streams),),
        "mesh.v1.RefService": (
            RefServicer(own=own, reads=parts.repositories, writes=NoWrites(), forwarder=forwarder, listings=listings),
            listings,
        ),
        "mesh.v1.RepositoryService": (
            SidecarRepositories(own, parts.repositories, router, forwarder, parts.clock),
            RepositoryContents(
                object_reads=reads,
                objects=parts.objects,
                trees=trees,
                contents=parts.contents,
                checks=ForeignChecks(parts.views, parts.commands),
                forwarder=forwarder,
                streams=streams,
            ),
        ),
        "mesh.v1.TransportService": (TransportServicer(parts.switchboard, parts.packs),),
        "mesh.v1.ClusterService": (ApplicationsServicer(orders), ClusterAuditServicer(parts.audit)),
    }
    names = [name for name in SERVICES if name != AMONG_NODES]
    migration = MigrationServicer(parts.migrator, parts.rate)
    return dict.fromkeys(OF_SIDECARS, migration) | {
        name: Parts(*served.get(name, ()), NeedsCluster(name, router, streams, parts.clock)) for name in names
    }
