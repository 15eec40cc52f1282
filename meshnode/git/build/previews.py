"""Says what a merge would find: by a worker where it can (`git/worker/`), else by git.

What a worker tells of the relation is not asked again; where it tells nothing, two processes answer side by side. So they do after a
merge that a worker has left to git, for as long as that git waits: the next one most likely needs it too.
"""

from __future__ import annotations

from meshnode.base.background import both
from meshnode.base.ids import ObjectId
from meshnode.base.lru import LruCache
from meshnode.core.round import ReplicaKey
from meshnode.git.build.merge_processes import IDLE_MAX, MergeProcesses
from meshnode.git.build.merges import GitMerges
from meshnode.git.build.worker_merges import KnownMerge, merge_commits
from meshnode.git.build.workshop import GitWorkshops
from meshnode.git.disk.layout import GitDirectories
from meshnode.git.read.ancestry import GitAncestry
from meshnode.git.worker.pool import WorkerPool
from meshnode.ports import Favour, MergeBaseKind, MergedTree, MergePreview, MergeRelation


class GitMergePreviews:
    """Merges of which nothing is kept."""

    def __init__(
        self,
        layout: GitDirectories,
        workers: WorkerPool,
        ancestry: GitAncestry,
        processes: MergeProcesses,
        workshops: GitWorkshops,
    ) -> None:
        self._layout = layout
        self._workers = workers
        self._ancestry = ancestry
        self._processes = processes
        self._workshops = workshops
        self._needed_git: LruCache[ReplicaKey, bool] = LruCache(4 * IDLE_MAX)

    async def preview(
        self,
        key: ReplicaKey,
        object_format: str,
        ours: ObjectId,
        theirs: ObjectId,
        favour: Favour,
        *,
        is_unrelated_allowed: bool,
    ) -> MergePreview:
        """Merge two commits of a replica.

        Raises:
            Overloaded, DeadlineExceeded, Corrupt: as the methods of a workshop.
        """
        known = KnownMerge()
        if not (favour is Favour.NONE and self._needed_git.get(key) and self._processes.is_waiting(key)):
            known = await merge_commits(self._workers, self._layout.repository(key), ours, theirs, is_kept=False)
            self._needed_git.put(key, known.relation is not None and known.merge is None)
        if known.relation is None:
            relation, merged = await both(
                self._relation(key, ours, theirs), self._merge_by_git(key, object_format, ours, theirs, favour)
            )
            is_wanted = relation is not MergeRelation.UNRELATED or is_unrelated_allowed
            return MergePreview(relation, merged if is_wanted else None)
        if known.merge is not None:
            return MergePreview(known.relation, known.merge.result)
        if known.relation is MergeRelation.UNRELATED and not is_unrelated_allowed:
            return MergePreview(known.relation, None)
        return MergePreview(known.relation, await self._merge_by_git(key, object_format, ours, theirs, favour))

    async def _relation(self, key: ReplicaKey, ours: ObjectId, theirs: ObjectId) -> MergeRelation:
        bases = await self._ancestry.merge_bases(key, MergeBaseKind.BEST, [ours, theirs])
        return MergeRelation.of(ours, theirs, bases[0] if bases else None)

    async def _merge_by_git(
        self, key: ReplicaKey, object_format: str, ours: ObjectId, theirs: ObjectId, favour: Favour
    ) -> MergedTree:
        if favour is Favour.NONE:
            return await self._processes.merge(key, object_format, ours, theirs)
        async with self._workshops.open(key, object_format) as workshop:
            return await GitMerges(workshop, self._workers).merge_favouring(ours, theirs, favour)
