"""Workshops: scratch repositories beside a replica, where operations build objects.

    <data>/incoming/<repository>.workshop.<n>/    bare, without references; borrows the replica's objects
    open -> blobs, trees, commits (never synced) -> pack -> the way of a push -> removed

The directory is made only when git or a worker has to see something, or much was written; until then objects are held in memory
(`held_objects.py`), and need no pack. So a commit of some files costs no file and no process, and takes none of the node's places for operations.
From then on, what is held goes to the disk in batches (`scratch_objects.py`).

A workshop holds no promise, as a quarantine holds none: it goes after its operation, behind the answer, and a node that
starts throws every one away. Git commands run in it see the replica's objects through its alternates and write to it only.

Source: gitrepository-layout(5) "objects/info/alternates", git-pack-objects(1); docs/adr/0011.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryFile
from typing import BinaryIO, Final

from meshnode.base.errors import Corrupt, MeshError, NotFound, beyond_limit
from meshnode.base.ids import ObjectId
from meshnode.base.quick_dataclass import dataclass
from meshnode.base.thread_pool import ThreadPool
from meshnode.config import OperationSettings
from meshnode.core.round import ReplicaKey
from meshnode.git.build.commit_objects import format_commit, format_tag, parse_commit
from meshnode.git.build.held_objects import Content, HeldObjects
from meshnode.git.build.loose import write_loose_blob
from meshnode.git.build.scratch_objects import ScratchObjects
from meshnode.git.build.tree_edits import TreeEdits
from meshnode.git.disk.files import disk_full, on_disk, remove_tree
from meshnode.git.disk.layout import alternates_of, write_skeleton
from meshnode.git.process.command import WORKING_DIRECTORY, Completed, GitCommands
from meshnode.git.process.failure import failure_of, has_met_damage, has_unread, lacks_space
from meshnode.git.process.queries import PLAIN, VERIFY_OBJECTS
from meshnode.git.replica.applied_objects import read_applied
from meshnode.git.replica.ingest import PACK_DEADLINE_MS
from meshnode.git.replica.journal import HASH_BYTES
from meshnode.git.replica.replica_files import ReplicaFiles
from meshnode.ports import (
    Built,
    CommitFacts,
    Merges,
    NewCommit,
    NewTag,
    ObjectKind,
    Objects,
    Patches,
    RawObject,
    TreeAction,
)

INLINE_BYTES_MAX: Final = 1 << 20
"""A file up to this is kept in memory until it is whole; a larger one goes to the disk first."""
UNPLACED_BYTES_MAX: Final = 256 << 10
"""What a workshop may be given and may read without a place. Of such there are as many as calls (`rpc/pipeline/admission.py`)."""
OBJECT_BYTES_MAX: Final = 64 << 20
"""Largest tree or commit that is read; a tree of a million entries has about 40 MB."""
STEP_MS: Final = 120_000
"""What one git command may take; the caller's own deadline usually ends it earlier."""
REMOVERS: Final = 4
"""Threads that remove workshops: to remove one takes 20 to 40 ms where directories go slowly."""
REMOVALS_MAX: Final = 64
"""Workshops that may wait to be removed; whoever brings one more waits with it."""
CONFIG: Final = ("core.fsync=none", "core.bigFileThreshold=32m")
_PACK: Final = ("pack-objects", "--revs", "--thin", "--stdout", "--delta-base-offset", "-q")
_OK: Final = frozenset({0})
_DIED: Final = 128
_NOTHING: Final[Mapping[str, str]] = {}


