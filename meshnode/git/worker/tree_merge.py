r"""Merges three trees where the sides' changes keep apart; anything else is left to git.

    base  a b c/      one entry:  changed on neither side or on one   that side's
    ours  a B c/                  a directory, changed on both        the same question one level below
    theirs A b c/                 a file, changed on both             its text, where they kept apart (`git/worker/text_merge.py`)
                  a file, gone on one, changed on the other           where it was moved to (`git/worker/renames.py`)
                                  anything else                       git merges, finds renames, tells conflicts

A side that left a directory alone has nothing in it that the other side could meet, so of such a directory not even
the tree is read: a merge costs as much as was changed, not as much as there is. What remains is what git's renames could
make of a merge whose paths all agree. By its rules:

- A file that was renamed on one side and is as it was on the other ends where the rename put it: no rename is needed
  for that. Only one that the other side changed is looked for. It matters where both sides deleted the file (rename/delete, rename/rename) or both added one at the new
  path (rename/add). So git is asked where both deleted something and anybody added something, or both added the
  same and anybody deleted something; what lies in a directory that was not read may be either.
- A directory counts as renamed only where one side has it no longer, and that matters only to what the other side put
  into it. So git is asked where one side added something to a directory that the other has no longer, or made a file.
- Directories that are empty now are left out, as git leaves them out.

A tree that git would not write itself (a mode of old tools, an empty directory, entries out of order) is git's where
it has to be read; one that is taken whole stays as it is.

Source: git's merge-ort.c (collect_merge_info, collect_rename_info, process_renames, get_provisional_directory_renames),
tree.c (base_name_compare); docs/adr/0021.
"""

from __future__ import annotations

from dataclasses import field
from typing import Final, TypeAlias

from meshnode.base.quick_dataclass import dataclass
from meshnode.git.worker.ask_git import AskGit
from meshnode.git.worker.renames import Sought, move_files, with_made_trees
from meshnode.git.worker.text_merge import merge_text
from meshnode.git.worker.tree_format import (
    BLOB,
    DIRECTORY,
    EMPTY_TREE,
    TEXT_MODES,
    TREE,
    Contents,
    Entries,
    Entry,
    Parsed,
    Read,
    Trees,
    format_tree,
    new_parsed,
    oid_of,
)

TEXTS_MAX: Final = 32
"""Files whose contents are merged; git's own way costs as much as some tens of them."""

Sides: TypeAlias = tuple[bytes | None, bytes, bytes]
"""The id of something in the base (None: it was not there), in ours and in theirs."""


@dataclass(frozen=True, slots=True)
class MergedTrees:
    """A merge without conflicts."""

    tree: bytes
    contents: list[tuple[str, bytes]] = field(default_factory=list)
    """Kinds and contents of new blobs and trees, each tree after what it holds."""
    texts: list[bytes] = field(default_factory=list)
    """Paths of files whose contents were merged."""


def merge_trees(
    base: bytes | None, ours: bytes, theirs: bytes, read: Read, parsed: Parsed | None = None
) -> MergedTrees:
    """Do to `ours` what `theirs` did to `base` (None: an empty tree). `parsed` is what earlier merges read. Raises AskGit."""
    if theirs == base:
        return MergedTrees(ours)
    if ours == base:
        return MergedTrees(theirs)
    trees = Trees(read, new_parsed() if parsed is None else parsed)
    merge = _Merge(trees, read)
    tree = merge.directory((base, ours, theirs), b"")
    if base is not None and any(merge.sought):
        sides = move_files(base, (ours, theirs), merge.sought, trees, read, are_all_sought=not merge.both_deleted)
        merge = _Merge(trees, read)
        tree = merge.directory(sides, b"")
        if any(merge.sought):
            raise AskGit
        merge.contents = with_made_trees(tree, merge.contents, trees)
    return merge.result(tree)


