"""A fork's references on disk: a second name for its parent's `packed-refs`, and the few that are loose there.

    prepare   parent, under its lock --> incoming/<fork>.packed --> journal: <round>.packed, <round>.loose
    apply     <round>.packed becomes packed-refs; each line of <round>.loose a file, HEAD among them

The rule that makes sharing safe: nobody writes into a `packed-refs`, neither git nor a node; a new file takes its name.
A parent with many loose references has them packed first. The fork gets a file of its own where the parent has few
references, or has changed some since the fork's generation.

Source: gitrepository-layout(5), link(2).
"""

from __future__ import annotations

import errno
import os
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt, InvalidRequest, MeshError, ReplicaBehind
from meshnode.base.ids import (
    HEAD,
    SYMBOLIC,
    Generation,
    ObjectId,
    RefName,
    RefValue,
    RoundId,
    parse_ref_name,
    parse_ref_value,
)
from meshnode.core.inheritance import plan_inheritance
from meshnode.core.refs import RefEdit, refs_after
from meshnode.core.round import ReplicaKey, Round
from meshnode.git.disk import durable
from meshnode.git.disk.durable import Place
from meshnode.git.disk.files import on_disk, read_file, sync_directory, sync_new, write_new
from meshnode.git.replica.journal import LOOSE, PACKED
from meshnode.git.replica.refs import format_packed, format_value, list_loose, pack_loose, remove_loose, sync_loose
from meshnode.git.replica.replica_files import ReplicaFiles
from meshnode.git.replica.state import check_preparable
from meshnode.git.replica.transaction import peel
from meshnode.ports import RefsSnapshot
from meshnode.presence import is_there

COPIED_MAX: Final = 200
"""References up to which a fork gets a file of its own: one short file is less to sync than a shared one and loose ones."""
LOOSE_MAX: Final = 16
"""Loose references of a parent, or directories that they left empty, beyond which it is packed: each costs every fork an fsync."""
_NO_LINK: Final = frozenset({errno.EMLINK, errno.EPERM, errno.EOPNOTSUPP, errno.ENOENT})
"""The file has as many names as it can have, the file system knows of no second ones, or nothing is packed."""


@dataclass(frozen=True, slots=True)
class Inheritance:
    """A fork's references on their way to its journal."""

    packed: Path
    loose: Mapping[RefName, RefValue]
    """What hides lines of `packed`, or has no place there."""


@asynccontextmanager
async def inheriting(replicas: ReplicaFiles, round_: Round) -> AsyncIterator[Inheritance]:
    """Take a fork's references from this node's replica of its parent, whose lock is free again inside.

    Raises:
        ReplicaBehind: the parent is not here, is deleted, or cannot be taken back to the fork's generation.
        Corrupt: the parent's references are damaged. Overloaded: no space left.
    """
    packed = replicas.layout.inheritance(round_.key)
    try:
        yield Inheritance(packed, await _take(replicas, round_, packed))
    except MeshError:
        with suppress(MeshError):  # `removal.sweep` or the next start finds it
            await on_disk(durable.unlink, packed, is_missing_fine=True)
        raise


async def _take(replicas: ReplicaFiles, round_: Round, packed: Path) -> Mapping[RefName, RefValue]:
    parent = round_.parent_key
    assert parent is not None
    async with replicas.lock(parent):
        state = await replicas.load_locked(parent)
        check_preparable(None, state, round_)
        assert state is not None
        snapshot = await replicas.snapshot_locked(parent)
        since: Sequence[Round] = ()
        if state.refs_digest != round_.refs_digest:
            since = await on_disk(replicas.history(parent).beyond, round_.fork_generation or Generation(0))
        undo = plan_inheritance(round_, state.refs_digest, since)
        if not undo and len(snapshot.refs) > COPIED_MAX:
            loose = await on_disk(_share, replicas, parent, snapshot, packed)
            if loose is not None:
                return loose
    earlier = {edit.name: ObjectId(edit.new) for edit in undo if edit.new and not edit.new.startswith(SYMBOLIC)}
    try:
        peeled = await peel(replicas.commands, replicas.layout.repository(parent), earlier)
    except Corrupt as missing:  # a repair brought the rounds, and only the objects that they left references to
        raise ReplicaBehind("this node lacks what the fork's parent had", parent=parent.repository) from missing
    return await on_disk(_copy, snapshot, undo, peeled, packed)