class GitWorkshops:
    """Implements `ports.Workshops`."""

    def __init__(
        self,
        replicas: ReplicaFiles,
        objects: Objects,
        settings: OperationSettings,
        merging: Callable[[GitWorkshop], Merges],
        patching: Callable[[GitWorkshop], Patches],
    ) -> None:
        self._merging = merging
        self._patching = patching
        self._replicas = replicas
        self._objects = objects
        self._settings = settings
        self._remover = ThreadPool("workshop-remover", REMOVERS)
        self._removals: set[asyncio.Future[None]] = set()

    async def close(self) -> None:
        """Wait until everything that is being removed is gone. Idempotent."""
        if self._removals:
            await asyncio.wait(set(self._removals))
        self._remover.shutdown(wait=False)

    @asynccontextmanager
    async def open(self, key: ReplicaKey, object_format: str) -> AsyncIterator[GitWorkshop]:
        """An empty workshop, removed after its end, which nobody waits for."""
        workshop = GitWorkshop(
            commands=self._replicas.commands,
            replicas=self._replicas,
            objects=self._objects,
            memory=self._objects.memory(key),
            settings=self._settings,
            key=key,
            object_format=object_format,
            merging=self._merging,
            patching=self._patching,
            held=HeldObjects(object_format),
        )
        try:
            yield workshop
        finally:
            if workshop.place is not None:
                self._replicas.end_workshop(workshop.place)
                if workshop.scratch is not None:
                    await self._begin_removal(workshop.place)

    async def _begin_removal(self, path: Path) -> None:
        removal = asyncio.get_running_loop().run_in_executor(self._remover, _remove, path)
        self._removals.add(removal)
        removal.add_done_callback(self._removals.discard)
        if len(self._removals) > REMOVALS_MAX:
            await asyncio.wait([removal])


