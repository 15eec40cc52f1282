"""Makes a backup: what changed since the one before is read from the cluster, the rest is only named again.

    list of the cluster  --same generation as in the last backup-->  the line of then
                         --another one-->  a bundle of what is new  -->  a line with one part more
    all lines, then what the cluster itself is made of, then the manifest

One repository that cannot be read keeps its older parts and is named in the manifest; the others are as they should be. A storage
that fails ends the run: what is there stays as good as it was, and the next run finds in `progress/` what this one had done.
"""

from __future__ import annotations

import hashlib
import json
import logging
from collections.abc import AsyncIterator, Container, Iterable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import field, replace
from typing import Any, Final

from meshnode import __version__
from meshnode.backup.bundles import BundleTap, read_references, refs_digest
from meshnode.backup.library import (
    AUDIT,
    BACKUPS,
    CLUSTER,
    LISTS,
    PROGRESS,
    PROGRESS_MS,
    REPOSITORIES,
    Library,
    begun_ms,
    lines_of,
    new_backup_id,
    run_of,
)
from meshnode.backup.manifest import (
    Manifest,
    NotSaved,
    SavedRepository,
    StoredList,
    StoredPart,
    decode_repository,
    encode_manifest,
    encode_repository,
    format_time,
)
from meshnode.backup.pace import Pace
from meshnode.backup.source import Source
from meshnode.backup.storage import FileMissing, Storage, StorageFailed, once, read_all
from meshnode.backup.workers import for_each
from meshnode.base.background import both
from meshnode.base.errors import Corrupt, MeshError, PeerUnavailable, RepositoryNotFound
from meshnode.base.ids import RepositoryId, RepositoryName
from meshnode.base.quick_dataclass import dataclass
from meshnode.ports import Clock, Entropy
from meshnode.v1 import backup_pb2, common_pb2

log = logging.getLogger("meshnode.backup")

KNOWN_MAX: Final = 10_000
"""Objects that a replica is told to leave out with what they lead to. Branches come first; what the rest would have saved is
stored again."""
ATTEMPTS: Final = 3
"""Attempts at one repository, where a node goes away in the middle, or finds that its replica is damaged."""
SILENT_MAX: Final = 20
"""Repositories in a row that no node answered for: then the cluster is gone, not a repository."""
PROGRESS_BYTES: Final = 1 << 30
"""The same in bytes that were read: few repositories may be large."""
LOOKS: Final = 3
"""Readings of the list of repositories, for those that were renamed while their turn came."""


@dataclass(frozen=True, kw_only=True, slots=True)
class BackupOptions:
    """How to make a backup."""

    parts_max: int = 10
    """Parts of a repository, after which the next one has everything again: a restore reads them all."""
    at_once: int = 4
    """Repositories read at once."""
    bytes_per_s_max: int = 0
    """0: as fast as it goes."""
    is_full: bool = False
    """Read everything anew, whatever there is."""
    anew: frozenset[str] = frozenset()
    """Names of repositories to read anew, with all that share parts with them: the storage's parts of them are damaged."""
    known: str = ""
    """Id of a backup that is known to be in the storage, or was before newer ones came; "": none is."""
    noted_every: int = 500
    """Repositories from one note of what is done to the next."""


@dataclass(slots=True)
class _Before:
    """What the storage has of a repository already."""

    line: bytes
    raw: Any
    """The line's JSON; looked into as it is, since most lines are only compared."""
    is_believed: bool = True
    """Whether a new backup may build on it; else it is what is kept where the repository cannot be read."""


