"""Has commits and trees merged by a worker (`git/worker/`), where their sides keep apart: what most merges need."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from meshnode.base.ids import ObjectId
from meshnode.base.quick_dataclass import dataclass
from meshnode.git.worker.pool import WorkerPool
from meshnode.ports import MergedTree, MergeNote, MergeRelation, ObjectKind


@dataclass(frozen=True, slots=True)
class WorkerMerge:
    """A merge without conflicts."""

    result: MergedTree
    """As git tells of it."""
    contents: Sequence[tuple[ObjectKind, bytes]]
    """Blobs and trees that are new, each tree after what it holds; none where they were not asked for."""


@dataclass(frozen=True, slots=True)
class KnownMerge:
    """What is known of a merge of two commits without git."""

    relation: MergeRelation | None = None
    """None: git must be asked."""
    merge: WorkerMerge | None = None
    """None: git must be asked, if this is wanted."""


async def merge_commits(
    workers: WorkerPool, repository: Path, ours: ObjectId, theirs: ObjectId, *, is_kept: bool
) -> KnownMerge:
    """Merge two commits of a repository as far as that is possible without git."""
    answer = await workers.ask(repository, "merge_commits", ours, theirs, is_kept, is_for_write=is_kept)
    if answer is None:
        return KnownMerge()
    relation = MergeRelation.of(ours, theirs, ObjectId(answer["base"]))
    return KnownMerge(relation, _merge(answer["merged"]) if "merged" in answer else None)


async def merge_trees(
    workers: WorkerPool, repository: Path, base: ObjectId | None, ours: ObjectId, theirs: ObjectId
) -> WorkerMerge | None:
    """Do to `ours` what `theirs` did to `base` (None: an empty tree); None where only git can tell what comes of it."""
    answer = await workers.ask(repository, "merge_trees", base, ours, theirs, True, is_for_write=True)
    return None if answer is None else _merge(answer)


def _merge(answer: dict[str, Any]) -> WorkerMerge:
    paths = sorted(map(b64decode, answer["texts"]))
    notes = [
        MergeNote(kind="Auto-merging", paths=(path,), text=f"Auto-merging {path.decode(errors='replace')}")
        for path in paths
    ]
    return WorkerMerge(
        MergedTree(tree=ObjectId(answer["tree"]), notes=tuple(notes)),
        [(ObjectKind(kind), b64decode(content)) for kind, content in answer["contents"]],
    )
