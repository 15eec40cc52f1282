"""References as files: read them all, and write many at once or a symbolic one, with git's own locks.

A loose file hides the packed line of the same name, so a reader takes the loose files first: a reference that is
packed meanwhile is then found in one place or in both, never in none.

Source: gitrepository-layout(5), git-pack-refs(1); packed-refs' header as git's refs/packed-backend.c reads it.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt, InvalidRequest, Overloaded
from meshnode.base.ids import (
    BLANKS,
    HEAD,
    SYMBOLIC,
    ObjectId,
    RefName,
    RefValue,
    parse_ref_name,
    symbolic,
    symbolic_target,
)
from meshnode.core.refs import RefEdit
from meshnode.git.disk import durable
from meshnode.git.disk.files import read_file, remove_tree, sync_directory
from meshnode.git.disk.layout import NO_HEAD
from meshnode.git.replica.packed_file import HEADER
from meshnode.git.replica.ref_lock import RefLock

_HEX: Final = {"sha1": re.compile(r"[0-9a-f]{40}\Z"), "sha256": re.compile(r"[0-9a-f]{64}\Z")}
LOCK_WAIT_S: Final = 1.0
"""How long a lock of somebody's git is waited for; packing 50,000 references takes 0.1 s. One that stays is looked into
(`git/replica/left_locks.py`)."""
_LOCK_RETRY_S: Final = 0.01


@dataclass(slots=True)
class DiskRefs:
    """What the files say."""

    refs: dict[RefName, RefValue] = field(default_factory=dict)
    """`HEAD` included, where there is one."""
    peeled: dict[RefName, ObjectId] = field(default_factory=dict)
    unpeeled: dict[RefName, ObjectId] = field(default_factory=dict)
    """References that may be to annotated tags; the files do not say."""


def read_refs(git_dir: Path, object_format: str, *, spell: Callable[[str], str] = str) -> DiskRefs:
    """Read every reference of a repository; `spell` gives the name that a loose file stands for.

    Raises Corrupt where a file holds no reference.
    """
    hex_id = _HEX[object_format]
    loose = dict(_loose_values(git_dir, spell))
    result = DiskRefs()
    _read_packed(git_dir, hex_id, loose, result)
    for name, text in loose.items():
        value = _parse_value(text, hex_id, name)
        result.refs[name] = value
        if symbolic_target(value) is None and not name.startswith("refs/heads/"):
            result.unpeeled[name] = ObjectId(value)
    head = _read_text(git_dir / HEAD)
    if head is None:
        raise Corrupt("repository has no HEAD", path=str(git_dir))
    if head != NO_HEAD.rstrip():
        result.refs[HEAD] = _parse_value(head, hex_id, HEAD)
    return result


def format_value(value: RefValue | None) -> bytes:
    """What the file of a loose reference holds; None: that of a HEAD that leads nowhere."""
    target = None if value is None else symbolic_target(value)
    return (NO_HEAD if value is None else f"{value}\n" if target is None else f"ref: {target}\n").encode()


def write_symbolic(git_dir: Path, name: RefName, value: RefValue | None) -> None:
    """Put a symbolic or direct value into HEAD or another loose reference, durably; None removes it.

    By hand because `git symbolic-ref` does not sync what it writes (git 2.39).
    """
    path = git_dir / name
    if value is None and name != HEAD:
        durable.unlink(path, is_missing_fine=True)
        return
    durable.make_directory(path.parent)
    with _locked(path) as lock:
        lock.write(format_value(value))
    sync_directory(path.parent)


def write_packed(
    git_dir: Path,
    refs: Mapping[RefName, RefValue],
    peeled: Mapping[RefName, ObjectId],
    changed: Collection[RefName],
    *,
    lock_wait_s: float = LOCK_WAIT_S,
) -> None:
    """Make `packed-refs` say `refs`, durably, then remove the loose files of `changed` that would hide it.

    One fsync of a file and one of a directory, however many references: a loose file each costs one fsync each.
    Symbolic references stay loose. Raises Overloaded where git's housekeeping keeps the lock too long.
    """
    with _locked(git_dir / "packed-refs", lock_wait_s) as file:
        file.write(format_packed(refs, peeled))
    sync_directory(git_dir)
    parents: set[Path] = set()
    for name in set(changed).intersection(_loose_names(git_dir, "refs")):  # few are loose, however many changed
        path = git_dir / name
        durable.unlink(path, is_missing_fine=True)
        parents.add(path.parent)
    for parent in parents:
        sync_directory(parent)


def format_packed(refs: Mapping[RefName, RefValue], peeled: Mapping[RefName, ObjectId]) -> bytes:
    """What `packed-refs` holds for these references; HEAD and symbolic ones have no place there."""
    lines = [
        f"{refs[name]} {name}\n^{peeled[name]}\n" if name in peeled else f"{refs[name]} {name}\n"
        for name in sorted(refs)
        if name != HEAD and not refs[name].startswith(SYMBOLIC)
    ]
    return HEADER + "".join(lines).encode()


def list_loose(git_dir: Path) -> tuple[list[RefName], list[str]]:
    """The names of loose references, and the directories below `refs/heads` and its like that have nothing in them."""
    names: list[RefName] = []
    empty: list[str] = []
    for directory, below, files in os.walk(f"{git_dir}/refs", onerror=_raise):
        prefix = directory[len(str(git_dir)) + 1 :]
        names += [RefName(f"{prefix}/{file}") for file in files if not file.endswith(".lock")]
        if not below and not files and prefix.count("/") > 1:
            empty.append(prefix)
    return names, empty


def has_loose(git_dir: Path, count: int) -> bool:
    """Whether at least so many references are loose, or have left an empty directory; it needs no lock."""
    return sum(1 for _ in islice(_loose_names(git_dir, "refs", has_empty=True), count)) == count


def pack_loose(git_dir: Path, refs: Mapping[RefName, RefValue], peeled: Mapping[RefName, ObjectId], most: int) -> int:
    """Have `packed-refs` say what the files say together, which is `refs`, and remove `most` loose ones at most, durably.

    Returns how many went. Symbolic references stay loose.
    """
    names, empty = list_loose(git_dir)
    direct = [name for name in names if not refs.get(name, "").startswith(SYMBOLIC)][:most]
    if direct:
        write_packed(git_dir, refs, peeled, ())
    remove_loose(git_dir, direct, empty)
    return len(direct)


def remove_loose(git_dir: Path, names: Collection[RefName], empty: Collection[str]) -> None:
    """Remove loose references durably, with the directories that they leave empty and those that are; as `list_loose` has them."""
    for name in names:
        durable.unlink(git_dir / name, is_missing_fine=True)
    changed: set[str] = set()
    for directory in sorted({*empty, *(name.rpartition("/")[0] for name in names)}, reverse=True):
        left = directory
        while left.count("/") > 1 and _remove_if_empty(git_dir / left):
            changed.discard(left)
            left = os.path.dirname(left)
        changed.add(left)
    for directory in sorted(changed):
        sync_directory(git_dir / directory)


def _remove_if_empty(directory: Path) -> bool:
    try:
        durable.remove_directory(directory)
    except OSError as error:
        if error.errno not in (errno.ENOTEMPTY, errno.ENOENT):
            raise
        return error.errno == errno.ENOENT
    return True


def _raise(error: OSError) -> None:
    raise error


def remove_all_refs(git_dir: Path) -> None:
    """Leave a repository without references and HEAD, durably. Repeatable."""
    with _locked(git_dir / "packed-refs") as file:
        file.write(HEADER)
    for path in (git_dir / "refs").iterdir():
        remove_tree(path)
    durable.make_directory(git_dir / "refs" / "heads")
    sync_directory(git_dir / "refs")
    write_symbolic(git_dir, HEAD, None)


def sync_loose(git_dir: Path, edits: Collection[RefEdit]) -> None:
    """Make the loose files of `edits` durable as names, after git renamed or removed them.

    One fsync for a branch without slashes; one more for a tag, whose directory may be new, and where git may have rewritten packed-refs to delete one.
    """
    directories = {"."} if any(edit.new is None for edit in edits) else set()
    for edit in edits:
        parts = edit.name.split("/")[:-1]
        first = 2 if parts[1:2] == ["heads"] else 1
        directories.update("/".join(parts[:end]) for end in range(first, len(parts) + 1))
    for directory in sorted(directories):
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):
            sync_directory(f"{git_dir}/{directory}")


def remove_locks(git_dir: Path, names: Collection[RefName]) -> None:
    """Remove the locks that a `git update-ref` of these references left when it was killed. The caller holds the replica's
    lock, so no other process of this node has taken them.
    """
    for name in ("packed-refs.lock", "packed-refs.new", "HEAD.lock", *(f"{name}.lock" for name in names)):
        with contextlib.suppress(NotADirectoryError):
            durable.unlink(git_dir / name, is_missing_fine=True)


def _loose_values(git_dir: Path, spell: Callable[[str], str]) -> Iterator[tuple[RefName, str]]:
    for file in _loose_names(git_dir, "refs", spell=spell):
        text = _read_text(git_dir / file)
        if text is not None:
            yield RefName(spell(file)), text


def _loose_names(
    git_dir: Path, directory: str, *, has_empty: bool = False, spell: Callable[[str], str] = str
) -> Iterator[RefName]:
    """`has_empty`: with the directories that `list_loose` finds empty."""
    try:
        entries = list(os.scandir(git_dir / directory))
    except (FileNotFoundError, NotADirectoryError):
        return
    if has_empty and not entries and directory.count("/") > 1:
        yield RefName(directory)
    for entry in entries:
        name = f"{directory}/{entry.name}"
        if not name.isascii():
            _check_utf8(spell(name))
        if entry.is_dir(follow_symlinks=False):
            yield from _loose_names(git_dir, name, has_empty=has_empty, spell=spell)
        elif not name.endswith(".lock"):
            yield RefName(name)


def _check_utf8(name: str) -> None:
    try:
        name.encode()
    except UnicodeEncodeError as error:
        raise Corrupt("reference has a name that is not UTF-8", ref=ascii(name)[:200]) from error


def _read_text(path: Path) -> str | None:
    data = read_file(path)
    return None if data is None else data.decode("ascii" if b"ref:" not in data else "utf-8", "replace").rstrip(BLANKS)


def _parse_value(text: str, hex_id: re.Pattern[str], name: RefName) -> RefValue:
    if text.startswith(SYMBOLIC):
        try:
            return symbolic(parse_ref_name(text[len(SYMBOLIC) :].strip(BLANKS)))
        except InvalidRequest as error:
            raise Corrupt("symbolic reference leads to no name", ref=name, value=ascii(text)[:80]) from error
    if not hex_id.match(text):
        raise Corrupt("reference holds no object id", ref=name, value=text[:80])
    return RefValue(text)


def _read_packed(git_dir: Path, hex_id: re.Pattern[str], hidden: Mapping[RefName, str], result: DiskRefs) -> None:
    data = read_file(git_dir / "packed-refs")
    if data is None:
        return
    is_peeled = data.startswith(b"# pack-refs with:") and b" fully-peeled " in data.partition(b"\n")[0] + b" "
    try:
        lines = data.decode("utf-8").split("\n")
    except UnicodeDecodeError as error:
        raise Corrupt("packed-refs is not UTF-8", path=str(git_dir)) from error
    if lines.pop():
        raise Corrupt("packed-refs is cut short", path=str(git_dir))
    width = 40 if hex_id is _HEX["sha1"] else 64
    name = HEAD
    for line in lines:
        if line[:1] == "^":
            if not hex_id.match(line[1:]):
                raise Corrupt("packed-refs has a damaged line", line=line[:80])
            if name in result.refs:
                result.peeled[name] = ObjectId(line[1:])
                result.unpeeled.pop(name, None)
        elif line[:1] != "#":
            name = RefName(line[width + 1 :])
            if len(line) <= width + 1 or line[width] != " " or not hex_id.match(line[:width]):
                raise Corrupt("packed-refs has a damaged line", line=line[:80])
            if name not in hidden:
                result.refs[name] = RefValue(line[:width])
                if not is_peeled and not name.startswith("refs/heads/"):
                    result.unpeeled[name] = ObjectId(line[:width])


@contextlib.contextmanager
def _locked(path: Path, wait_s: float = LOCK_WAIT_S) -> Iterator[RefLock]:
    """Hold git's lock on `path`; what was written replaces it on the way out, nothing does after an error."""
    lock = _take_lock(path, wait_s)
    try:
        yield lock
        lock.flush()
        lock.replace()
    finally:
        lock.release()


def _take_lock(path: Path, wait_s: float) -> RefLock:
    deadline = time.monotonic() + wait_s
    while True:
        try:
            return RefLock.take(path)
        except FileExistsError:
            if time.monotonic() > deadline:
                name = f"{path.name}.lock"
                raise Overloaded("reference file stays locked", path=name, retry_after_ms=1000) from None
            time.sleep(_LOCK_RETRY_S)
