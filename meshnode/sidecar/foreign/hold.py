"""Keeps every program from changing a foreign repository's references, by the locks that git itself respects.

    packed-refs.lock                        nobody packs or deletes references
    HEAD.lock, refs/heads/main.lock, ...    nobody moves what there is: git, libgit2 and JGit create this file first, or fail
    refs/ and folders below, read-only      nobody but root adds a reference; what root adds is found (`find_late`)

Forges keep a reference for each pull request or change, packed, and its lock would need a folder too. Where those are many, the
read-only folders alone hold them, and what root moves is found like what it adds.

Taking and giving back may be repeated after an interruption at any point. What a lock is: `locks.py`.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from meshnode.base.ids import HEAD, RefName, RefValue, symbolic_target
from meshnode.git.disk.files import sync_directory, write_file
from meshnode.sidecar.foreign.locks import Locks, is_ours
from meshnode.sidecar.foreign.refs import EITHER_FORMAT, loose_names, read_files

LEFT_BEHIND: Final = (
    "this is the old place of a repository that has moved, under another name or by a sidecar with another --data"
)
WAIT_S: Final = 0.3
"""How long locks of others are waited for: whoever moves a reference holds them for milliseconds."""
OTHERS_MAX: Final = 1_000
"""References beside branches and tags up to which packed ones get locks too: pushes wait 0.3 ms for each."""
_BY_PEOPLE: Final = ("refs/heads/", "refs/tags/")
_PASSES_MAX: Final = 20
_LOCAL: Final = frozenset({"ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "jfs", "tmpfs", "overlay"})
_WRITE: Final = stat.S_IWUSR | stat.S_IWGRP | stat.S_IWOTH
_READ_WRITE: Final = _WRITE | stat.S_IRUSR | stat.S_IRGRP | stat.S_IROTH


def folder_modes(git_dir: Path) -> dict[str, int]:
    """The permissions of all folders of references, by path in the repository; to be known before `take_hold`."""
    return {str(path.relative_to(git_dir)): _mode_of(path) for path in _folders(git_dir / "refs")}


def take_hold(git_dir: Path, object_format: str, *, wait_s: float = WAIT_S) -> None:
    """Hold every reference there is. Blocks.

    Raises:
        Overloaded: others hold some for too long (field `lock`); nothing is held then.
    """
    try:
        locks = Locks(git_dir, wait_s)
        locks.take("packed-refs")
        locks.take(HEAD)
        held: set[RefName] = set()
        new = _worth_a_lock(git_dir, read_files(git_dir, object_format).refs.keys() - {HEAD}) | loose_names(git_dir)
        for _ in range(_PASSES_MAX):
            if not new:
                break
            for name in new:
                locks.take(name)
            held |= new
            new = loose_names(git_dir) - held  # nobody packs any more
        for folder in _folders(git_dir / "refs"):
            _set_mode(folder, _mode_of(folder) & ~_WRITE)
        for folder in _folders(git_dir / "refs"):
            sync_directory(folder)
        sync_directory(git_dir)
    except BaseException:
        give_back(git_dir, {})
        raise


def give_back(git_dir: Path, modes: Mapping[str, int]) -> None:
    """Let others write again; `modes` as of `folder_modes`. Idempotent.

    A folder that was made for a lock gets the mode of the one above it, as git would give it. Without any its owner may write.
    """
    for folder in _folders(git_dir / "refs"):
        place = folder.relative_to(git_dir)
        known = next((modes[str(one)] for one in (place, *place.parents) if str(one) in modes), None)
        mode = _mode_of(folder) | stat.S_IWUSR if known is None else known
        _set_mode(folder, mode)
        for entry in list(os.scandir(folder)):
            if entry.name.endswith(".lock"):
                _unlock(folder / entry.name)
    for name in (HEAD, "packed-refs"):
        _unlock(git_dir / f"{name}.lock")


def sync_given_back(git_dir: Path) -> None:
    """Have no lock come back by a power cut."""
    for folder, _, _ in os.walk(git_dir / "refs"):
        with suppress(FileNotFoundError):  # others are at work again
            sync_directory(Path(folder))
    sync_directory(git_dir)


def is_held(git_dir: Path) -> bool:
    """Whether a repository is held, or was being held or given back when that was interrupted."""
    return is_ours(git_dir / "packed-refs.lock")


def write_held(git_dir: Path, refs: Mapping[RefName, RefValue], changed: Collection[RefName]) -> None:
    """Make the references of a repository that is held `refs`, durably; `changed` are those that it has otherwise, or not to have.

    What the locks protect is theirs who holds them. Repeatable after an interruption: a loose file that is still there is
    the old value, and hides the packed one.
    """
    direct = sorted((name, value) for name, value in refs.items() if symbolic_target(value) is None and name != HEAD)
    lines = [f"{value} {name}\n" for name, value in direct]
    _replace(git_dir / "packed-refs", os.fsencode("".join(["# pack-refs with: sorted \n", *lines])))
    for folder in _folders(git_dir / "refs"):
        _set_mode(folder, _mode_of(folder) | stat.S_IWUSR)
    for name in changed:
        if name != HEAD:
            with suppress(FileNotFoundError, NotADirectoryError, IsADirectoryError):  # `a/b` may follow `a`, or `a` it
                (git_dir / name).unlink()
    for folder in _folders(git_dir / "refs"):
        sync_directory(folder)
    if HEAD in changed and HEAD in refs:
        target = symbolic_target(refs[HEAD])
        _replace(git_dir / HEAD, f"{refs[HEAD]}\n".encode() if target is None else f"ref: {target}\n".encode())


def is_on_this_machine(path: Path) -> bool:
    """Whether only this machine can be at work there: on a shared file system nobody knows whose a lock is."""
    found = path.stat().st_dev
    device = f"{os.major(found)}:{os.minor(found)}"
    for line in os.fsdecode(Path("/proc/self/mountinfo").read_bytes()).splitlines():  # fields as of proc(5)
        fields, _, rest = line.partition(" - ")
        if fields.split(" ")[2] == device:
            return rest.split(" ")[0] in _LOCAL
    return False


def find_late(git_dir: Path) -> list[str]:
    """References that were written after a repository was held: they have no lock of ours, and nobody packs them while it is."""
    names = loose_names(git_dir) if is_held(git_dir) else read_files(git_dir, EITHER_FORMAT).refs
    return sorted(name for name in names if not is_ours(f"{git_dir}/{name}.lock"))


def _replace(path: Path, data: bytes) -> None:
    """Write a file at the top of a repository durably, for all who may use its objects: a group may share it."""
    mode = (path.parent / "objects").stat().st_mode & _READ_WRITE
    write_file(path, data, mode=mode)
    _set_mode(path, mode)
    sync_directory(path.parent)


def _worth_a_lock(git_dir: Path, names: set[RefName]) -> set[RefName]:
    """All of them; of very many the branches and tags, if folders can be made read-only."""
    by_people = {name for name in names if name.startswith(_BY_PEOPLE)}
    if len(names) - len(by_people) <= OTHERS_MAX:
        return names
    return by_people if all(_set_mode(one, _mode_of(one)) for one in _folders(git_dir / "refs")) else names


def _unlock(lock: Path) -> None:
    if is_ours(lock):
        lock.unlink(missing_ok=True)


def _mode_of(folder: Path) -> int:
    return stat.S_IMODE(folder.stat().st_mode)


def _folders(refs: Path) -> Iterator[Path]:
    """A folder and those below it, itself first."""
    yield refs
    for entry in list(os.scandir(refs)):
        if entry.is_dir():
            yield from _folders(refs / entry.name)


def _set_mode(path: Path, mode: int) -> bool:
    try:
        path.chmod(mode)
    except PermissionError:
        return False  # another owner's: the locks hold all the same
    return True
