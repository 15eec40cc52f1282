"""Where everything lies below a node's data directory. Paths are made of parsed ids and nothing else.

    <data>/repositories/<partition>/<repository>/        a bare repository that stock git can open
        mesh/state.json                                  what the replica said of itself when it was made or synced
        mesh/history                                     rounds applied since; the last one is the replica's position
        mesh/filling                                     a sync is going on: generation 0, whatever the state says
        mesh/journal/<round>.json|.pack|.idx             rounds voted for, with their objects, not yet readable
        mesh/journal/<round>.packed|.loose               the references of a fork that is voted for
        mesh/upkeep/<n>/                                 a pack that is about to take the place of others
    <data>/incoming/<repository>.<round>.<n>/objects/    a quarantine; worth nothing after a restart
    <data>/incoming/<repository>.workshop.<n>/           where an operation builds objects; worth as little
    <data>/incoming/<repository>.check.<n>/              what a check, or a combination of packs, reads; worth as little
    <data>/incoming/<repository>.packed                  a fork's references on their way to its journal; worth as little
    <data>/incoming/previews.<n>/objects/                what git writes while it previews merges; never read
    <data>/damaged/<partition>-<repository>-<number>/    replicas set aside
    <data>/damaged/redo-<the same>                       what the redo log said of one, and could not write there
    <data>/deleted/<partition>-<repository>.json         tombstones of deleted repositories
    <data>/redo/<number>-<chance>                        what small steps of the last seconds changed (git/disk/redo_log.py)
    <data>/redo/spare                                    room for the next such file, while steps keep coming
    <data>/trash/                                        what is being deleted
    <data>/cluster-nodes.json                            the cluster's nodes and its factor
    <data>/families.json                                 fork families that have a partition for themselves
    <data>/read-replicas.json                            partitions of which this node's copies never vote
    <data>/touched/<partition>-<repository>              replicas that were changed of late (git/replica/last_run.py)
    <data>/catalog-revision.json                         how far the catalog had got a moment ago
    <data>/lock                                          held by the process that has the directory

A directory without `mesh/state.json` is no replica. All of it is one file system: things move by rename.

Source: gitrepository-layout(5).
"""

from __future__ import annotations

import errno
import os
import weakref
from collections.abc import Container, Iterator
from contextlib import suppress
from functools import lru_cache
from itertools import count
from pathlib import Path
from typing import Final, Protocol

from meshnode.base.errors import MeshError
from meshnode.base.ids import PartitionId, RoundId, parse_partition_id, parse_repository_id, parse_round_id
from meshnode.core.round import ReplicaKey
from meshnode.git.disk import durable
from meshnode.git.disk.borrowers import Borrowers
from meshnode.git.disk.durable import Place
from meshnode.git.disk.files import read_file, sync_directory, unless_unreadable, write_durable, write_new
from meshnode.presence import is_directory, is_there

PATHS_KEPT: Final = 10_000
"""Paths of replicas' directories that are remembered: every question to a replica asks for its path several times."""
INSIDE_KEPT: Final = 1_000
"""The same for paths inside of them, which writes ask for."""
NO_HEAD: Final = "ref: refs/heads/.invalid\n"
"""HEAD of a replica that has none yet or none any more: git wants a file, and no branch can have this name."""

_INNERMOST: Final = ("objects/pack", "refs/heads")
DIRECTORIES: Final = ("objects", "refs", *_INNERMOST)
"""`objects/info` and `refs/tags` are made by whoever first puts something there, as git does: each costs a block and an inode."""
_CONFIG: Final = """\
[core]
\trepositoryformatversion = {version}
\tfilemode = true
\tbare = true
\tlogAllRefUpdates = false
[gc]
\tauto = 0
[fsck]
\tbadTimezone = ignore
\tmissingSpaceBeforeDate = ignore
\tzeroPaddedFilemode = ignore
"""
DISPLACED: Final = "the data directory is not the one that the node has started with"
_SHA256: Final = "[extensions]\n\tobjectformat = sha256\n"


class GitDirectories(Protocol):
    """Where the git directory of each replica is; all that reading one takes."""

    def repository(self, key: ReplicaKey) -> Path:
        """The replica's git directory."""
        ...