@dataclass(kw_only=True)
class GitWorkshop:
    """Implements `ports.Workshop`. Does one thing at a time."""

    commands: GitCommands
    replicas: ReplicaFiles
    objects: Objects
    memory: Callable[[ObjectId], RawObject | None]
    settings: OperationSettings
    key: ReplicaKey
    object_format: str
    merging: Callable[[GitWorkshop], Merges]
    patching: Callable[[GitWorkshop], Patches]
    held: HeldObjects
    """What was written and is not on the disk."""
    scratch: ScratchObjects | None = None
    """The rest; None until the directory is being made."""
    place: Path | None = None
    """None while it needs no directory, no worker and little memory. Nothing is there before `directory`."""
    _bytes_taken: int = 0
    _bytes_counted: int = 0

    @property
    def merges(self) -> Merges:
        """Merges in this workshop."""
        return self.merging(self)

    @property
    def patches(self) -> Patches:
        """Patches in this workshop."""
        return self.patching(self)

    def count(self, size_bytes: int) -> None:
        """Count what is kept in memory for this workshop. Raises Overloaded."""
        self._bytes_counted += size_bytes
        if self._bytes_counted > UNPLACED_BYTES_MAX:
            self._take_place()

    # ------------------------------------------------------------ objects

    async def add_blob(self, content: AsyncIterator[bytes]) -> ObjectId:
        """Write a blob as it arrives. Raises Overloaded."""
        data = bytearray()
        size = 0
        spool = _Spool()
        try:
            async for piece in content:
                size += len(piece)
                self._bytes_taken += len(piece)
                if size > self.settings.file_bytes_max:
                    raise beyond_limit(
                        "the file is too large",
                        setting="operations.file_bytes_max",
                        bytes_max=self.settings.file_bytes_max,
                    )
                if self._bytes_taken > self.settings.bytes_max:
                    raise beyond_limit(
                        "the operation brings too much",
                        setting="operations.bytes_max",
                        bytes_max=self.settings.bytes_max,
                    )
                self.count(len(piece))
                if self.place is not None:  # less stays in memory, and is counted with its round
                    await self.replicas.reserve.take(len(piece))
                data += piece
                if len(data) > INLINE_BYTES_MAX:
                    await on_disk(spool.add, await self.directory(), bytes(data))
                    data.clear()
            if spool.file is None:
                return await self._write(ObjectKind.BLOB, bytes(data))
            await on_disk(_rewind, spool.file, bytes(data))
            return await on_disk(write_loose_blob, self._own_objects, self.object_format, spool.file, size)
        finally:
            if spool.file is not None:
                with contextlib.suppress(MeshError):  # what could not be written is written once more, and was reported
                    await on_disk(spool.file.close)

    async def edit_tree(self, base: ObjectId | None, actions: Sequence[TreeAction]) -> ObjectId:
        """Write the tree that `actions` make of `base`. Raises InvalidRequest, NotFound, RefConflict."""
        edits = await self.begin_edits(base)
        for action in actions:
            await edits.do(action)
        return await self.write_edits(edits)

    async def begin_edits(self, base: ObjectId | None) -> TreeEdits:
        """A tree to be changed, for `write_edits`."""
        edits = TreeEdits(self._read_tree, HASH_BYTES[self.object_format])
        if base is not None:
            await edits.start(base)
        return edits

    async def write_edits(self, edits: TreeEdits) -> ObjectId:
        """Write a changed tree. Raises InvalidRequest."""
        if self.scratch is None:
            self.held.edited.update(edits.edited)
        return await edits.write(self._write_trees)

    async def write_commit(self, commit: NewCommit) -> ObjectId:
        """Write a commit. Raises InvalidRequest."""
        return await self._write(ObjectKind.COMMIT, format_commit(commit))

    async def write_tag(self, tag: NewTag) -> ObjectId:
        """Write a tag object. Raises InvalidRequest."""
        return await self._write(ObjectKind.TAG, format_tag(tag))

    async def read_commit(self, oid: ObjectId) -> CommitFacts:
        """A commit of the replica or of this workshop. Raises NotFound."""
        return parse_commit(oid, await self.read(oid, ObjectKind.COMMIT))

    async def write_blob(self, data: bytes) -> ObjectId:
        """Write a blob that git made here."""
        return await self._write(ObjectKind.BLOB, data)

    async def write_all(self, contents: Sequence[Content]) -> list[ObjectId]:
        """Write objects; their ids, in order."""
        oids = self.held.add(contents)
        return await self._write_out(contents) if oids is None else oids

    async def read(self, oid: ObjectId, kind: ObjectKind) -> bytes:
        """The content of an object. Raises NotFound: there is none of that kind."""
        own = self.held.contents.get(oid)
        if own is None and self.scratch is not None:
            own = await on_disk(self.scratch.read, oid)
        if own is not None:
            found, data = own
        else:
            other = self.memory(oid)
            if other is None:
                (other,) = await read_applied(self.replicas, self.objects, self.key, [oid], OBJECT_BYTES_MAX)
            if other is None:
                raise NotFound("no such object", oid=oid)
            found, data = other.info.kind, other.data
            self.count(len(data))
        if found is not kind:
            raise NotFound(f"the object is no {kind.value}", oid=oid, kind=found.value)
        return data

    async def show_replica(self) -> None:
        """Have the replica's files hold all that it has applied. Raises ReplicaBehind."""
        await self.replicas.load(self.key)

    def built(self, tip: ObjectId) -> Built | None:
        """The new objects that `tip` leads to, where all that was written is in memory."""
        return None if self.scratch is not None else self.held.reached(tip) or None

    async def pack(self, tip: ObjectId, haves: Sequence[ObjectId]) -> AsyncIterator[bytes]:
        """A thin pack of what is new; git is stopped when the iterator is closed."""
        directory = await self.directory()
        args = (*_PACK, "--no-reuse-object") if self.scratch is not None and self.scratch.has_packs else _PACK
        process = await self.commands.open(
            args, git_dir=directory, environment=PLAIN, deadline_ms=PACK_DEADLINE_MS, config=CONFIG
        )
        async with process:
            process.feed(_format_range(tip, haves))
            while chunk := await process.read_bulk():
                yield chunk
            if await process.wait() != 0:
                raise failure_in("pack what was built", process.returncode or 0, process.stderr_tail, directory)

    async def check_packed(self, tip: ObjectId, haves: Sequence[ObjectId]) -> None:
        """Read and hash what `pack` has only copied. Raises Corrupt."""
        done = await self.git(
            VERIFY_OBJECTS,
            what="read what was built",
            stdin=_format_range(tip, haves),
            expected={0, _DIED},
        )
        if done.returncode or has_met_damage(done.stderr.decode(errors="replace")):
            raise Corrupt("an object that the operation takes from this node's replica is damaged")

    # ------------------------------------------------------------ for what is built on this

    async def directory(self) -> Path:
        """The workshop as a repository, with all that was written; it is made now where it is not there. Raises Overloaded."""
        place = self._take_place()
        await self.show_replica()
        if self.scratch is None or self.held.contents:
            await self._write_out(())
        return place

    async def source(self) -> Path:
        """Where workers read: the replica, which they have open and warm, until something may have been written here."""
        self._take_place()
        if self.scratch is not None or self.held.contents:
            return await self.directory()
        await self.show_replica()
        return self._repository

    async def git(
        self,
        args: Sequence[str],
        *,
        what: str,
        stdin: bytes = b"",
        environment: Mapping[str, str] = _NOTHING,
        expected: Collection[int] = _OK,
        config: Sequence[str] = (),
        only_reads: bool = False,
        inside: Path = WORKING_DIRECTORY,
    ) -> Completed:
        """Run git in the workshop; exit codes in `expected` are answers. `what` completes "git could not ...".

        What `only_reads` runs in the `source`, so that what is built afterwards may still be held in memory.

        Raises:
            InvalidRequest, Corrupt, Overloaded: git gave another exit code.
        """
        directory = await (self.source() if only_reads else self.directory())
        done = await self.commands.run(
            args,
            git_dir=directory,
            stdin=stdin,
            environment={**PLAIN, **environment},
            deadline_ms=STEP_MS,
            config=(*CONFIG, *config),
            directory=inside,
        )
        stderr = done.stderr.decode(errors="replace")
        if done.returncode not in expected or has_unread(stderr):
            raise failure_in(what, done.returncode, stderr, directory)
        return done

    @property
    def _repository(self) -> Path:
        return self.replicas.layout.repository(self.key)

    @property
    def _own_objects(self) -> Path:
        return self._take_place() / "objects"

    def _take_place(self) -> Path:
        if self.place is None:
            self.place = self.replicas.new_workshop(self.key, self.settings.workshops_max)
        return self.place

    async def _write_out(self, contents: Sequence[Content]) -> list[ObjectId]:
        """Bring what is held to the disk, and `contents` with it; the ids of these."""
        if self.scratch is None:
            self.scratch = ScratchObjects(self._own_objects, self.object_format)
            await self.show_replica()
            await on_disk(self._make, self._take_place())
        held, self.held = self.held, HeldObjects(self.object_format)
        return await on_disk(self.scratch.write, held.contents, contents) if held.contents or contents else []

    def _make(self, place: Path) -> None:
        shared = [*alternates_of(self._repository), self._repository / "objects"]
        write_skeleton(place, self.object_format, "".join(f"{objects}\n" for objects in shared))

    async def _write(self, kind: ObjectKind, data: bytes) -> ObjectId:
        (oid,) = await self.write_all([(kind, data)])
        return oid

    async def _write_trees(self, contents: Sequence[bytes]) -> list[ObjectId]:
        return await self.write_all([(ObjectKind.TREE, content) for content in contents])

    async def _read_tree(self, oid: ObjectId) -> bytes:
        try:
            return await self.read(oid, ObjectKind.TREE)
        except NotFound as missing:
            raise Corrupt("a tree is missing", oid=oid) from missing


def failure_in(what: str, returncode: int, stderr: str, path: Path) -> MeshError:
    """The error for a git process that writes objects, and could not do `what`."""
    if lacks_space(stderr):
        return disk_full()
    return failure_of(what, returncode, stderr, path)


def _format_range(tip: ObjectId, haves: Sequence[ObjectId]) -> bytes:
    return "".join([f"{tip}\n", *(f"^{oid}\n" for oid in haves)]).encode()


def _remove(path: Path) -> None:
    with contextlib.suppress(OSError):  # the next start throws away what is left
        remove_tree(path)


class _Spool:
    """A file without a name, made with its first bytes. It holds the file itself, so a caller that is cancelled meanwhile can close it."""

    file: BinaryIO | None = None

    def add(self, directory: Path, data: bytes) -> None:
        if self.file is None:
            self.file = TemporaryFile(dir=directory)  # noqa: SIM115 - by who has this
        self.file.write(data)


def _rewind(spool: BinaryIO, rest: bytes) -> None:
    spool.write(rest)
    spool.flush()
    spool.seek(0, os.SEEK_SET)