@dataclass(kw_only=True)
class BackupRun:
    """One backup being made."""

    storage: Storage
    source: Source
    clock: Clock
    entropy: Entropy
    options: BackupOptions = field(default_factory=BackupOptions)
    id: str = ""
    """The backup's id; "" until it has begun."""
    written: int = 0
    """Bytes added to the storage."""
    read: int = 0
    """Repositories that changed."""

    async def run(self) -> Manifest:
        """Make a backup.

        Raises:
            StorageFailed: the storage cannot be written, or is not this cluster's. MeshError: the cluster does not answer.
        """
        begun_ms = self.clock.wall_ms()
        cluster_id = await self.source.id()
        library = Library(self.storage)
        await library.prepare(cluster_id)
        last = await library.latest()
        if self.options.known and max(await library.names(), default="") < self.options.known:
            raise StorageFailed(
                "the storage has not the backups that were made there; it may be another one on this machine",
                storage=self.storage.url,
                lacks=self.options.known,
                advice="mount it on every node; where its backups were deleted, begin again with `meshnode backup create`",
            )
        self.id = new_backup_id(begun_ms, self.entropy.new_id(), "" if last is None else last.id)
        self._pace = Pace(self.clock, self.options.bytes_per_s_max)
        listing, before = await both(self.source.list_repositories(), self._load(library, last))
        lines, not_saved = await self._save_all(listing, before)
        cluster = await self._put_json(CLUSTER, await self.source.describe(), None if last is None else last.cluster)
        audit = await self._save_audit(library, () if last is None else last.audit)
        repositories = await self._put(
            f"{LISTS}{self.id}.jsonl",
            b"".join(line + b"\n" for line in lines),
            len(lines),
            None if last is None else last.repositories,
        )
        manifest = Manifest(
            id=self.id,
            cluster_id=cluster_id,
            begun_at=format_time(begun_ms),
            ended_at=format_time(self.clock.wall_ms()),
            program=__version__,
            repositories=repositories,
            cluster=cluster,
            audit=audit,
            not_saved=tuple(not_saved),
            written_bytes=self.written,
        )
        await self.storage.put(f"{BACKUPS}{self.id}.json", once(encode_manifest(manifest)))
        return manifest

    async def _load(self, library: Library, last: Manifest | None) -> dict[str, _Before]:
        """What the last backup has, and what runs that did not end have saved since, by repository id."""
        found: dict[str, _Before] = {}
        if last is not None:
            try:
                _take(found, lines_of(await library.read_list(last.repositories)))
            except (Corrupt, FileMissing) as error:
                log.warning("backup_list_damaged", extra={"error": str(error)})  # everything is read anew
        for name in await library.notes():
            run = run_of(name)
            is_newer = last is None or run > last.id
            if (
                is_newer and begun_ms(run) > self.clock.wall_ms() - PROGRESS_MS // 2
            ):  # `prune` leaves it alone till then
                lines = lines_of(await read_all(self.storage, name))
                _take(found, (line for line in lines if _decoded(line) is not None))  # notes have no checksum
        damaged = {
            part["file"] for one in found.values() if one.raw["name"] in self.options.anew for part in one.raw["parts"]
        } - {""}
        for one in found.values():
            one.is_believed = not self.options.is_full and damaged.isdisjoint(part["file"] for part in one.raw["parts"])
        return found

    async def _save_all(
        self, listing: Sequence[backup_pb2.RepositoryState], before: dict[str, _Before]
    ) -> tuple[list[bytes], list[NotSaved]]:
        """A line for each repository that there is something of, by id; and those whose newest state is missing."""
        lines: dict[str, bytes] = {}
        changed = []
        for listed in listing:
            known = before.get(listed.id)
            if known is not None and known.is_believed and not listed.unreadable and _is_same(known.raw, listed):
                lines[listed.id] = known.line
            else:
                changed.append(listed)
        self.read = len(changed)
        batch = _Batch(run=self, before=before, lines=lines, names={one.name for one in listing})
        for look in range(LOOKS):
            batch.is_last_look = look == LOOKS - 1
            await batch.save([one for one in changed if one.fork_root_id in {"", one.id}])
            await batch.save([one for one in changed if one.fork_root_id not in {"", one.id}])  # they stand on those
            if not batch.gone:
                break
            changed = [one for one in await self.source.list_repositories() if one.id in batch.gone]  # renamed
            batch.gone.clear()
        return [lines[key] for key in sorted(lines)], sorted(batch.not_saved, key=lambda one: one.name)

    async def save(
        self, listed: backup_pb2.RepositoryState, old: SavedRepository | None, root: SavedRepository | None
    ) -> SavedRepository:
        """The repository with its newest state. Where a new beginning is due, a fork begins with what its `root` has."""
        if old is not None and _stands_at(old.last, listed):
            return _saved(listed, old.parts)  # only its name, or what is configured for it, is another
        known, before = await self._known(old), () if old is None else old.parts
        if not known and root is not None:
            known, before = await self._known(root), root.parts
        for attempt in range(ATTEMPTS):
            try:
                part, is_incremental = await self._read(listed, known)
            except (PeerUnavailable, Corrupt):  # the next answer comes from another replica
                if attempt == ATTEMPTS - 1:
                    raise
            else:
                return _saved(listed, (*before, part) if is_incremental and part.file else (part,))
        raise AssertionError("the last attempt returns or raises")

    async def _known(self, old: SavedRepository | None) -> Sequence[str]:
        """What the parts of a repository have, by the references of the last one; nothing where a new beginning is due."""
        if old is None or len(old.parts) >= self.options.parts_max or not old.last.file:
            return []
        try:
            async with aclosing(self.storage.read(old.last.file)) as chunks:  # type: ignore[type-var]
                references = await read_references(chunks)
        except (FileMissing, Corrupt) as error:
            log.warning("backup_part_damaged", extra={"file": old.last.file, "error": str(error)})
            return []
        branches_first = sorted(references, key=lambda name: not name.startswith("refs/heads/"))
        return list(dict.fromkeys(references[name] for name in branches_first))[:KNOWN_MAX]

    async def _read(self, listed: backup_pb2.RepositoryState, known: Sequence[str]) -> tuple[StoredPart, bool]:
        """Store what is new of a repository. Raises RepositoryNotFound where another one has its name by now."""
        async with aclosing(self.source.read(listed.name, known)) as answers:  # type: ignore[type-var]
            first = await anext(answers)
            generation = first.position.generation
            if first.position.repository_id != listed.id:
                raise RepositoryNotFound("the name leads to another repository by now", name=listed.name)
            tap = BundleTap()
            file = f"{REPOSITORIES}{listed.id[:2]}/{listed.id}/{generation}-{self.id}.bundle"

            async def passed_on() -> AsyncIterator[bytes]:
                async for answer in answers:
                    await self._pace.take(len(answer.data))
                    tap.feed(answer.data)
                    if answer.data:  # else it would be taken for the end, before the signature
                        yield answer.data

            data = passed_on()
            beginning = await anext(data, b"")
            if beginning:
                await self.storage.put(file, _joined(beginning, data))
        self.written += tap.size
        digest = refs_digest(tap.references, first.head)
        if generation == listed.generation and digest != listed.refs_digest:
            raise Corrupt("the replica's references are not those that were published", node=first.position.node)
        part = StoredPart(
            repository=listed.id,
            generation=generation,
            refs_digest=digest,
            head=first.head,
            saved_at=format_time(self.clock.wall_ms()),
            file=file if tap.size else "",
            size=tap.size,
            sha256=tap.sha256 if tap.size else "",
        )
        return part, first.is_incremental

    async def _save_audit(self, library: Library, before: Sequence[StoredList]) -> tuple[StoredList, ...]:
        """Actions since the last backup in a file of their own; all that are kept, once there are many files or one is damaged."""
        last = 0
        if before and len(before) < self.options.parts_max and not self.options.is_full:
            try:
                *_, newest = [await library.read_list(stored) for stored in before]
                last = json.loads(newest)["acts"][-1]["sequence"]
            except (Corrupt, FileMissing, ValueError, LookupError, TypeError):
                before = ()
        else:
            before = ()
        actions = await self.source.audit_entries_after(last)
        if not actions:
            return tuple(before)
        return *before, await self._put_json(AUDIT, {"acts": actions}, None, count=len(actions))

    async def _put_json(self, folder: str, value: Any, last: StoredList | None, *, count: int = 1) -> StoredList:
        data = json.dumps({"version": 1, **value}, indent=1, sort_keys=True, ensure_ascii=False).encode()
        return await self._put(f"{folder}{self.id}.json", data, count, last)

    async def _put(self, file: str, data: bytes, count: int, last: StoredList | None) -> StoredList:
        """Store a file, unless the last backup has the very same and it is still there."""
        sha256 = hashlib.sha256(data).hexdigest()
        if last is not None and last.sha256 == sha256 and not await Library(self.storage).damage_of(last):
            return last
        await self.storage.put(file, once(data))
        self.written += len(data)
        return StoredList(file=file, size=len(data), sha256=sha256, count=count)


