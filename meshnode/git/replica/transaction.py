"""A round's reference edits on disk, whole, in a repository only this node writes to.

    few edits    one `git update-ref --stdin` with the old values, one fsync a reference and directory
    many edits, a replay, or git said no    read everything, check, write packed-refs once

The second way is what makes the first safe to repeat: a reference at its new value already is passed over, one that
is at neither its old nor its new value is damage. It costs the same for ten edits or ten thousand, and it does not
care about a name that goes away where another needs its directory.

Source: git-update-ref(1).
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import Corrupt, DeadlineExceeded, Hindered
from meshnode.base.ids import HEAD, ObjectId, RefName, RefValue, symbolic_target
from meshnode.core.refs import RefEdit
from meshnode.git.disk import durable
from meshnode.git.disk.files import disk_full, on_disk, sync_directory
from meshnode.git.process.command import GitCommands
from meshnode.git.process.failure import lacks_space
from meshnode.git.replica.refs import DiskRefs, read_refs, remove_locks, write_packed, write_symbolic

log = logging.getLogger("meshnode.git")

FEW_EDITS_MAX: Final = 100
"""Loose files cost an fsync each and make every later read slower; packed-refs costs 25 ms at 50,000 references."""
FEW_EDITS_MIN: Final = 6
REFS_PER_EDIT: Final = 500
"""Where packed-refs is known to be short, fewer count as few."""

_CONFIG: Final = ("core.fsync=reference", "core.packedRefsTimeout=1000", "core.filesRefLockTimeout=1000")


async def write_edits(
    commands: GitCommands, git_dir: Path, object_format: str, edits: Sequence[RefEdit], *, refs: int | None = None
) -> Sequence[RefEdit]:
    """Bring references to the `new` of each edit, HEAD aside. Repeatable. `refs`: how many the replica is to have, where that is known.

    Returns the edits whose names are not durable yet: the caller passes them to `refs.sync_loose`, in the same
    thread as what it has to sync next.

    Raises:
        Corrupt: a reference is at neither its old nor its new value, or a new value's object is missing.
        Overloaded: no space left, or git's housekeeping keeps a lock too long.
    """
    direct = [edit for edit in edits if edit.name != HEAD]
    if not direct:
        return ()
    few = FEW_EDITS_MAX if refs is None else min(FEW_EDITS_MAX, FEW_EDITS_MIN + refs // REFS_PER_EDIT)
    if len(direct) <= few and not any(map(_is_symbolic, direct)) and await _try_update_ref(commands, git_dir, direct):
        return direct
    disk = await read_disk(commands, git_dir, object_format)
    rest = await in_background(len(direct), edits_left, disk.refs, direct)
    if not rest:
        await on_disk(sync_directory, git_dir)  # an earlier try may have got no further than to rename packed-refs
        return direct
    await _write_whole(commands, git_dir, disk, rest)
    return ()


async def _write_whole(commands: GitCommands, git_dir: Path, disk: DiskRefs, edits: Sequence[RefEdit]) -> None:
    """Write what `disk` says with `edits` applied as one packed-refs. Raises Corrupt for a missing object."""
    refs, peeled, new = await in_background(len(disk.refs) + len(edits), _refs_with, disk, edits)
    peeled |= await peel(commands, git_dir, new)
    await on_disk(_write, git_dir, refs, peeled, edits)


def _refs_with(
    disk: DiskRefs, edits: Sequence[RefEdit]
) -> tuple[dict[RefName, RefValue], dict[RefName, ObjectId], dict[RefName, ObjectId]]:
    """What `disk` says with `edits` applied: references, what tags among those that stay lead to, and new ones that may be
    tags.
    """
    refs, peeled = dict(disk.refs), dict(disk.peeled)
    for edit in edits:
        refs.pop(edit.name, None)
        peeled.pop(edit.name, None)
        if edit.new is not None:
            refs[edit.name] = edit.new
    new = {edit.name: ObjectId(edit.new) for edit in edits if edit.new and symbolic_target(edit.new) is None}
    return refs, peeled, new


async def read_disk(commands: GitCommands, git_dir: Path, object_format: str) -> DiskRefs:
    """Read every reference, and peel what the files do not. Raises Corrupt."""
    disk = await on_disk(read_refs, git_dir, object_format)
    if disk.unpeeled:
        disk.peeled |= await peel(commands, git_dir, disk.unpeeled, is_missing_fine=True)
        disk.unpeeled = {}
    return disk


async def peel(
    commands: GitCommands, git_dir: Path, values: Mapping[RefName, ObjectId], *, is_missing_fine: bool = False
) -> dict[RefName, ObjectId]:
    """What annotated tags among `values` lead to, by reference name. One process, none for no values.

    Raises:
        Corrupt: an object is missing, unless `is_missing_fine`.
    """
    if not values:
        return {}
    completed = await commands.run(
        ["cat-file", "--batch-check=%(objectname)", "--buffer"],
        git_dir=git_dir,
        stdin=await in_background(len(values), _question, values.values()),
    )
    if completed.returncode != 0 or completed.stdout.count(b"\n") != len(values):
        raise Corrupt("git cannot look up objects", detail=completed.stderr.decode(errors="replace")[-500:])
    return await in_background(len(values), _peeled, values, completed.stdout, is_missing_fine=is_missing_fine)


def _question(oids: Iterable[ObjectId]) -> bytes:
    return "".join(f"{oid}^{{}}\n" for oid in oids).encode()


def _peeled(values: Mapping[RefName, ObjectId], output: bytes, *, is_missing_fine: bool) -> dict[RefName, ObjectId]:
    answers = output.decode().split("\n")
    result: dict[RefName, ObjectId] = {}
    for (name, oid), answer in zip(values.items(), answers, strict=False):
        if " " in answer:
            if not is_missing_fine:
                raise Corrupt("reference would name a missing object", ref=name, oid=oid)
        elif answer != oid:
            result[name] = ObjectId(answer)
    return result


def edits_left(refs: Mapping[RefName, RefValue], edits: Sequence[RefEdit]) -> list[RefEdit]:
    """The edits that are still to be made. Raises Corrupt where a reference is neither where one starts nor where it leads."""
    for edit in edits:
        actual = refs.get(edit.name)
        if actual not in (edit.old, edit.new):
            raise Corrupt(
                "reference is at neither its old nor its new value", ref=edit.name, expected=edit.old, actual=actual
            )
    return [edit for edit in edits if refs.get(edit.name) != edit.new]


async def _try_update_ref(commands: GitCommands, git_dir: Path, edits: Sequence[RefEdit]) -> bool:
    """One transaction by git; False where it refused, or was killed: then nothing, a part or all of it is done.

    Raises:
        DeadlineExceeded: it took too long, and was killed.
    """
    stdin = f"start\n{''.join(map(_command, edits))}commit\n".encode()
    names = [edit.name for edit in edits]
    try:
        with durable.by_git("update-ref", git_dir, stdin):
            completed = await commands.run(
                ["update-ref", "--no-deref", "--stdin"], git_dir=git_dir, stdin=stdin, config=_CONFIG
            )
    except DeadlineExceeded:
        await on_disk(remove_locks, git_dir, names)
        raise
    except Hindered as error:
        facts = error.fields
    else:
        if completed.returncode > 0 and lacks_space(completed.stderr.decode(errors="replace")):
            raise disk_full()
        if completed.returncode >= 0:
            return completed.returncode == 0
        facts = {"command": "update-ref", "signal": -completed.returncode}
    log.warning("git_killed", extra=facts)
    await on_disk(remove_locks, git_dir, names)
    return False


def _command(edit: RefEdit) -> str:
    if edit.new is None:
        return f"delete {edit.name} {edit.old}\n"
    if edit.old is None:
        return f"create {edit.name} {edit.new}\n"
    return f"update {edit.name} {edit.new} {edit.old}\n"


def _is_symbolic(edit: RefEdit) -> bool:
    return any(value is not None and symbolic_target(value) is not None for value in (edit.old, edit.new))


def _write(
    git_dir: Path, refs: Mapping[RefName, RefValue], peeled: Mapping[RefName, ObjectId], edits: Sequence[RefEdit]
) -> None:
    write_packed(git_dir, refs, peeled, [edit.name for edit in edits])
    for edit in edits:
        if edit.new is not None and symbolic_target(edit.new) is not None:
            write_symbolic(git_dir, edit.name, edit.new)
