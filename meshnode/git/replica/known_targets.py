"""Says without git that a round's references may name what they are led to: its pack brings that, or it is a commit of the replica."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import cache, partial
from itertools import compress
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.base.ids import HEAD, SYMBOLIC, ObjectId, RefName, RefValue
from meshnode.core.refs import RefEdit
from meshnode.git.replica.journal import HASH_BYTES
from meshnode.git.replica.loose_refs import are_in
from meshnode.git.replica.pack_writer import write_pack
from meshnode.git.replica.packs import PackFile, open_pack_of

_BRANCHES: Final = "refs/heads/"

Opening = Callable[[], AbstractContextManager[PackFile]]
Refs = Mapping[RefName, RefValue]
AreCommits = Callable[[Collection[ObjectId]], bool]
"""Whether all of these are known to be commits that the replica has."""


@cache
def no_pack(object_format: str) -> Opening:
    """For a round without objects."""
    empty = write_pack({}, object_format)
    return partial(open_pack_of, empty.data, empty.index, HASH_BYTES[object_format])


def find_tags(edits: Sequence[RefEdit], opening: Opening, base: Refs, are_commits: AreCommits) -> list[RefEdit] | None:
    """The edits that lead to annotated tags; None unless all targets are known, and fit. HEAD is passed over.

    `base`: references before the edits; it need not have all, or any. What a branch names there is a commit, and needs no look.
    """
    edits = [edit for edit in edits if edit.name != HEAD]
    if any((edit.old or "").startswith(SYMBOLIC) or (edit.new or "").startswith(SYMBOLIC) for edit in edits):
        return None
    edits = [edit for edit in edits if edit.new is not None]
    if not are_in(edits, opening()):
        tips = _tips_among({edit.new for edit in edits}, base)
        edits = [edit for edit in edits if edit.new not in tips]
        older = _not_brought(edits, opening)
        edits = [edit for edit in edits if ObjectId(edit.new or "") not in older]
        if not are_in(edits, opening()) or (older and not are_commits(older)):
            return None
    if others := [edit for edit in edits if not edit.name.startswith(_BRANCHES)]:
        with opening() as pack:
            return [edit for edit in others if pack.kind_of(ObjectId(edit.new or "")) == "tag"]
    return []


def _tips_among(values: Collection[RefValue | None], base: Refs) -> set[RefValue]:
    """Those that branches name. The interpreter takes a step only for references that name one of them, until all are found."""
    tips: set[RefValue] = set()
    for name in compress(base, map(values.__contains__, base.values())):
        if name.startswith(_BRANCHES):
            tips.add(base[name])
            if len(tips) == len(values):
                break
    return tips


def _not_brought(edits: Sequence[RefEdit], opening: Opening) -> set[ObjectId]:
    """Targets that the pack lacks; none where it is damaged."""
    try:
        with opening() as pack:
            return {oid for edit in edits if pack.kind_of(oid := ObjectId(edit.new or "")) is None}
    except Corrupt:
        return set()
