"""Says without git that a round's references may name what they are led to: its pack brings that, or a branch names it."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import cache, partial
from typing import Final

from meshnode.base.ids import HEAD, SYMBOLIC, ObjectId, RefName, RefValue
from meshnode.core.refs import RefEdit
from meshnode.git.replica.journal import HASH_BYTES
from meshnode.git.replica.loose_refs import are_in
from meshnode.git.replica.pack_writer import write_pack
from meshnode.git.replica.packs import PackFile, open_pack_of

_BRANCHES: Final = "refs/heads/"

Opening = Callable[[], AbstractContextManager[PackFile]]
Refs = Mapping[RefName, RefValue]


@cache
def no_pack(object_format: str) -> Opening:
    """For a round without objects."""
    empty = write_pack({}, object_format)
    return partial(open_pack_of, empty.data, empty.index, HASH_BYTES[object_format])


def find_tags(edits: Sequence[RefEdit], opening: Opening, base: Refs) -> list[RefEdit] | None:
    """The edits that lead to annotated tags; None unless all targets are known, and fit. HEAD is passed over.

    `base`: references before the edits; it need not have all, or any.
    """
    edits = [edit for edit in edits if edit.name != HEAD]
    if any((edit.old or "").startswith(SYMBOLIC) or (edit.new or "").startswith(SYMBOLIC) for edit in edits):
        return None
    edits = [edit for edit in edits if edit.new is not None]
    if not are_in(edits, opening()) and not are_in(edits := beyond_branches(edits, base), opening()):
        return None
    if others := [edit for edit in edits if not edit.name.startswith(_BRANCHES)]:
        with opening() as pack:
            return [edit for edit in others if pack.kind_of(ObjectId(edit.new or "")) == "tag"]
    return []


def beyond_branches(edits: Sequence[RefEdit], base: Refs) -> list[RefEdit]:
    """The edits that lead to something which no branch names: what one does is a commit, and is there."""
    tips = {value for name, value in base.items() if name.startswith(_BRANCHES)} if edits else ()
    return [edit for edit in edits if edit.new is not None and edit.new not in tips]
