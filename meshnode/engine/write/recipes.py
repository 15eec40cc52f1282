"""Recipes: how each operation is built on a reference as it is. They know no rounds and may be run more than once.

prepare(operation, workshop, parts)   once: takes the uploads in
recipe(base)                          once for each state of the reference it is tried on
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, replace
from typing import Final, assert_never

from meshnode.base.errors import InvalidRequest, NotFound, RefConflict, beyond_limit
from meshnode.config import OperationSettings
from meshnode.engine.write.merge_recipes import (
    apply_patches,
    merge_revision,
    pick_commits,
    rebase_branch,
    resolve_conflicts,
)
from meshnode.engine.write.recipe_context import Base, Made, Recipe, RecipeContext
from meshnode.ports import (
    ApplyMailbox,
    CommitFiles,
    DeleteRef,
    FilePart,
    MakeTag,
    MergeRevision,
    NewCommit,
    NewTag,
    ObjectKind,
    OperationRequest,
    PickCommits,
    PointRef,
    RebaseBranch,
    ResolveConflicts,
    Revisions,
    TreeAction,
    Workshop,
)

BRANCHES: Final = "refs/heads/"
TAGS: Final = "refs/tags/"
ACTION_BYTES: Final = 300
"""What a file action takes in memory, its paths aside."""


@dataclass(frozen=True, kw_only=True)
class RecipeBook:
    """Knows the recipe of each operation."""

    revisions: Revisions
    settings: OperationSettings

    async def prepare(
        self, operation: OperationRequest, workshop: Workshop, parts: AsyncIterator[FilePart] | None
    ) -> Recipe:
        """Take in what is uploaded; the recipe. Raises InvalidRequest, Overloaded."""
        context = RecipeContext(workshop, self.revisions)
        match operation:
            case CommitFiles():
                actions = await self._take_in(workshop, parts)
                return lambda base: _commit_files(context, operation, actions, base)
            case PointRef():
                return lambda base: _point(context, operation, base)
            case MakeTag():
                return lambda base: _make_tag(context, operation, base)
            case DeleteRef():
                return _delete
            case ApplyMailbox():
                return await self._apply_mailbox(context, operation, parts)
            case ResolveConflicts():
                actions = await self._take_in(workshop, parts)
                return lambda base: resolve_conflicts(context, operation, actions, base)
            case MergeRevision():
                return lambda base: merge_revision(context, operation, base)
            case PickCommits():
                _check_count(len(operation.revisions), self.settings.commits_max)
                return lambda base: pick_commits(context, operation, base)
            case RebaseBranch():
                return lambda base: rebase_branch(context, operation, base, self.settings.commits_max)
            case _:
                assert_never(operation)

    async def _take_in(self, workshop: Workshop, parts: AsyncIterator[FilePart] | None) -> list[TreeAction]:
        actions: list[TreeAction] = []
        if parts is not None:
            async for part in parts:
                if len(actions) == self.settings.actions_max:
                    raise beyond_limit(
                        "too many file actions", setting="operations.actions_max", actions_max=self.settings.actions_max
                    )
                if part.action is None:
                    raise InvalidRequest("a file action is needed here")
                workshop.count(ACTION_BYTES + len(part.action.path) + len(part.action.source))
                blob = None if part.content is None else await workshop.add_blob(part.content)
                actions.append(replace(part.action, blob=blob))
        return actions

    async def _apply_mailbox(
        self, context: RecipeContext, operation: ApplyMailbox, parts: AsyncIterator[FilePart] | None
    ) -> Recipe:
        part = None if parts is None else await anext(parts, None)
        if part is None or part.content is None:
            raise InvalidRequest("a mailbox is needed")
        patches = await context.workshop.patches.split(part.content, self.settings.commits_max)
        return lambda base: apply_patches(context, operation, patches, base)


async def _commit_files(
    context: RecipeContext, operation: CommitFiles, actions: Sequence[TreeAction], base: Base
) -> Made:
    if base.head is not None and operation.start:
        raise RefConflict("the branch exists already, so it cannot start elsewhere", ref=base.ref, actual=base.head)
    parent = base.head
    if operation.start:
        parent = (await context.resolve(base, operation.start)).oid
    before = None if parent is None else (await context.workshop.read_commit(parent)).tree
    tree = await context.workshop.edit_tree(before, actions)
    if tree == before and not operation.is_empty_allowed:
        raise InvalidRequest("the actions change nothing", ref=base.ref)
    parents = [] if parent is None else [parent]
    new = await context.workshop.write_commit(
        NewCommit(
            tree=tree,
            parents=parents,
            author=operation.author,
            committer=operation.committer,
            message=operation.message,
        )
    )
    return Made(new=new, has_objects=True, haves=parents)


async def _point(context: RecipeContext, operation: PointRef, base: Base) -> Made:
    _check_absent(base)
    kind = ObjectKind.COMMIT if base.ref.startswith(BRANCHES) else None
    return Made(new=(await context.resolve(base, operation.revision, kind)).oid)


async def _make_tag(context: RecipeContext, operation: MakeTag, base: Base) -> Made:
    _check_absent(base)
    info = await context.resolve(base, operation.revision, None)
    name = base.ref.removeprefix(TAGS)
    tag = NewTag(target=info.oid, kind=info.kind, name=name, tagger=operation.tagger, message=operation.message)
    return Made(new=await context.workshop.write_tag(tag), has_objects=True, haves=[info.oid])


async def _delete(base: Base) -> Made:
    if base.head is None:
        raise NotFound("no such reference", ref=base.ref)
    return Made(new=None)


def _check_absent(base: Base) -> None:
    if base.head is not None:
        raise RefConflict("the reference exists already", ref=base.ref, expected="", actual=base.head)


def _check_count(commits: int, commits_max: int) -> None:
    if commits > commits_max:
        raise beyond_limit(
            "too many commits for one operation",
            setting="operations.commits_max",
            commits=commits,
            commits_max=commits_max,
        )
