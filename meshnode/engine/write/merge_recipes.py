"""Recipes that merge: merges into a branch, cherry-picks, reverts, rebases. They stop at the first conflict.

Each does what the git command of its name does, with the committer that the caller names: authors, dates and messages of
picked commits stay, signatures go, a message in another encoding becomes UTF-8.

Source: git-merge(1), git-cherry-pick(1), git-revert(1), git-rebase(1), git's sequencer.c.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from meshnode.base.errors import InvalidRequest
from meshnode.base.ids import ObjectId
from meshnode.engine.write.recipe_context import Base, Made, RecipeContext, existing
from meshnode.ports import (
    ActionKind,
    ApplyMailbox,
    CommitFacts,
    EmptyPick,
    Favour,
    FileMode,
    MergeConflict,
    MergedTree,
    MergeMode,
    MergeRelation,
    MergeRevision,
    NewCommit,
    Outcome,
    Patch,
    Person,
    PickCommits,
    RebaseBranch,
    ResolveConflicts,
    TreeAction,
)


async def merge_revision(context: RecipeContext, operation: MergeRevision, base: Base) -> Made:
    """Merge a revision into the branch."""
    head, theirs = existing(base), (await context.resolve(base, operation.revision)).oid
    relation = await context.workshop.merges.relate(head, theirs)
    if relation is MergeRelation.CONTAINED:
        return Made(outcome=Outcome.UP_TO_DATE)
    if relation is MergeRelation.AHEAD and operation.mode in {MergeMode.FAST_FORWARD, MergeMode.FAST_FORWARD_ONLY}:
        return Made(new=theirs)
    if operation.mode is MergeMode.FAST_FORWARD_ONLY:
        return Made(outcome=Outcome.NOT_FAST_FORWARD)
    merged = await context.workshop.merges.merge(
        head, theirs, operation.favour, is_unrelated_allowed=operation.is_unrelated_allowed
    )
    if merged.conflicts:
        return Made(outcome=Outcome.CONFLICTS, merged=merged)
    new = await context.workshop.write_commit(merge_commit(operation, merged.tree, head, theirs))
    return Made(new=new, has_objects=True, haves=[head, theirs])


def merge_commit(operation: MergeRevision, tree: ObjectId, head: ObjectId, theirs: ObjectId) -> NewCommit:
    """The commit that a merge ends in."""
    return NewCommit(
        tree=tree,
        parents=[head] if operation.mode is MergeMode.SQUASH else [head, theirs],
        author=operation.author,
        committer=operation.committer,
        message=operation.message,
    )


async def resolve_conflicts(
    context: RecipeContext, operation: ResolveConflicts, actions: Sequence[TreeAction], base: Base
) -> Made:
    """Merge, with the caller's actions done to what git leaves; every path in conflict must be among them."""
    head, theirs = existing(base), (await context.resolve(base, operation.merge.revision)).oid
    merged = await context.workshop.merges.merge(
        head, theirs, operation.merge.favour, is_unrelated_allowed=operation.merge.is_unrelated_allowed
    )
    left = _unsettled(merged.conflicts, actions)
    if left:
        return Made(outcome=Outcome.CONFLICTS, merged=replace(merged, conflicts=left))
    tree = await context.workshop.edit_tree(merged.tree, _fitted(merged.conflicts, actions))
    new = await context.workshop.write_commit(merge_commit(operation.merge, tree, head, theirs))
    return Made(new=new, has_objects=True, haves=[head, theirs])


def _unsettled(conflicts: Sequence[MergeConflict], actions: Sequence[TreeAction]) -> tuple[MergeConflict, ...]:
    """The conflicts of files that no action settles. A mode settles none of two contents: git's markers would stay."""
    with_mode = {action.path for action in actions if action.kind is ActionKind.CHMOD}
    named = {path for action in actions if action.kind is not ActionKind.CHMOD for path in (action.path, action.source)}
    return tuple(
        conflict
        for conflict in conflicts
        if conflict.stages
        and conflict.path not in named
        and (conflict.path not in with_mode or len({one.oid for one in conflict.stages if one.number != 1}) > 1)
    )


def _fitted(conflicts: Sequence[MergeConflict], actions: Sequence[TreeAction]) -> list[TreeAction]:
    """The actions for the tree of a merge, which lacks the old name of a file that both sides have renamed.

    That name is in conflict all the same, so it can be deleted, which takes nothing, or updated, which brings it back.
    """
    gone = {one.path: one.stages[0] for one in conflicts if [stage.number for stage in one.stages] == [1]}
    fitted = []
    for action in actions:
        old = gone.pop(action.path, None)
        if (
            old is None
            or action.expected not in {None, old.oid}
            or action.kind not in {ActionKind.DELETE, ActionKind.UPDATE}
        ):
            fitted.append(action)
        elif action.kind is ActionKind.UPDATE:
            mode = action.mode or next((mode for mode in FileMode if mode.value == old.mode), None)
            fitted.append(replace(action, kind=ActionKind.PUT, mode=mode, expected=None))
    return fitted


async def apply_patches(context: RecipeContext, operation: ApplyMailbox, patches: Sequence[Patch], base: Base) -> Made:
    """Put patches on top of the branch, each as a commit of its author."""
    head = existing(base)
    tip, tree = head, (await context.workshop.read_commit(head)).tree
    for patch in patches:
        applied = await context.workshop.patches.apply(tree, patch)
        if applied.conflicts:
            return Made(outcome=Outcome.CONFLICTS, merged=applied, stopped_at=str(patch.number))
        if applied.tree == tree:
            return Made(outcome=Outcome.EMPTY, stopped_at=str(patch.number))
        tree = applied.tree
        tip = await context.workshop.write_commit(
            NewCommit(
                tree=tree, parents=[tip], author=patch.author, committer=operation.committer, message=patch.message
            )
        )
    return Made(new=tip, has_objects=True, haves=[head])


