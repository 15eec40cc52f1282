"""Replicas that were set aside: moved to `damaged/` and kept, found there again, and put back where nobody has a better one.

    repositories/<partition>/<repository>  --damaged-->  damaged/<partition>-<repository>-<n>
                                           <--put back--  with what its place was filled with meanwhile

The rule: objects that a fork reads through its alternates stay where it finds them. Where their owner goes, a directory that
leads on to it takes its place, which is no replica.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt, MeshError, RepositoryNotFound
from meshnode.base.ids import parse_partition_id, parse_repository_id
from meshnode.core.round import ReplicaKey
from meshnode.git.disk import durable
from meshnode.git.disk.files import read_file, sync_directory, sync_tree, unless_unreadable, write_durable
from meshnode.git.disk.layout import (
    Layout,
    alternates_of,
    lenders_of,
    object_format_of,
    readable_lenders_of,
    write_skeleton,
)
from meshnode.git.disk.object_stores import find_packs
from meshnode.git.disk.redo_entries import Files, fold_entries, format_entry, parse_entries
from meshnode.git.disk.redo_files import STATE, redo_files
from meshnode.git.disk.redo_syncs import sync_names
from meshnode.git.replica.creation import install
from meshnode.git.replica.description import describe_replica
from meshnode.git.replica.removal import empty_trash
from meshnode.git.replica.state import decode_state
from meshnode.ports import AsideCopy
from meshnode.presence import is_directory, is_there, paths_in

_REASON: Final = "set-aside"
"""Why a copy was set aside, below its own directory of ours."""
_ASIDE_MAX: Final = 1_000
"""Damaged copies of one replica; long before that somebody has looked."""


def move_aside(layout: Layout, key: ReplicaKey, reason: str, logged: Files | None = None) -> Path:
    """Move a damaged replica to `damaged/` and keep it there, beside what was `logged` and it may lack; where it is now.

    Forks that read its objects find a directory in its place that leads to them, which is no replica.
    The caller holds the partition's lock. Raises RepositoryNotFound.
    """
    source = layout.repository(key)
    if not is_there(source):
        raise RepositoryNotFound("no replica to set aside", repository=key.repository)
    target = _free_place(layout, key)
    entry = _entry_of(target)
    if logged:
        write_durable(entry, format_entry(key, [*logged.values()], entry.name))
    elif is_there(entry):  # that of a copy which somebody has deleted
        durable.unlink(entry)
        sync_directory(entry.parent)
    with unless_unreadable():
        durable.make_directory(source / "mesh")
        write_durable(source / "mesh" / _REASON, f"{reason}\n".encode())
    with unless_unreadable():
        if shared := alternates_of(source):
            lines = "".join(f"{path}\n" for path in shared if not _is_lost(path.parent))
            write_durable(source / "objects" / "info" / "alternates", os.fsencode(lines))
    stand_in = _make_stand_in(layout, key, source, target) if layout.has_dependents(key) else None
    durable.rename(source, target)
    if stand_in is not None:
        install(stand_in, source)
    sync_directory(source.parent)
    sync_directory(target.parent)
    return target


def _is_lost(lender: Path) -> bool:
    """Whether it is an earlier copy whose packs cannot be listed: each replica that was led there would be damaged too."""
    with unless_unreadable():
        if _key_of_copy(lender) is not None:
            find_packs(lender)
        return False
    return True


def _entry_of(copy: Path) -> Path:
    return copy.with_name(f"redo-{copy.name}")


def _catch_up(copy: Path) -> None:
    """Write what the redo log could not, where there is such. A copy that is too damaged to take it is told of as it is."""
    entry = _entry_of(copy)
    if (data := read_file(entry)) is not None:
        with suppress(Corrupt):
            for files in fold_entries(parse_entries(data, entry.name)).values():
                redo_files(copy, files, is_anew=True)
                sync_names(copy, files)
            durable.unlink(entry)
            sync_directory(entry.parent)


def _make_stand_in(layout: Layout, key: ReplicaKey, copy: Path, place: Path) -> Path:
    """Make what leads the forks of `key` to its damaged copy, which is or will be at `place`."""
    stand_in = durable.make_unique_directory(layout.incoming, f"{key.repository}.")
    write_skeleton(stand_in, _object_format(copy, key), layout.alternate_lines(key, place))
    sync_tree(stand_in)
    return stand_in


def _object_format(copy: Path, key: ReplicaKey) -> str:
    with unless_unreadable():
        return object_format_of(copy)
    return decode_state(read_file(copy / STATE) or b"", key).object_format


def tidy_directories(layout: Layout) -> None:
    """Delete what the last run had no time to delete; lead forks to copies that it was about to set aside.

    Takes as long as the trash is large; nothing is served meanwhile. Before anything else is done in the directory.
    """
    empty_trash(layout)
    for copy in sorted(layout.damaged.iterdir(), key=_set_aside_ns, reverse=True):
        key = _key_of_copy(copy)
        if key is not None and not is_there(layout.repository(key)) and layout.has_dependents(key):
            install(_make_stand_in(layout, key, copy, copy), layout.repository(key))


def _set_aside_ns(copy: Path) -> int:
    """When a copy was set aside; the last one leads on to those before it."""
    with suppress(FileNotFoundError, NotADirectoryError), unless_unreadable():
        return (copy / "mesh" / _REASON).stat().st_mtime_ns
    return 0


def _key_of_copy(copy: Path) -> ReplicaKey | None:
    partition, _, rest = copy.name.partition("-")
    try:
        return ReplicaKey(parse_partition_id(int(partition)), parse_repository_id(rest.partition("-")[0]))
    except (ValueError, MeshError):
        return None  # not ours


def list_aside(layout: Layout, key: ReplicaKey) -> list[AsideCopy]:
    """The copies of a replica that were set aside and can say where they stand, the newest first. The caller holds its lock."""
    places = sorted(paths_in(layout.damaged, f"{key.home}-{key.repository}-*"), key=_set_aside_ns, reverse=True)
    found = []
    for place in places:
        with suppress(Corrupt), unless_unreadable():
            _catch_up(place)
            account = describe_replica(place, key)
            reason = (read_file(place / "mesh" / _REASON) or b"").decode(errors="replace").strip()
            found.append(AsideCopy(place=str(place), reason=reason, account=account))
    return found


def put_back(layout: Layout, key: ReplicaKey, copy: AsideCopy) -> None:
    """Give a copy its place again, with the objects that came there meanwhile. The caller holds the replica's and the
    partition's lock, and has seen to it that no replica is there, or one that is being filled.

    Raises RepositoryNotFound: the copy is gone.
    """
    source, target = Path(copy.place), layout.repository(key)
    if not is_directory(source):
        raise RepositoryNotFound("the copy that was set aside is gone", repository=key.repository)
    if is_there(target):
        _take_packs(target / "objects" / "pack", source / "objects" / "pack")
        durable.rename(target, layout.place_in_trash(target))
    durable.unlink(source / "mesh" / _REASON, is_missing_fine=True)
    _lead_from_its_place(layout, key, source)
    install(source, target)
    sync_directory(source.parent)
    if _has_readers(layout, key, source):
        stand_in = durable.make_unique_directory(layout.incoming, f"{key.repository}.")
        write_skeleton(
            stand_in, object_format_of(target), f"{os.path.relpath(target / 'objects', source / 'objects')}\n"
        )
        sync_tree(stand_in)
        durable.rename(stand_in, source)
        sync_directory(source.parent)
    empty_trash(layout)


def _lead_from_its_place(layout: Layout, key: ReplicaKey, copy: Path) -> None:
    """Have a copy that is about to be put back find its lenders from there, wherever the data directory was or will be.

    In `damaged/` it has absolute paths, since that lies at another depth.
    """
    if lenders := lenders_of(copy):
        layout.borrowers.note(key.repository, lenders)
        partition = layout.repository(key).parent
        places = [(layout.damaged if _key_of_copy(Path(name)) else partition) / name for name in lenders]
        lines = "".join(os.path.relpath(place / "objects", layout.objects(key)) + "\n" for place in places)
        write_durable(copy / "objects" / "info" / "alternates", os.fsencode(lines))


def _take_packs(source: Path, target: Path) -> None:
    """Move whole packs over, each with its index last."""
    for index in paths_in(source, "pack-*.idx"):
        pack = index.with_suffix(".pack")
        if is_there(pack):
            durable.rename(pack, target / pack.name)
            durable.rename(index, target / index.name)
    sync_directory(target)


def _has_readers(layout: Layout, key: ReplicaKey, copy: Path) -> bool:
    """Whether a fork may find objects by the copy's place in `damaged/`."""
    others = [*layout.repository(key).parent.iterdir(), *layout.damaged.iterdir()]
    found = (readable_lenders_of(other) for other in others if other != copy)
    return any(lenders is None or copy.name in lenders for lenders in found)


def _free_place(layout: Layout, key: ReplicaKey) -> Path:
    for number in range(1, _ASIDE_MAX):
        target = layout.damaged / f"{key.home}-{key.repository}-{number}"
        if not is_there(target):
            return target
    raise MeshError("too many damaged copies of one replica", repository=key.repository)
