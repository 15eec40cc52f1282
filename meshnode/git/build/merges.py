r"""Merges without a working tree: by a worker where that can be done (`git/worker/`), else by git in a workshop.

    merge, merge_trees -> a worker's blobs and trees -> written as they are
                              \-> any doubt: `git merge-tree --write-tree`, and what it says of conflicts

Git 2.39 merges two commits only and takes no merge base and no strategy option. Three trees are merged through commits
made for the purpose, whose only parent has the base as its tree; one side is favoured by taking it between the markers that git
has left in a text (`conflict_markers.py`). Only where those leave a doubt is the text merged again: `git merge-file` matches lines by
another algorithm than `git merge`, so it may settle repeated lines differently.

Source: git-merge-tree(1) "OUTPUT" and "MISTAKES TO AVOID", git-merge-file(1), git's merge-ort.c (`handle_content_merge`); docs/adr/0011.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import Corrupt, InvalidRequest, beyond_limit
from meshnode.base.ids import ObjectId
from meshnode.base.quick_dataclass import dataclass
from meshnode.git.build.conflict_markers import take_side
from meshnode.git.build.worker_merges import WorkerMerge, merge_commits, merge_trees
from meshnode.git.build.workshop import GitWorkshop
from meshnode.git.disk.files import on_disk
from meshnode.git.worker.pool import WorkerPool
from meshnode.ports import (
    ActionKind,
    ConflictStage,
    Favour,
    FileMode,
    MergeConflict,
    MergedTree,
    MergeNote,
    MergeRelation,
    NewCommit,
    ObjectKind,
    Person,
    TreeAction,
)

MERGE_TREE: Final = ("merge-tree", "--write-tree", "-z", "--messages", "--allow-unrelated-histories")
"""Merges two commits, related or not, with all that git knows of merging."""

_NOBODY: Final = Person(name="nobody", email="", seconds=0)
_MERGED: Final = frozenset({0, 1})
_REGULAR: Final = frozenset({FileMode.REGULAR.value, FileMode.EXECUTABLE.value})
_NOTE_FIELDS: Final = 3
_LINE_BYTES: Final = 32
"""To tell the lines of a text by its size."""
_BINARY: Final = 255
"""Exit code of merge-file for what it cannot merge; below it, the number of conflicts."""
_BINARY_CONFLICT: Final = "CONFLICT (binary)"
_SETTLED: Final = frozenset({"CONFLICT (contents)", _BINARY_CONFLICT})
"""The conflicts that favouring a side settles; a file deleted here and changed there is not among them."""
_OF_DIRECTORIES: Final = frozenset(
    {
        "CONFLICT (file in way of directory rename)",
        "CONFLICT(directory rename collision)",
        "CONFLICT(directory rename unclear split)",
    }
)
"""Conflicts for which git lists no file. Not every note of a conflict is one: a clean merge may have a "CONFLICT (file/directory)"."""


@dataclass(frozen=True, slots=True)
class GitMerges:
    """Implements `ports.Merges` in one workshop."""

    workshop: GitWorkshop
    workers: WorkerPool

    async def relate(self, ours: ObjectId, theirs: ObjectId) -> MergeRelation:
        """How two commits lie to each other."""
        base = await self.workers.ask(await self.workshop.source(), "merge_base", ours, theirs, is_for_write=True)
        if base is not None:
            return MergeRelation.of(ours, theirs, ObjectId(base))
        done = await self.workshop.git(
            ["merge-base", ours, theirs], what="find a merge base", expected={0, 1}, only_reads=True
        )
        return MergeRelation.of(ours, theirs, ObjectId(done.stdout.decode().strip()) if done.stdout else None)

    async def merge(
        self, ours: ObjectId, theirs: ObjectId, favour: Favour, *, is_unrelated_allowed: bool = False
    ) -> MergedTree:
        """Merge two commits. Raises InvalidRequest: they share no history."""
        known = await merge_commits(self.workers, await self.workshop.source(), ours, theirs, is_kept=True)
        if known.merge is not None:
            return await self._kept(known.merge)
        if not is_unrelated_allowed:
            relation = known.relation or await self.relate(ours, theirs)
            if relation is MergeRelation.UNRELATED:
                raise InvalidRequest("the commits share no history", ours=ours, theirs=theirs)
        return await self.merge_favouring(ours, theirs, favour)

    async def merge_favouring(self, ours: ObjectId, theirs: ObjectId, favour: Favour) -> MergedTree:
        """Merge two commits, related or not, by git alone."""
        return await self._settled(await self._merge_by_git(ours, theirs), (ours, theirs), favour)

    async def merge_trees(
        self, base: ObjectId | None, ours: ObjectId, theirs: ObjectId, favour: Favour = Favour.NONE
    ) -> MergedTree:
        """Merge what was done to `base` (None: an empty tree) into `ours`."""
        known = await merge_trees(self.workers, await self.workshop.source(), base, ours, theirs)
        if known is not None:
            return await self._kept(known)
        if base is None:
            base = await self.workshop.edit_tree(None, [])
        root = await self._stand_in(base, [])
        return await self.merge_favouring(
            await self._stand_in(ours, [root]), await self._stand_in(theirs, [root]), favour
        )

    async def list_picks(self, upstream: ObjectId, tip: ObjectId, count_max: int) -> list[ObjectId]:
        """What a rebase picks, in order: not merges, and not what upstream has as an equal patch. Raises Overloaded."""
        done = await self.workshop.git(
            [
                "rev-list",
                "--topo-order",
                "--reverse",
                "--cherry-pick",
                "--right-only",
                "--no-merges",
                f"{upstream}...{tip}",
            ],
            what="list commits",
            only_reads=True,
        )
        found = [ObjectId(line) for line in done.stdout.decode().split()]
        if len(found) > count_max:
            raise beyond_limit(
                "too many commits for one operation",
                setting="operations.commits_max",
                commits=len(found),
                commits_max=count_max,
            )
        return found

    # ------------------------------------------------------------ inside

    async def _merge_by_git(self, ours: ObjectId, theirs: ObjectId) -> MergedTree:
        done = await self.workshop.git([*MERGE_TREE, ours, theirs], what="merge", expected=_MERGED)
        return await read_merge(done.stdout)

    async def _kept(self, merge: WorkerMerge) -> MergedTree:
        """A worker's merge, with its objects in the workshop."""
        if merge.contents:
            await self.workshop.write_all(merge.contents)
        return merge.result

    async def _stand_in(self, tree: ObjectId, parents: Sequence[ObjectId]) -> ObjectId:
        return await self.workshop.write_commit(
            NewCommit(tree=tree, parents=parents, author=_NOBODY, committer=_NOBODY, message=b"stand-in\n")
        )

    async def _settled(self, merged: MergedTree, commits: tuple[ObjectId, ObjectId], favour: Favour) -> MergedTree:
        """What is left of the conflicts of two commits where one side is favoured."""
        if favour is Favour.NONE or not merged.conflicts:
            return merged
        other = {path for note in merged.notes if is_other_conflict(note) for path in note.paths}
        binary = {path for note in merged.notes if note.kind == _BINARY_CONFLICT for path in note.paths}
        conflicts = [one for one in merged.conflicts if one.path not in other and _is_of_contents(one)]
        if not conflicts:
            return merged
        edits = await self.workshop.begin_edits(merged.tree)
        marked = await edits.files_around({conflict.path for conflict in conflicts})
        actions = []
        for conflict in conflicts:
            chosen = conflict.stages[-2 if favour is Favour.OURS else -1]
            oid = chosen.oid
            if chosen.mode in _REGULAR and conflict.path not in binary:
                oid = await self._favoured(conflict, marked[conflict.path][1], commits, favour)
            actions.append(TreeAction(kind=ActionKind.UPDATE, path=conflict.path, blob=oid))
        tree = await self.workshop.edit_tree(merged.tree, actions)
        settled = {action.path for action in actions}
        left = tuple(one for one in merged.conflicts if one.path not in settled)
        return replace(
            merged,
            tree=tree,
            conflicts=left or _conflicts_of_directories(merged.notes),
            notes=tuple(one for one in merged.notes if one.kind not in _SETTLED or not settled.intersection(one.paths)),
        )

    async def _favoured(
        self, conflict: MergeConflict, marked: ObjectId, commits: tuple[ObjectId, ObjectId], favour: Favour
    ) -> ObjectId:
        """The blob that settles a conflict of two texts; `marked` is the one that git has left."""
        *bases, ours, theirs = conflict.stages
        side, chosen = (0, ours) if favour is Favour.OURS else (1, theirs)
        text, own = [await self.workshop.read(oid, ObjectKind.BLOB) for oid in (marked, chosen.oid)]
        taken = await in_background(len(text) // _LINE_BYTES, take_side, text, commits, side, own)
        if taken is not None:
            return await self.workshop.write_blob(taken)
        sides = [ours.oid, bases[0].oid if bases and bases[0].mode in _REGULAR else None, theirs.oid]
        contents = [b"" if oid is None else await self.workshop.read(oid, ObjectKind.BLOB) for oid in sides]
        with TemporaryDirectory(dir=await self.workshop.directory()) as folder:
            paths = [Path(folder) / name for name in ("ours", "base", "theirs")]
            for path, content in zip(paths, contents, strict=True):
                await on_disk(path.write_bytes, content)
            done = await self.workshop.git(
                ["merge-file", "-p", "-q", f"--{favour.value}", *map(str, paths)],
                what="merge a file",
                expected={0, _BINARY},
            )
        if done.returncode == _BINARY:
            return chosen.oid
        return await self.workshop.write_blob(done.stdout)


def _is_of_contents(conflict: MergeConflict) -> bool:
    """Whether both sides have a file, or both a link, and git knows which mode it is to have."""
    modes = {stage.number: stage.mode for stage in conflict.stages}
    base, ours, theirs = modes.get(1), modes.get(2), modes.get(3)
    if ours == theirs == FileMode.SYMLINK.value:
        return True
    return {ours, theirs} <= _REGULAR and (ours == theirs or base in {ours, theirs})


def is_other_conflict(note: MergeNote) -> bool:
    """Whether a note tells of a conflict that no choice of text can settle."""
    return note.kind.startswith("CONFLICT") and note.kind not in _SETTLED


async def read_merge(output: bytes) -> MergedTree:
    """`parse_merge`, off the event loop where conflicts are many."""
    return await in_background(output.count(b"\0"), parse_merge, output)


def parse_merge(output: bytes) -> MergedTree:
    """What merge-tree wrote with `-z --messages`. Raises Corrupt where it makes no sense."""
    fields = output.split(b"\0")
    try:
        tree = ObjectId(fields[0].decode("ascii"))
        end = fields.index(b"", 1)
        stages: dict[bytes, list[ConflictStage]] = {}
        for field in fields[1:end]:
            facts, _, path = field.partition(b"\t")
            mode, oid, number = facts.decode("ascii").split(" ")
            stages.setdefault(path, []).append(ConflictStage(number=int(number), mode=mode, oid=ObjectId(oid)))
        notes: list[MergeNote] = []
        at = end + 1
        while at < len(fields) - 1:
            count = int(fields[at])
            *paths, kind, text = fields[at + 1 : at + _NOTE_FIELDS + count]
            notes.append(
                MergeNote(kind=kind.decode(), paths=tuple(paths), text=text.decode(errors="replace").rstrip("\n"))
            )
            at += _NOTE_FIELDS + count
    except (ValueError, IndexError) as error:
        raise Corrupt("git's answer to a merge makes no sense", output=repr(output[:200])) from error
    conflicts = tuple(MergeConflict(path=path, stages=tuple(found)) for path, found in stages.items())
    return MergedTree(tree=tree, conflicts=conflicts or _conflicts_of_directories(notes), notes=tuple(notes))


def _conflicts_of_directories(notes: Sequence[MergeNote]) -> tuple[MergeConflict, ...]:
    """What keeps a merge from being clean although no file is in conflict: paths without stages."""
    paths = dict.fromkeys(note.paths[0] for note in notes if note.kind in _OF_DIRECTORIES)
    return tuple(MergeConflict(path=path, stages=()) for path in paths)