class Layout:
    """Paths of one node's data directory. Implements `GitDirectories`."""

    def __init__(self, data: Path) -> None:
        self.data = data.resolve() if ".." in data.parts else data.absolute()
        """Without "..": paths that are made from it are shortened as texts, which a link before one would lead astray."""
        self.repositories = self.data / "repositories"
        self.incoming = self.data / "incoming"
        self.damaged = self.data / "damaged"
        self.trash = self.data / "trash"
        self.redo = self.data / "redo"
        self.touched = self.data / "touched"
        self.node_lock = self.data / "lock"
        self.borrowers = Borrowers()
        self._place = -1
        self._repository = lru_cache(PATHS_KEPT)(self._make_repository)
        self._inside = lru_cache(INSIDE_KEPT)(self._make_inside)

    def note_place(self) -> None:
        """Remember which directory the paths lead to now. It is held: on overlayfs or FUSE only that keeps its number."""
        self._place = os.open(self.redo, os.O_PATH | os.O_CLOEXEC)
        weakref.finalize(self, os.close, self._place)

    def check_place(self) -> None:
        """Raises OSError where they lead elsewhere, as when a volume was unmounted: what seems gone is not, and nothing belongs there."""
        if self._place >= 0:
            with suppress(FileNotFoundError):
                if os.path.samestat(self.redo.stat(), os.fstat(self._place)):
                    return
            raise OSError(errno.ESTALE, DISPLACED, str(self.data))

    def repository(self, key: ReplicaKey) -> Path:
        """A replica's directory, which is its git directory."""
        return self._repository(key)

    def _make_repository(self, key: ReplicaKey) -> Path:
        return self.repositories / f"{parse_partition_id(key.home)}/{parse_repository_id(key.repository)}"

    def _make_inside(self, key: ReplicaKey, name: str) -> Path:
        return self.repository(key) / name

    def mesh(self, key: ReplicaKey) -> Path:
        """Our own files in a replica's directory."""
        return self._inside(key, "mesh")

    def journal(self, key: ReplicaKey) -> Path:
        """Prepared rounds and their packs."""
        return self._inside(key, "mesh/journal")

    def objects(self, key: ReplicaKey) -> Path:
        """Readable objects."""
        return self._inside(key, "objects")

    def packs(self, key: ReplicaKey) -> Path:
        """The packs among them."""
        return self._inside(key, "objects/pack")

    def history(self, key: ReplicaKey) -> Path:
        """The file of applied rounds."""
        return self._inside(key, "mesh/history")

    def quarantine(self, key: ReplicaKey, round_id: RoundId, number: int) -> Path:
        """Where a round's objects arrive; `number` tells apart two streams of one round."""
        return self.incoming / f"{parse_repository_id(key.repository)}.{parse_round_id(round_id)}.{number}"

    def workshop(self, key: ReplicaKey, number: int) -> Path:
        """Where an operation builds objects."""
        return self.incoming / f"{parse_repository_id(key.repository)}.workshop.{number}"

    def check(self, key: ReplicaKey, number: int) -> Path:
        """Where a check finds what it reads."""
        return self.incoming / f"{parse_repository_id(key.repository)}.check.{number}"

    def inheritance(self, key: ReplicaKey) -> Path:
        """Where a fork's packed references wait for its journal."""
        return self.incoming / f"{parse_repository_id(key.repository)}.packed"

    def previews(self, number: int) -> Path:
        """Where a process that previews merges writes."""
        return self.incoming / f"previews.{number}"

    def place_in_trash(self, path: Path) -> Path:
        """Where a directory goes by one rename. Whoever empties the trash meanwhile takes away what is in it, so there is
        no directory to be made for it first.
        """
        return next(place for number in count() if not is_there(place := self.trash / f"{path.name}.{number}"))

    def is_replica(self, key: ReplicaKey) -> bool:
        """Whether the directory is a replica's, complete enough to say what it is.

        One that may not be looked into is: whoever reads it next hears why.
        """
        return _has_state(str(self.repository(key)))

    def walk_keys(self, homes: Container[PartitionId] | None = None, *, is_exact: bool = True) -> Iterator[ReplicaKey]:
        """Every replica, or those of some homes, in order of partition and id. Names that are no ids are passed over.

        Without `is_exact` no directory is looked into, and one that is no replica is among them.
        There may be a hundred thousand: no `Path` is made.
        """
        for number in sorted({int(name) for name in _names(self.repositories) if name.isdecimal()}):
            if homes is not None and number not in homes:
                continue
            partition = self.repositories / str(number)
            for name in _names(partition):
                try:
                    key = ReplicaKey(parse_partition_id(number), parse_repository_id(name))
                except MeshError:
                    continue
                if not is_exact or _has_state(f"{partition}/{name}"):
                    yield key

    def read_borrowers(self, home: PartitionId) -> None:
        """Note who shares whose objects in a partition, unless that is done: one small file is read for each of its repositories."""
        if home not in self.borrowers.read:
            partition = self.repositories / str(parse_partition_id(home))
            for name in _names(partition):
                if (lenders := readable_lenders_of(partition / name)) is None:
                    self.borrowers.note_unknown(name)
                else:
                    self.borrowers.note(name, lenders)
            self.borrowers.read.add(home)

    def has_dependents(self, key: ReplicaKey) -> bool:
        """Whether another directory of this node shares the replica's objects through its alternates.

        One that cannot be read may, until it is set aside: a bad sector is to hold nothing up for ever.
        """
        self.read_borrowers(key.home)
        partition = self.repository(key).parent
        forks = (partition / name for name in self.borrowers.of(key.repository) if name != key.repository)
        aside = (self.damaged / name for name in _names(self.damaged))
        is_shared = any(lenders is None or key.repository in lenders for lenders in map(readable_lenders_of, forks))
        return is_shared or any(_may_borrow(copy, key) for copy in aside)

    def alternate_lines(self, key: ReplicaKey, parent: Path) -> str:
        """The `objects/info/alternates` that leads from a replica to `parent`, a git directory.

        What the parent itself shares comes first, oldest first: git follows alternates of alternates five deep only,
        and does not follow one again that it knows. The replica counts as their borrower from now on.
        """
        shared = [*alternates_of(parent), parent / "objects"]
        self.borrowers.note(key.repository, [objects.parent.name for objects in shared])
        return "".join(os.path.relpath(objects, self.objects(key)) + "\n" for objects in shared)


