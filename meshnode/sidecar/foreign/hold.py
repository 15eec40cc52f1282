"""Keeps every program from changing a foreign repository's references, by the locks that git itself respects.

    packed-refs.lock                        nobody packs or deletes references
    HEAD.lock, refs/heads/main.lock, ...    nobody moves what there is: git, libgit2 and JGit create this file first, or fail
    refs/ and folders below, read-only      nobody but root adds a reference; what root adds is found (`find_late`)

A lock is a symbolic link that leads nowhere and says whose it is: it is there or not, a crash leaves no half of it, and ours can be told
from those of others. Taking and giving back may be repeated after an interruption at any point.

Source: gitrepository-layout(5), lockfile.h; open(2) "O_EXCL" for links.
"""

from __future__ import annotations

import errno
import os
import stat
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from meshnode.base.errors import Overloaded
from meshnode.base.ids import HEAD, RefName, RefValue, symbolic_target
from meshnode.git.disk.files import sync_directory, write_file
from meshnode.sidecar.foreign.refs import EITHER_FORMAT, read_files

OURS: Final = "meshnode:moved-to-a-cluster"
LEFT_BEHIND: Final = (
    "this is the old place of a repository that has moved, under another name or by a sidecar with another --data"
)
WAIT_S: Final = 0.3
"""How long locks of others are waited for: whoever moves a reference holds them for milliseconds."""
_PAUSE_S: Final = 0.005
_PASSES_MAX: Final = 20
_LOCAL: Final = frozenset({"ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "jfs", "tmpfs", "overlay"})
_WRITE: Final = stat.S_IWUSR | stat.S_IWGRP | stat.S_IWOTH
_READ_WRITE: Final = _WRITE | stat.S_IRUSR | stat.S_IRGRP | stat.S_IROTH


def folder_modes(git_dir: Path) -> dict[str, int]:
    """The permissions of all folders of references, by path in the repository; to be known before `take_hold`."""
    return {str(path.relative_to(git_dir)): stat.S_IMODE(path.stat().st_mode) for path in _folders(git_dir / "refs")}


def take_hold(git_dir: Path, object_format: str, *, wait_s: float = WAIT_S) -> None:
    """Hold every reference there is. Blocks.

    Raises:
        Overloaded: others hold some for too long (field `lock`); nothing is held then.
    """
    try:
        deadline = time.monotonic() + wait_s
        _lock(git_dir / "packed-refs", deadline)
        _lock(git_dir / HEAD, deadline)
        held: set[str] = {HEAD}
        for _ in range(_PASSES_MAX):
            new = read_files(git_dir, object_format).refs.keys() - held
            if not new:
                break
            for name in new:
                path = git_dir / name
                path.parent.mkdir(parents=True, exist_ok=True)  # of a packed reference it may be gone
                _lock(path, deadline)
            held |= new
        for folder in _folders(git_dir / "refs"):
            sync_directory(folder)
            _set_mode(folder, stat.S_IMODE(folder.stat().st_mode) & ~_WRITE)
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
        mode = stat.S_IMODE(folder.stat().st_mode) | stat.S_IWUSR if known is None else known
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
    return _is_ours(git_dir / "packed-refs.lock")


def write_held(git_dir: Path, refs: Mapping[RefName, RefValue], changed: Collection[RefName]) -> None:
    """Make the references of a repository that is held `refs`, durably; `changed` are those that it has otherwise, or not to have.

    What the locks protect is theirs who holds them. Repeatable after an interruption: a loose file that is still there is
    the old value, and hides the packed one.
    """
    direct = sorted((name, value) for name, value in refs.items() if symbolic_target(value) is None and name != HEAD)
    lines = [f"{value} {name}\n" for name, value in direct]
    _replace(git_dir / "packed-refs", os.fsencode("".join(["# pack-refs with: sorted \n", *lines])))
    for folder in _folders(git_dir / "refs"):
        _set_mode(folder, stat.S_IMODE(folder.stat().st_mode) | stat.S_IWUSR)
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
    """References that came after a repository was held: they have no lock of ours."""
    names = read_files(git_dir, EITHER_FORMAT).refs
    return sorted(name for name in names if not _is_ours(git_dir / f"{name}.lock"))


def _replace(path: Path, data: bytes) -> None:
    """Write a file at the top of a repository durably, for all who may use its objects: a group may share it."""
    mode = (path.parent / "objects").stat().st_mode & _READ_WRITE
    write_file(path, data, mode=mode)
    _set_mode(path, mode)
    sync_directory(path.parent)


def _lock(path: Path, deadline: float) -> None:
    lock = path.with_name(f"{path.name}.lock")
    while True:
        try:
            lock.symlink_to(OURS)
        except FileExistsError:
            if _is_ours(lock):
                return
            if time.monotonic() > deadline:
                raise Overloaded(
                    "another program holds a lock; if none is at work, it was left by a crash: remove it",
                    lock=f"{path.name}.lock",
                ) from None
            time.sleep(_PAUSE_S)
        else:
            return


def _unlock(lock: Path) -> None:
    if _is_ours(lock):
        lock.unlink(missing_ok=True)


def _is_ours(lock: Path) -> bool:
    try:
        return str(lock.readlink()) == OURS
    except OSError as error:
        if error.errno not in {errno.ENOENT, errno.ENOTDIR, errno.ENAMETOOLONG, errno.EINVAL}:  # none, or a file
            raise
        return False


def _folders(refs: Path) -> Iterator[Path]:
    """A folder and those below it, itself first."""
    yield refs
    for entry in list(os.scandir(refs)):
        if entry.is_dir(follow_symlinks=False):
            yield from _folders(refs / entry.name)


def _set_mode(path: Path, mode: int) -> None:
    try:
        path.chmod(mode)
    except PermissionError:
        return  # another owner's: the locks hold all the same
