"""Moves many references at once as git does when it packs them: one file for all, in place of one and an fsync for each.

    lock packed-refs -> is each reference where its edit starts? -> write all, sync, rename -> the loose files that hid some go

For the rounds that many small pushes share, and for first pushes. Only what is plain is done here, as in `loose_refs.py`; else nothing is, and that
module or git is asked. The rename moves all references that have no loose file at once.

Source: git's refs/packed-backend.c; packed-refs' header as git writes it.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt, TooLarge
from meshnode.base.ids import ObjectId
from meshnode.core.refs import RefEdit
from meshnode.git.disk import durable
from meshnode.git.disk.files import read_file, sync_directory
from meshnode.git.replica.journal import HASH_BYTES
from meshnode.git.replica.loose_refs import PACKED_BYTES_MAX, are_brought
from meshnode.git.replica.packs import open_pack
from meshnode.git.replica.ref_lock import RefLock

EDITS_MIN: Final = 4
"""Fewest edits that are written to packed-refs; fewer are cheaper as files of their own."""
BYTES_PER_EDIT: Final = 128 << 10
"""Size of packed-refs for each edit up to which it is written anew, about 1,600 references: reading and writing so many
costs what one loose file does."""
HEADER: Final = b"# pack-refs with: peeled fully-peeled sorted \n"
TAG_BYTES_MAX: Final = 64 << 10
"""Longest annotated tag that is read for what it leads to."""
TAGS_MAX: Final = 8
"""Annotated tags that may lead to each other."""
_TAG: Final = re.compile(rb"object ([0-9a-f]+)\ntype ([a-z]+)\n")
_RECORD: Final = re.compile(rb"([0-9a-f]+) ([^\n]+)\n(?:\^[0-9a-f]+\n)?")


def write_together(git_dir: Path, object_format: str, edits: Sequence[RefEdit], pack: str) -> Sequence[RefEdit] | None:
    """Bring references to the `new` of each edit, durably; None where that is not done here, and nothing was changed.

    `pack` is the round's, without a suffix. Returned are the edits whose loose files went, which is not durable yet
    (`refs.sync_loose`). Raises OSError: then all of them may have been moved, or none.
    """
    hash_bytes = HASH_BYTES[object_format]
    if len(edits) < EDITS_MIN or not are_brought(edits, pack, hash_bytes):
        return None
    peeled = _peeled(edits, pack, hash_bytes)
    if peeled is None:
        return None
    locks: list[RefLock] = []
    try:
        try:
            packed = RefLock.take(git_dir / "packed-refs")
            locks.append(packed)
            loose = {edit: value for edit in edits if (value := read_file(f"{git_dir}/{edit.name}")) is not None}
            locks += [RefLock.take(git_dir / edit.name) for edit in loose]
        except OSError:  # held, or a name in the way: git says it, or has another way
            return None
        data = _read(git_dir / "packed-refs", min(PACKED_BYTES_MAX, BYTES_PER_EDIT * len(edits)))
        records = None if data is None else _records(data)
        new = [git_dir / edit.name for edit in edits if edit.old is None]
        if records is None or any(map(_is_below_file, new)) or not _fits(records, edits, loose):
            return None
        for edit in edits:
            records[edit.name.encode()] = f"{edit.new} {edit.name}\n".encode() + peeled.get(edit, b"")
        packed.write(HEADER + b"".join([records[name] for name in sorted(records)]))
        packed.flush()
        packed.replace()
        sync_directory(git_dir)
        for edit in loose:
            durable.unlink(git_dir / edit.name, is_missing_fine=True)
        return list(loose)
    finally:
        for lock in locks:
            lock.release()


def _peeled(edits: Sequence[RefEdit], path: str, hash_bytes: int) -> dict[RefEdit, bytes] | None:
    """The lines that say what annotated tags lead to; None where the pack does not tell."""
    lines: dict[RefEdit, bytes] = {}
    try:
        with open_pack(f"{path}.pack", f"{path}.idx", hash_bytes) as pack:
            for edit in edits:
                oid = ObjectId(edit.new or "")
                if edit.name.startswith("refs/heads/") or pack.kind_of(oid) != "tag":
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
                lines[edit] = f"^{oid}\n".encode()
    except (Corrupt, TooLarge):
        return None
    return lines


def _read(path: Path, bytes_max: int) -> bytes | None:
    """What packed-refs holds below its header; None where it is long, or not as git writes it today."""
    try:
        with path.open("rb") as file:
            data = file.read(bytes_max + 1)
    except FileNotFoundError:
        return b""
    return data.removeprefix(HEADER) if len(data) <= bytes_max and data.startswith(HEADER) else None


def _records(data: bytes) -> dict[bytes, bytes] | None:
    """The lines of each reference, by name; None where there is anything else."""
    records = {found[2]: found[0] for found in _RECORD.finditer(data)}
    return records if sum(map(len, records.values())) == len(data) else None


def _is_below_file(path: Path) -> bool:
    """Whether a loose reference is in the place of a directory that a name needs."""
    try:
        path.lstat()
    except NotADirectoryError:
        return True
    except FileNotFoundError:
        return False
    return True


def _fits(records: dict[bytes, bytes], edits: Sequence[RefEdit], loose: dict[RefEdit, bytes]) -> bool:
    """Whether each reference is at its edit's `old`, and none that is new is in the way of another one, packed or new."""
    taken = records.keys() | {edit.name.encode() for edit in edits}
    names = sorted(taken)
    for edit in edits:
        name = edit.name.encode()
        text = loose.get(edit)
        if text is None and name in records:
            text = records[name].partition(b" ")[0]
        if (None if text is None else text.decode("ascii", "replace").rstrip()) != edit.old:
            return False
        if text is None:
            parts = name.split(b"/")
            above = (b"/".join(parts[:length]) for length in range(1, len(parts)))
            place = bisect_left(names, name + b"/")
            if any(one in taken for one in above) or (place < len(names) and names[place].startswith(name + b"/")):
                return False
    return True