def _share(
    replicas: ReplicaFiles, parent: ReplicaKey, snapshot: RefsSnapshot, packed: Path
) -> Mapping[RefName, RefValue] | None:
    """Give the parent's `packed-refs` a second name; the references that are loose. None where it can have none."""
    git_dir = replicas.layout.repository(parent)
    names, empty = list_loose(git_dir)
    symbolic = [name for name in names if snapshot.refs.get(name, "").startswith(SYMBOLIC)]
    if len(names) - len(symbolic) > LOOSE_MAX or len(empty) > LOOSE_MAX:
        replicas.begin_change(parent)
        pack_loose(git_dir, snapshot.refs, snapshot.peeled, len(names))
        names = symbolic
    durable.unlink(packed, is_missing_fine=True)
    try:
        durable.link(git_dir / "packed-refs", packed)
    except OSError as error:
        if error.errno not in _NO_LINK:
            raise
        return None
    return {name: snapshot.refs[name] for name in (*names, HEAD) if name in snapshot.refs}


def _copy(
    snapshot: RefsSnapshot, undo: Sequence[RefEdit], peeled: Mapping[RefName, ObjectId], packed: Path
) -> Mapping[RefName, RefValue]:
    """Write the parent's references with `undo` applied as a new file; those that have no place there."""
    refs = refs_after(snapshot.refs, undo)
    undone = {edit.name for edit in undo}
    all_peeled = {name: oid for name, oid in snapshot.peeled.items() if name not in undone} | dict(peeled)
    durable.unlink(packed, is_missing_fine=True)  # what an earlier attempt left may be the parent's
    write_new(packed, format_packed(refs, all_peeled))
    return {name: value for name, value in refs.items() if name == HEAD or value.startswith(SYMBOLIC)}


def keep_inheritance(journal: Place, round_id: RoundId, inheritance: Inheritance) -> list[str]:
    """Put a fork's references beside its round; the files, which the caller syncs."""
    packed, loose = f"{journal}/{round_id}{PACKED}", f"{journal}/{round_id}{LOOSE}"
    durable.unlink(packed, is_missing_fine=True)  # a rename onto another name of the same file does nothing
    durable.rename(inheritance.packed, packed)
    write_new(loose, "".join(f"{name} {value}\n" for name, value in inheritance.loose.items()).encode())
    return [packed, loose]


def is_begun(git_dir: Path, round_id: RoundId) -> bool:
    """Whether `put_inheritance` has changed anything for a round of the journal."""
    return not is_there(f"{git_dir}/mesh/journal/{round_id}{PACKED}") and is_there(git_dir / "packed-refs")


def put_inheritance(git_dir: Path, round_id: RoundId) -> None:
    """Make the references that lie beside a round the replica's only ones, durably. Repeatable.

    Raises:
        Corrupt: the journal has lost them.
    """
    kept = f"{git_dir}/mesh/journal/{round_id}"
    loose = _parse_loose(read_file(f"{kept}{LOOSE}"), round_id)
    if is_there(f"{kept}{PACKED}"):
        durable.rename(f"{kept}{PACKED}", git_dir / "packed-refs")
    elif not is_there(git_dir / "packed-refs"):
        raise Corrupt("journal holds no references for the fork", round=round_id)
    left, empty = list_loose(git_dir)  # of a fill that was broken off
    remove_loose(git_dir, left, empty)
    files = {name: f"{kept}.{number}.tmp" for number, name in enumerate(loose)}
    for name, file in files.items():
        write_new(file, format_value(loose[name]))
    sync_new(list(files.values()), ())
    for name, file in files.items():
        durable.make_directory(os.path.dirname(f"{git_dir}/{name}"))
        durable.rename(file, f"{git_dir}/{name}")
    sync_loose(git_dir, [RefEdit(name, None, value) for name, value in loose.items()])
    sync_directory(git_dir)


def _parse_loose(data: bytes | None, round_id: RoundId) -> dict[RefName, RefValue]:
    if data is None:
        raise Corrupt("journal holds no references for the fork", round=round_id)
    try:
        *lines, rest = data.decode().split("\n")
        pairs = [line.partition(" ") for line in lines]
        loose = {parse_ref_name(name): parse_ref_value(value) for name, _, value in pairs}
    except (UnicodeDecodeError, InvalidRequest) as error:
        raise Corrupt("journal holds damaged references for the fork", round=round_id) from error
    if rest:
        raise Corrupt("journal holds damaged references for the fork", round=round_id)
    return loose