@dataclass(kw_only=True)
class _Batch:
    """Saves repositories, several at once, and notes in the storage how far it is."""

    run: BackupRun
    before: Mapping[str, _Before]
    lines: dict[str, bytes]
    """What is saved, by repository id."""
    names: Container[str]
    """Those that the cluster has told."""
    not_saved: list[NotSaved] = field(default_factory=list)
    gone: set[str] = field(default_factory=set)
    """Repositories whose name led nowhere, or to others."""
    is_last_look: bool = False
    _kept: set[str] = field(default_factory=set)
    """Repositories that could not be read; what there is of them may be damaged."""
    _silent: int = 0
    _unnoted: list[bytes] = field(default_factory=list)
    _noted_bytes: int = 0
    _notes: int = 0

    async def save(self, listing: Sequence[backup_pb2.RepositoryState]) -> None:
        """Save these. Raises StorageFailed, PeerUnavailable."""
        await for_each(listing, self._save, at_once=self.run.options.at_once)

    async def _save(self, listed: backup_pb2.RepositoryState) -> None:
        before = self.before.get(listed.id)
        old = None if before is None else _decoded(before.line)
        if not listed.name:
            await self._keep_nameless(listed, old)
            return
        if listed.unreadable and old is not None:
            listed.config.update(old.config)
        base = None if before is None or not before.is_believed else old
        reason = listed.unreadable or None
        try:
            saved: SavedRepository | None = await self.run.save(listed, base, self._root(listed))
            self._silent = 0
        except StorageFailed:
            raise
        except MeshError as error:
            if isinstance(error, RepositoryNotFound) and not self.is_last_look:
                self.gone.add(listed.id)
                return
            self._silent = self._silent + 1 if isinstance(error, PeerUnavailable) else 0
            if self._silent >= SILENT_MAX:
                raise
            reason = str(error)
            self._kept.add(listed.id)
            saved = None if old is None else _saved(listed, old.parts)
        await self._enter(listed.id, listed.name, saved, reason)

    async def _keep_nameless(self, listed: backup_pb2.RepositoryState, old: SavedRepository | None) -> None:
        """Keep what there is of a repository without a readable record, under the name that it had where that is free."""
        name = RepositoryName(f"unreadable/{listed.id}") if old is None or old.name in self.names else old.name
        self._kept.add(listed.id)
        await self._enter(listed.id, name, None if old is None else replace(old, name=name), listed.unreadable)

    async def _enter(self, repository: str, name: str, saved: SavedRepository | None, lack: str | None) -> None:
        """Put into the backup what it has of a repository; `lack` says why that is not all."""
        if lack is not None:
            kept = 0 if saved is None else saved.last.generation
            self.not_saved.append(NotSaved(id=repository, name=name, reason=lack[:500], kept_generation=kept))
        if saved is not None:
            line = self.lines[repository] = encode_repository(saved)
            await self._note(line)

    def _root(self, listed: backup_pb2.RepositoryState) -> SavedRepository | None:
        """What is saved of a fork's oldest ancestor; None where the fork is to stand on nothing, or is none."""
        line = self.lines.get(listed.fork_root_id)
        is_own = listed.fork_root_id == listed.id
        if line is None or is_own or listed.fork_root_id in self._kept or listed.name in self.run.options.anew:
            return None
        return decode_repository(line, LISTS)

    async def _note(self, line: bytes) -> None:
        self._unnoted.append(line)
        if len(self._unnoted) < self.run.options.noted_every and self.run.written - self._noted_bytes < PROGRESS_BYTES:
            return
        lines, self._unnoted, self._noted_bytes = self._unnoted, [], self.run.written
        self._notes += 1
        await self.run.storage.put(f"{PROGRESS}{self.run.id}-{self._notes:05d}.jsonl", once(b"\n".join(lines)))


