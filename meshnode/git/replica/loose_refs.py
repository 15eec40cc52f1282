"""Writes a few references as git does, without a process of git: each of three replicas starts one less for a push.

    lock each reference -> is each where its edit starts? -> write, sync -> rename each into its place

Only what is plain is done here: a branch or tag that is made or moved to an object that the round itself brought, so that
its kind can be read in the round's pack. Deleting, names in each other's way, a lock that is held, a value nobody expected:
nothing is done, and git is asked, which says what is wrong.

Rule: the locks are git's own, so git's housekeeping and this never work on one reference at once. A reference that a
reader finds is at its old value or at its new one.

Source: git's refs/files-backend.c (`lock_raw_ref`, `files_transaction_finish`); gitrepository-layout(5).
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.base.ids import HEAD, ObjectId, RefName, symbolic_target
from meshnode.core.refs import RefEdit
from meshnode.git.disk import durable
from meshnode.git.disk.file_bytes import FileBytes
from meshnode.git.disk.files import read_file
from meshnode.git.replica.journal import HASH_BYTES
from meshnode.git.replica.packed_file import PackedFile
from meshnode.git.replica.packs import PackFile, open_pack_of
from meshnode.git.replica.ref_lock import RefLock

EDITS_MAX: Final = 20
"""Most references that are written here: each costs an fsync, by git as well; of more the process is the smaller
part."""
_BRANCHES: Final = "refs/heads/"


def write_loose_refs(git_dir: Path, object_format: str, edits: Sequence[RefEdit], pack: str) -> bool:
    """Bring references to the `new` of each edit; False where git must, and nothing was changed.

    `pack` is the round's, without a suffix. The names are not durable yet (`refs.sync_loose`). Raises OSError: then some of
    them may have been moved.
    """
    if not 1 <= len(edits) <= EDITS_MAX or not are_brought(edits, pack, HASH_BYTES[object_format]):
        return False
    with ExitStack() as held:
        locks = lock_at_start(held, git_dir, edits)
        if locks is None:
            return False
        for edit in edits:
            locks[edit.name].write(f"{edit.new}\n".encode())
            locks[edit.name].flush()
        for lock in locks.values():
            lock.replace()
    return True


def lock_at_start(held: ExitStack, git_dir: Path, edits: Sequence[RefEdit]) -> dict[RefName, RefLock] | None:
    """Lock references until `held` ends; None unless each could be, and is at its edit's `old`. HEAD may be anywhere."""
    locks = {}
    for edit in edits:
        path = f"{git_dir}/{edit.name}"
        try:
            if edit.name != HEAD:
                durable.make_directory(os.path.dirname(path))
            locks[edit.name] = RefLock.take(path)
        except OSError:  # held, a name in the way or too long, no space: git says it, or has another way
            return None
        held.callback(locks[edit.name].release)
    return locks if _are_at_start(git_dir, [edit for edit in edits if edit.name != HEAD]) else None


def are_brought(edits: Sequence[RefEdit], path: str, hash_bytes: int) -> bool:
    """`are_in` of the pack in two files that have this name and a suffix. It may have lain in the journal for long."""
    with FileBytes(f"{path}.pack") as pack, FileBytes(f"{path}.idx") as index:
        return are_in(edits, open_pack_of(pack, index, hash_bytes))


def are_in(edits: Sequence[RefEdit], opening: AbstractContextManager[PackFile]) -> bool:
    """Whether each edit leads to an object of a pack, which may stand there."""
    try:
        with opening as pack:
            for edit in edits:
                if any(value is not None and symbolic_target(value) is not None for value in (edit.old, edit.new)):
                    return False
                kind = None if edit.new is None else pack.kind_of(ObjectId(edit.new))
                if kind is None or (kind != "commit" and edit.name.startswith(_BRANCHES)):
                    return False
    except Corrupt:
        return False
    return True


def _are_at_start(git_dir: Path, edits: Sequence[RefEdit]) -> bool:
    """Whether each reference is at its edit's `old`, and none that is new is in the way of another."""
    try:
        loose = {edit: read_file(f"{git_dir}/{edit.name}") for edit in edits}
    except IsADirectoryError:
        return False
    if any(text is not None and text.decode("ascii", "replace").rstrip() != edit.old for edit, text in loose.items()):
        return False
    others = [edit for edit, text in loose.items() if text is None]
    if not others:
        return True
    try:
        with FileBytes(f"{git_dir}/packed-refs") as data:
            packed = PackedFile(data)
            return all(_is_packed_at_start(packed, edit) for edit in others)
    except FileNotFoundError:
        return all(edit.old is None for edit in others)
    except Corrupt:
        return False


def _is_packed_at_start(packed: PackedFile, edit: RefEdit) -> bool:
    name = edit.name.encode()
    value = packed.value(name)
    if edit.old is None:
        return value is None and not packed.is_in_the_way(name)
    return value == edit.old.encode()
