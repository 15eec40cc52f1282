"""The services an application builds a code host on, put together from what they share.

Each reads this node's replica through `ObjectReads` or hands the call on; `app/git_api.py` gives the parts.
"""

from __future__ import annotations

from meshnode.base.quick_dataclass import dataclass
from meshnode.git.build.previews import GitMergePreviews
from meshnode.git.read.commit_sources import CommitSources
from meshnode.git.read.contents import GitContents
from meshnode.git.read.diffs import GitDiffs
from meshnode.git.read.trees import GitTrees
from meshnode.git.replica.earlier_refs import EarlierRefs
from meshnode.git.replica.unpacker import GitUnpacker
from meshnode.ports import Clock, Events, Imports, Membership, Operations, ReplicaReader
from meshnode.rpc.content.commit import CommitServicer
from meshnode.rpc.content.diff import DiffServicer
from meshnode.rpc.content.diff_sides import SideFinder
from meshnode.rpc.content.event import EventServicer
from meshnode.rpc.content.object_reads import ObjectReads
from meshnode.rpc.content.operation import OperationServicer
from meshnode.rpc.content.ref_cursors import RefCursors
from meshnode.rpc.content.ref_listings import RefListings
from meshnode.rpc.content.repository_contents import RepositoryContents
from meshnode.rpc.content.repository_imports import RepositoryImports
from meshnode.rpc.content.tree import TreeServicer
from meshnode.rpc.pipeline.forward import Forwarder
from meshnode.rpc.pipeline.forward_stream import StreamForwarder


@dataclass(frozen=True, kw_only=True)
class GitApi:
    """What the services of the Git API share."""

    object_reads: ObjectReads
    forwarder: Forwarder
    streams: StreamForwarder
    events: Events
    contents: GitContents
    replicas: ReplicaReader
    clock: Clock
    trees: GitTrees
    diffs: GitDiffs
    commits: CommitSources
    operations: Operations
    imports: Imports
    unpacker: GitUnpacker
    membership: Membership
    previews: GitMergePreviews

    def servicers(self) -> dict[str, object]:
        """The services by their full names."""
        return {
            "mesh.v1.CommitService": CommitServicer(
                object_reads=self.object_reads,
                sources=self.commits,
                forwarder=self.forwarder,
                streams=self.streams,
            ),
            "mesh.v1.DiffService": DiffServicer(
                object_reads=self.object_reads,
                diffs=self.diffs,
                sides=SideFinder(self.commits.commits, self.commits.ancestry),
                forwarder=self.forwarder,
                streams=self.streams,
            ),
            "mesh.v1.EventService": EventServicer(
                reads=self.object_reads.reads,
                events=self.events,
                clock=self.clock,
                positions=self.forwarder.following.positions,
            ),
            "mesh.v1.TreeService": TreeServicer(
                object_reads=self.object_reads, trees=self.trees, forwarder=self.forwarder, streams=self.streams
            ),
            "mesh.v1.OperationService": OperationServicer(
                object_reads=self.object_reads,
                operations=self.operations,
                previews=self.previews,
                forwarder=self.forwarder,
                streams=self.streams,
                membership=self.membership,
                clock=self.clock,
            ),
        }

    def ref_listings(self) -> RefListings:
        """The part of RefService that looks at what references lead to."""
        cursors = RefCursors(membership=self.membership, earlier=EarlierRefs(self.replicas, self.object_reads.objects))
        return RefListings(
            object_reads=self.object_reads, sources=self.commits, forwarder=self.forwarder, cursors=cursors
        )

    def repository_imports(self) -> RepositoryImports:
        """The part of RepositoryService that makes repositories of uploads."""
        return RepositoryImports(
            own=self.object_reads.own,
            imports=self.imports,
            unpacker=self.unpacker,
            membership=self.membership,
            streams=self.streams,
        )

    def repository_contents(self) -> RepositoryContents:
        """The part of RepositoryService that reads trees."""
        return RepositoryContents(
            object_reads=self.object_reads,
            objects=self.object_reads.objects,
            trees=self.trees,
            contents=self.contents,
            checks=self.replicas,
            forwarder=self.forwarder,
            streams=self.streams,
        )
