"""Moves many references at once as git does when it packs them: one file for all, in place of one and an fsync for each.

    lock packed-refs -> is each reference where its edit starts? -> write all, sync, rename -> the loose files that hid some go

For the rounds that many small pushes share, and for first pushes. Only what is plain is done here (`known_targets.py`); else nothing is, and that
module or git is asked. The rename moves all references that have no loose file at once.

Source: git's refs/packed-backend.c; packed-refs' header as git writes it.
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from meshnode.base.errors import Corrupt, TooLarge
from meshnode.base.ids import ObjectId, RefName
from meshnode.core.refs import RefEdit
from meshnode.git.disk import durable
from meshnode.git.disk.files import not_gone, read_file, sync_directory
from meshnode.git.replica.journal import HASH_BYTES
from meshnode.git.replica.known_targets import Opening, Refs, find_tags, no_pack
from meshnode.git.replica.packed_file import HEADER
from meshnode.git.replica.packed_lines import PackedLines
from meshnode.git.replica.packs import open_pack
from meshnode.git.replica.ref_lock import RefLock
from meshnode.git.replica.stored_objects import are_commits

EDITS_MIN: Final = 4
"""Fewest edits that are written to packed-refs; fewer are cheaper as files of their own."""
BYTES_PER_EDIT: Final = 128 << 10
"""Size of packed-refs for each edit up to which it is written anew, about 1,600 references: reading and writing so many
costs what one loose file does."""
PACKED_BYTES_MAX: Final = 16 << 20
"""Largest packed-refs that is written anew here, about 240,000 references: it is in memory three times."""
PACKED_REFS: Final = "packed-refs"
TAG_BYTES_MAX: Final = 64 << 10
"""Longest annotated tag that is read for what it leads to."""
TAGS_MAX: Final = 8
"""Annotated tags that may lead to each other."""
_TAG: Final = re.compile(rb"object ([0-9a-f]+)\ntype ([a-z]+)\n")


class Repacked(NamedTuple):
    """What packed-refs is to hold after a round."""

    lock: RefLock
    data: bytes
    hiding: Sequence[RefEdit]
    """The edits whose references have a loose file, which is locked, and is to go when `data` is in its place."""


def write_together(
    git_dir: Path, object_format: str, edits: Sequence[RefEdit], pack: str, base: Refs
) -> Sequence[RefEdit] | None:
    """Bring references to the `new` of each edit, durably; None where that is not done here, and nothing was changed.

    `pack` is the round's, without a suffix, "" for none; `base` as of `find_tags`. Returned are the edits whose loose files went, which is not durable yet
    (`refs.sync_loose`). Raises OSError: then all of them may have been moved, or none.
    """
    if len(edits) < EDITS_MIN:
        return None
    opening = no_pack(object_format)
    if pack:
        opening = partial(open_pack, f"{pack}.pack", f"{pack}.idx", HASH_BYTES[object_format])
    tags = find_tags(edits, opening, base, partial(are_commits, git_dir))
    with ExitStack() as held:
        planned = None if tags is None else lock_packed(held, git_dir, edits, opening)
        if planned is None:
            return None
        planned.lock.write(planned.data)
        planned.lock.flush()
        planned.lock.replace()
        sync_directory(git_dir)
        for edit in planned.hiding:
            durable.unlink(git_dir / edit.name, is_missing_fine=True)
        return planned.hiding


def lock_packed(
    held: ExitStack, git_dir: Path, edits: Sequence[RefEdit], opening: Opening, bytes_max: int = PACKED_BYTES_MAX
) -> Repacked | None:
    """Lock packed-refs until `held` ends; None unless it could be, is no longer than `bytes_max`, and each reference is at its
    edit's `old`. `opening` gives the pack with the annotated tags that the edits lead to.
    """
    peeled = _peeled(edits, opening)
    if peeled is None:
        return None
    try:
        lock = RefLock.take(f"{git_dir}/{PACKED_REFS}")
        held.callback(lock.release)
        there = not_gone([f"{git_dir}/{edit.name}" for edit in edits])
        values = {edit: read_file(path) for edit in edits if (path := f"{git_dir}/{edit.name}") in there}
        loose = {edit: value for edit, value in values.items() if value is not None}
        for edit in loose:
            held.callback(RefLock.take(git_dir / edit.name).release)
    except OSError:  # held, or a name in the way: git says it, or has another way
        return None
    data = _read(f"{git_dir}/{PACKED_REFS}", min(bytes_max, BYTES_PER_EDIT * len(edits)))
    if data is None or any(_is_below_file(git_dir / edit.name) for edit in edits if edit.old is None):
        return None
    lines = {
        edit.name.encode(): f"{edit.new} {edit.name}\n".encode() + peeled.get(edit.name, b"") if edit.new else b""
        for edit in edits
    }
    try:
        packed = PackedLines(data, lines)
        if not _fits(packed, edits, loose):
            return None
    except Corrupt:
        return None
    return Repacked(lock, b"".join([HEADER, *packed.changed(lines)]), list(loose))


def _peeled(edits: Sequence[RefEdit], opening: Opening) -> dict[RefName, bytes] | None:
    """The lines that say what annotated tags lead to; None where the pack does not tell."""
    lines: dict[RefName, bytes] = {}
    others = [edit for edit in edits if edit.new and not edit.name.startswith("refs/heads/")]
    if not others:
        return lines
    try:
        with opening() as pack:
            for edit in others:
                oid = ObjectId(edit.new or "")
                if pack.kind_of(oid) != "tag":
                    continue
                for _ in range(TAGS_MAX):
                    found = _TAG.match(pack.read(oid, bytes_max=TAG_BYTES_MAX))
                    if found is None:
                        return None
                    oid = ObjectId(found[1].decode("ascii"))
                    if found[2] != b"tag":
                        break
                else:
                    return None
                lines[edit.name] = f"^{oid}\n".encode()
    except (Corrupt, TooLarge):
        return None
    return lines


def _read(path: str, bytes_max: int) -> bytes | None:
    """What packed-refs holds below its header; None where it is long, or not as git writes it today."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return b""
    try:
        size = os.fstat(descriptor).st_size
        data = os.read(descriptor, size) if size <= bytes_max else b""
    finally:
        os.close(descriptor)
    return data.removeprefix(HEADER) if len(data) == size and data.startswith(HEADER) else None


def _is_below_file(path: Path) -> bool:
    """Whether a loose reference is in the place of a directory that a name needs."""
    try:
        path.lstat()
    except NotADirectoryError:
        return True
    except FileNotFoundError:
        return False
    return True


def _fits(packed: PackedLines, edits: Sequence[RefEdit], loose: dict[RefEdit, bytes]) -> bool:
    """Whether each reference is at its edit's `old`, and none that is new is in the way of another one, packed or new."""
    names = {edit.name.encode() for edit in edits}
    above: set[bytes] = set()
    for edit in edits:
        name = edit.name.encode()
        text = loose[edit] if edit in loose else packed.value(name)
        if (None if text is None else text.decode("ascii", "replace").rstrip()) != edit.old:
            return False
        if text is None:
            if packed.has_below(name):
                return False
            parts = name.split(b"/")
            above.update(b"/".join(parts[:length]) for length in range(1, len(parts)))
    return names.isdisjoint(above) and not any(map(packed.has, above))