def alternates_of(repository: Path) -> list[Path]:
    """Object directories that a repository shares, absolute."""
    objects = repository / "objects"
    data = (read_file(objects / "info" / "alternates") or b"").partition(b"\0")[0]  # as git reads a damaged one
    lines = map(os.fsdecode, data.splitlines())
    return [Path(os.path.normpath(objects / line)) for line in lines if line and not line.startswith("#")]


def lenders_of(repository: Path) -> list[str]:
    """Names of the directories whose objects a repository shares. Each is a node's only one, however the way to it is spelled."""
    return [objects.parent.name for objects in alternates_of(repository)]


def readable_lenders_of(repository: Path) -> list[str] | None:
    """The same; None where the disk cannot give that, or it is another user's."""
    with suppress(PermissionError), unless_unreadable():
        return lenders_of(repository)
    return None


def _may_borrow(copy: Path, key: ReplicaKey) -> bool:
    try:
        with unless_unreadable():
            return key.repository in lenders_of(copy)
    except PermissionError:
        return True
    return False


def skeleton_files(object_format: str) -> dict[str, bytes]:
    """The files of an empty bare repository."""
    return {"config": _config(object_format), "HEAD": NO_HEAD.encode()}


def write_skeleton(path: Place, object_format: str, alternate: str = "") -> list[str]:
    """Make an empty bare repository; nothing is synced yet. Its files.

    `alternate` is the content of `objects/info/alternates`, "" for none.
    """
    durable.make_directory(path)
    for directory in DIRECTORIES:
        durable.add_directory(f"{path}/{directory}")
    files = {f"{path}/{name}": data for name, data in skeleton_files(object_format).items()}
    if alternate:
        durable.add_directory(f"{path}/objects/info")
        files[f"{path}/objects/info/alternates"] = os.fsencode(alternate)
    for file, data in files.items():
        write_new(file, data)
    return list(files)


def mend_skeleton(path: Path, object_format: str) -> list[str]:
    """Make again what is missing of a replica's directories, and its configuration, durably; the names."""
    missing = [name for name in (*_INNERMOST, "mesh/journal") if not is_directory(path / name)]
    for name in missing:
        durable.make_directory(path / name)
        sync_directory((path / name).parent)
    if read_file(path / "config") is None:
        write_durable(path / "config", _config(object_format))
        missing.append("config")
    return missing


def _config(object_format: str) -> bytes:
    is_sha256 = object_format == "sha256"
    return (_CONFIG.format(version=1 if is_sha256 else 0) + (_SHA256 if is_sha256 else "")).encode()


def object_format_of(repository: Path) -> str:
    """The object format that a repository's own config names."""
    config = read_file(repository / "config") or b""
    return "sha256" if b"objectformat = sha256" in config else "sha1"


def _has_state(repository: str) -> bool:
    try:
        os.stat(f"{repository}/mesh/state.json")
    except OSError as error:
        return not isinstance(error, FileNotFoundError | NotADirectoryError)
    return True


def _names(directory: Path) -> Iterator[str]:
    try:
        yield from sorted(os.listdir(directory))
    except (FileNotFoundError, NotADirectoryError):
        return