class _Merge:
    """What was made so far, and what would make renames matter."""

    def __init__(self, trees: Trees, read: Read) -> None:
        self.contents: Contents = {}
        self.texts: list[bytes] = []
        self.sought: tuple[Sought, Sought] = {}, {}
        """Files that ours, and that theirs, has no longer where they were, and the other one changed."""
        self._trees = trees
        self._read = read
        self._has_added = False
        """Somebody made a file, or may have."""
        self._has_deleted = self._both_added = self.both_deleted = False

    def result(self, tree: bytes) -> MergedTrees:
        """What came of it. Raises AskGit: git might find a rename that changes it."""
        if (self.both_deleted and self._has_added) or (self._both_added and self._has_deleted):
            raise AskGit
        return MergedTrees(tree, list(self.contents.values()), self.texts)

    def directory(self, sides: Sides, path: bytes) -> bytes:
        """Merge a directory that both sides changed; the id of what comes of it. `path` ends in "/", but for the root's."""
        base, ours, theirs = map(self._trees.entries, sides)
        by_ours = {name for name, _ in base.items() ^ ours.items()}
        by_theirs = {name for name, _ in base.items() ^ theirs.items()}
        entries = dict(ours)
        for name in by_ours ^ by_theirs:
            new = (ours if name in by_ours else theirs).get(name)
            self._note_change(base.get(name), new)
            _put(entries, name, new)
        for name in sorted(by_ours & by_theirs):
            old, own, other = base.get(name), ours.get(name), theirs.get(name)
            if own and other and own[0] == other[0] == DIRECTORY and (old is None or old[0] == DIRECTORY):
                oid = self.directory((old and old[1], own[1], other[1]), path + name + b"/")
                _put(entries, name, None if oid == EMPTY_TREE else (DIRECTORY, oid))
            elif old and own and other and own != other and old[0] == own[0] == other[0] and own[0] in TEXT_MODES:
                entries[name] = own[0], self._text((old[1], own[1], other[1]), path + name)
            elif own == other:
                self._note_same(old, own)
            elif old and not (own and other):
                self._seek(old, own or other, path + name, 0 if own is None else 1)
                _put(entries, name, None)
            else:
                raise AskGit
        if path and not entries:
            return EMPTY_TREE
        return self._keep(TREE, format_tree(entries), sides)

    def _seek(self, old: Entry, new: Entry | None, path: bytes, side: int) -> None:
        """Note what one side has no longer and the other one changed."""
        self._has_deleted = True
        if new is None:
            self.both_deleted = True
        elif old[0] == new[0] == DIRECTORY:
            before, after = self._trees.entries(old[1]), self._trees.entries(new[1])
            for name in sorted({name for name, _ in before.items() ^ after.items()}):
                if name not in before:  # it goes where the directory went
                    raise AskGit
                self._seek(before[name], after.get(name), path + b"/" + name, side)
        elif {old[0], new[0]} <= TEXT_MODES:
            self.sought[side][path] = old, new
        else:
            raise AskGit

    def _text(self, sides: tuple[bytes, bytes, bytes], path: bytes) -> bytes:
        """Merge a file's contents; the id of what comes of it."""
        if len(self.texts) == TEXTS_MAX:
            raise AskGit
        base, ours, theirs = (self._read(BLOB, oid) for oid in sides)
        merged = merge_text(base, ours, theirs)
        if merged is None:
            raise AskGit
        self.texts.append(path)
        return self._keep(BLOB, merged, ())

    def _keep(self, kind: str, content: bytes, known: Sides | tuple[()]) -> bytes:
        oid = oid_of(kind, content)
        if oid not in known:
            self.contents[oid] = kind, content
        return oid

    def _note_change(self, old: Entry | None, new: Entry | None) -> None:
        """Note what one side did to an entry that the other left alone."""
        if old is None:
            self._has_added = True
        elif new is None:
            self._has_deleted = True
        elif (old[0] == DIRECTORY) is not (new[0] == DIRECTORY):
            raise AskGit
        elif old[0] == DIRECTORY:
            self._has_added = self._has_deleted = True

    def _note_same(self, old: Entry | None, new: Entry | None) -> None:
        """Note what both sides did to an entry."""
        if old is None:
            self._both_added = self._has_added = True
        elif new is None:
            self.both_deleted = self._has_deleted = True
        elif (old[0] == DIRECTORY) is not (new[0] == DIRECTORY):
            raise AskGit


def _put(entries: Entries, name: bytes, entry: Entry | None) -> None:
    if entry is None:
        entries.pop(name, None)
    else:
        entries[name] = entry