async def pick_commits(context: RecipeContext, operation: PickCommits, base: Base) -> Made:
    """Cherry-pick or revert commits onto the branch."""
    head = existing(base)
    if not operation.revisions:
        raise InvalidRequest("at least one commit is needed")
    if operation.message and len(operation.revisions) > 1:
        raise InvalidRequest("a message goes with one commit only", commits=len(operation.revisions))
    line = _Line(context, await context.workshop.read_commit(head))
    for revision in operation.revisions:
        commit = await context.workshop.read_commit((await context.resolve(base, revision)).oid)
        parent = await _parent(context, commit, operation.mainline)
        made = await line.add(
            commit,
            parent,
            is_revert=operation.is_revert,
            favour=operation.favour,
            empty=operation.empty,
            author=(operation.author or operation.committer) if operation.is_revert else commit.author,
            committer=operation.committer,
            message=operation.message or (revert_message(commit, parent) if operation.is_revert else None),
        )
        if made is not None:
            return made
    return line.made(haves=[head])


async def rebase_branch(context: RecipeContext, operation: RebaseBranch, base: Base, commits_max: int) -> Made:
    """Make the branch's own commits anew on another one, as far as they are not there already."""
    head, onto = existing(base), (await context.resolve(base, operation.onto)).oid
    upstream = (await context.resolve(base, operation.upstream)).oid if operation.upstream else onto
    picks = await context.workshop.merges.list_picks(upstream, head, commits_max)
    line = _Line(context, await context.workshop.read_commit(onto))
    for oid in picks:
        commit = await context.workshop.read_commit(oid)
        if not line.has_made and commit.parents == (line.tip,):
            line.take_over(commit)
            continue
        parent = await _parent(context, commit, 0)
        before = None if parent is None else parent.tree
        made = await line.add(
            commit,
            parent,
            is_revert=False,
            favour=operation.favour,
            empty=EmptyPick.KEEP if commit.tree == before else EmptyPick.DROP,
            author=commit.author,
            committer=operation.committer,
        )
        if made is not None:
            return made
    return line.made(haves=[head, onto])


class _Line:
    """Commits put one on top of the other."""

    def __init__(self, context: RecipeContext, start: CommitFacts) -> None:
        self._context = context
        self._tree = start.tree
        self.tip = start.oid
        self.has_made = False

    def take_over(self, commit: CommitFacts) -> None:
        """Go on from a commit that is where it should be already."""
        self.tip, self._tree = commit.oid, commit.tree

    async def add(
        self,
        commit: CommitFacts,
        parent: CommitFacts | None,
        *,
        is_revert: bool,
        favour: Favour,
        empty: EmptyPick,
        author: Person | bytes,
        committer: Person,
        message: bytes | None = None,
    ) -> Made | None:
        """Put what a commit did to its parent, or the opposite, on top; how it ends where it cannot be done.

        `message` None: the commit's own.
        """
        before = None if parent is None else parent.tree
        merged = await self._merge(before, commit.tree, favour, is_revert=is_revert)
        if merged.conflicts:
            return Made(outcome=Outcome.CONFLICTS, merged=merged, stopped_at=commit.oid)
        if merged.tree == self._tree:
            if empty is EmptyPick.REFUSE:
                return Made(outcome=Outcome.EMPTY, stopped_at=commit.oid)
            if empty is EmptyPick.DROP:
                return None
        self._tree = merged.tree
        self.tip = await self._context.workshop.write_commit(
            NewCommit(
                tree=self._tree,
                parents=[self.tip],
                author=author,
                committer=committer,
                message=commit.message if message is None else message,
                is_message_kept=message is None,
            )
        )
        self.has_made = True
        return None

    def made(self, haves: list[ObjectId]) -> Made:
        """The line as what the branch shall be."""
        return Made(new=self.tip, has_objects=self.has_made, haves=haves)

    async def _merge(self, before: ObjectId | None, after: ObjectId, favour: Favour, *, is_revert: bool) -> MergedTree:
        merges = self._context.workshop.merges
        if not is_revert:
            return await merges.merge_trees(before, self._tree, after, favour)
        if before is None:
            before = await self._context.workshop.edit_tree(None, [])
        return await merges.merge_trees(after, self._tree, before, favour)


async def _parent(context: RecipeContext, commit: CommitFacts, mainline: int) -> CommitFacts | None:
    """The parent that a commit's change is taken to; None for a root. Raises InvalidRequest."""
    parents = commit.parents
    if len(parents) > 1 and not mainline:
        raise InvalidRequest("a merge is picked along a mainline: say which parent", oid=commit.oid)
    if mainline > max(1, len(parents)) or (mainline and not parents):
        raise InvalidRequest("the commit has no such parent", oid=commit.oid, mainline=mainline)
    return await context.workshop.read_commit(parents[max(mainline, 1) - 1]) if parents else None


def revert_message(commit: CommitFacts, parent: CommitFacts | None) -> bytes:
    """What git writes for a revert."""
    subject = commit.message.lstrip(b"\n").partition(b"\n")[0]
    text = b'Revert "%b"\n\nThis reverts commit %b' % (subject, commit.oid.encode())
    if len(commit.parents) > 1:
        assert parent is not None
        text += b", reversing\nchanges made to %b" % parent.oid.encode()
    return text + b".\n"