def _take(found: dict[str, _Before], lines: Iterable[bytes]) -> None:
    for line in lines:
        try:
            raw = json.loads(line)
            found[raw["id"]] = _Before(line, raw)
        except (ValueError, LookupError, TypeError) as error:
            log.warning("backup_line_damaged", extra={"error": str(error)})  # that repository is read again


def _is_same(raw: Any, listed: backup_pb2.RepositoryState) -> bool:
    """Whether a line says all that there is to say of a repository now."""
    last = raw["parts"][-1]
    return bool(
        last["generation"] == listed.generation
        and last["refs_digest"] == listed.refs_digest
        and raw["name"] == listed.name
        and raw["replication_factor"] == listed.replication_factor
        and raw["config"] == listed.config
    )


def _stands_at(part: StoredPart, listed: backup_pb2.RepositoryState) -> bool:
    return part.generation == listed.generation and part.refs_digest == listed.refs_digest


def _decoded(line: bytes) -> SavedRepository | None:
    try:
        return decode_repository(line, LISTS)
    except Corrupt as error:
        log.warning("backup_line_damaged", extra={"error": str(error)})
        return None


def _saved(listed: backup_pb2.RepositoryState, parts: tuple[StoredPart, ...]) -> SavedRepository:
    return SavedRepository(
        id=RepositoryId(listed.id),
        name=RepositoryName(listed.name),
        object_format="sha256" if listed.object_format == common_pb2.OBJECT_FORMAT_SHA256 else "sha1",
        fork_parent=listed.fork_parent_id,
        replication_factor=listed.replication_factor,
        head_chosen=listed.head_chosen,
        config=dict(listed.config),
        parts=parts,
    )


async def _joined(first: bytes, rest: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    yield first
    async for chunk in rest:
        yield chunk
