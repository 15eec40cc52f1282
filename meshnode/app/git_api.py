"""Gives the services that read and make objects their parts: git's readers, workshops and this node's engine."""

from __future__ import annotations

from meshnode.app.parts import NodeParts
from meshnode.engine.ground.system import SystemEntropy
from meshnode.engine.write.operations import ApiOperations
from meshnode.engine.write.recipes import RecipeBook
from meshnode.engine.write.reference_turns import ReferenceTurns
from meshnode.git.build.previews import GitMergePreviews
from meshnode.git.read.commit_sources import open_commits
from meshnode.git.read.contents import GitContents
from meshnode.git.read.diffs import GitDiffs
from meshnode.git.read.revisions import GitRevisions
from meshnode.git.read.trees import GitTrees
from meshnode.git.replica.unpacker import GitUnpacker
from meshnode.ports import Revisions
from meshnode.rpc.content.answer_cache import AnswerCache
from meshnode.rpc.content.git_api import GitApi
from meshnode.rpc.content.object_reads import ObjectReads
from meshnode.rpc.pipeline.forward import Forwarder
from meshnode.rpc.pipeline.forward_stream import StreamForwarder


def make_git_api(parts: NodeParts, forwarder: Forwarder) -> GitApi:
    """What these services share."""
    config, engine, own = parts.config, parts.engine, parts.identity.node
    trees = GitTrees(parts.objects, parts.queries)
    commits = open_commits(parts.objects, parts.queries, trees, parts.workers)
    revisions = GitRevisions(parts.objects)
    return GitApi(
        object_reads=ObjectReads(
            own=own,
            reads=engine.reads,
            objects=parts.objects,
            revisions=revisions,
            cache=AnswerCache(),
            era=lambda: engine.activity.copies_set_aside,
        ),
        forwarder=forwarder,
        streams=StreamForwarder(
            own=own,
            router=engine.router,
            membership=engine.membership,
            remote=parts.peers,
            clock=parts.clock,
            entropy=SystemEntropy(),
            positions=engine.positions,
        ),
        events=engine.feed,
        contents=GitContents(parts.queries),
        replicas=engine.world.disk.reader,
        clock=parts.clock,
        trees=trees,
        diffs=GitDiffs(parts.objects, parts.queries, parts.diffs),
        commits=commits,
        previews=GitMergePreviews(
            parts.replicas.layout, parts.workers, commits.ancestry, parts.merges, parts.workshops
        ),
        operations=_make_operations(parts, revisions),
        imports=engine.imports,
        unpacker=GitUnpacker(parts.replicas, config.push),
        membership=engine.membership,
    )


def _make_operations(parts: NodeParts, revisions: Revisions) -> ApiOperations:
    config, engine = parts.config, parts.engine
    return ApiOperations(
        writer=engine.writer,
        shared=engine.shared,
        workshops=parts.workshops,
        recipes=RecipeBook(revisions=revisions, settings=config.operations),
        supervisor=engine.supervisor,
        places=ReferenceTurns(config.limits),
        router=engine.router,
    )
