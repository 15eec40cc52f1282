"""Writes that come as API calls. Implements `ports.Writes`; each method is a draft for `Writer`.

A repetition (same request key) of a write that took effect is answered as done. Changes of names leave a mark in the
catalog by their publish (`core/request_marks.py`). For changes of references the applied rounds that every replica keeps
are looked through.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from meshnode.base.background import in_background
from meshnode.base.errors import (
    Fenced,
    InvalidRequest,
    MeshError,
    RefConflict,
    ReplicaBehind,
    RepositoryExists,
    RepositoryNotFound,
)
from meshnode.base.ids import HEAD, PartitionId, RefName, RefValue, RepositoryId, RepositoryName, symbolic
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import RepositorySettings
from meshnode.core.formats import CHOSEN_HEAD, INHERITED_REFS, SOFT_DELETES
from meshnode.core.keys import config_key, family_key, fork_mark_key, mirror_key, name_key, soft_delete_key
from meshnode.core.record import Record
from meshnode.core.refs import RefEdit, edits_between
from meshnode.core.request_marks import decode_request_mark, request_mark_key
from meshnode.core.round import ReplicaKey, WriteKind
from meshnode.core.soft_delete import SoftDelete, encode_soft_delete, is_soft_deleted, soft_deleted_name
from meshnode.engine.ground.records import Found, RecordAt
from meshnode.engine.moves.initial_placement import InitialPlacements
from meshnode.engine.replica.own_faults import own_faults_first
from meshnode.engine.write.edits import FIRST_BRANCHES, chooses_head, new_tips, plan_changes
from meshnode.engine.write.ref_policy import check_edits
from meshnode.engine.write.rounds import NameChange
from meshnode.engine.write.shared_rounds import SHARED_CHANGES_MAX, SharedRounds
from meshnode.engine.write.small_writes import NeedsGit, SmallWrite
from meshnode.engine.write.stalls import unless_stalled
from meshnode.engine.write.writer import Draft, MakeDraft, Request, Writer
from meshnode.ports import Compare, Delete, Entry, Put, RefChange, RefsSnapshot, WriteResult

ForkNames = Callable[[RepositoryId], Awaitable[NameChange]]
"""What the publish of a fork with this id also does to the catalog; read at every attempt."""


@dataclass(kw_only=True)
class ApiWrites:
    """Implements `ports.Writes`."""

    writer: Writer
    shared: SharedRounds
    places: InitialPlacements
    settings: RepositorySettings

    async def create(
        self,
        name: RepositoryName,
        *,
        object_format: str,
        default_branch: RefName | None,
        request_key: str,
        actor: str,
        replication_factor: int = 0,
    ) -> WriteResult:
        """Create an empty repository."""
        place = await self.places.choose(replication_factor)
        key = place.key
        head = RefEdit(HEAD, None, symbolic(default_branch or FIRST_BRANCHES[0]))
        mark = request_mark_key(WriteKind.CREATE, (name,), request_key=request_key, actor=actor)

        async def draft(at: RecordAt, _snapshot: RefsSnapshot | None) -> Draft:
            place.check(at.partition)
            return Draft(
                kind=WriteKind.CREATE,
                name=name,
                edits=(head,),
                names=await self.reserve(name, key.repository, mark),
                mark=mark,
                object_format=object_format,
                is_head_chosen=default_branch is not None,
            )

        return await self.once(mark, self._create(key, draft, Request(request_key, actor)))

    async def fork(self, source: RepositoryName, name: RepositoryName, *, request_key: str, actor: str) -> WriteResult:
        """Create a repository with the source's references, sharing its objects."""
        mark = request_mark_key(WriteKind.CREATE, (source, name), request_key=request_key, actor=actor)

        async def find() -> Record:
            return await self.writer.records.find(source)

        return await self.once(mark, self.fork_found(find, name, mark, Request(request_key, actor)))

    async def fork_found(
        self,
        find: Callable[[], Awaitable[Record]],
        name: RepositoryName,
        mark: str | None,
        request: Request,
        also: ForkNames | None = None,
    ) -> WriteResult:
        """Create a repository with the references of the one that `find` finds; only with `also` may that be a deleted one.

        A fork lives where its parent lives. A parent that gets a partition of its own meanwhile is followed once:
        that happens once in a family's life.
        """
        parent = await find()
        try:
            return await self._fork_in(parent, name, mark, request, also)
        except Fenced:
            now = await find()
            if now.partition == parent.partition:
                raise
            return await self._fork_in(now, name, mark, request, also)

    async def _fork_in(
        self, parent: Record, name: RepositoryName, mark: str | None, request: Request, also: ForkNames | None
    ) -> WriteResult:
        source, root = parent.name, parent.fork_root
        key = ReplicaKey(parent.home, RepositoryId(self.writer.site.entropy.new_id()))
        parent_key = parent.key

        async def draft(at: RecordAt, _snapshot: RefsSnapshot | None) -> Draft:
            family = await self._family(root)  # before the parent's record, which changes with it
            current = (await self.writer.records.read(parent_key)).record
            if current is None or not (also or current.is_live):
                raise RepositoryNotFound("no such repository", name=source)
            if current.partition != at.partition.partition:
                raise Fenced("the source has got a partition of its own meanwhile; try again", name=source)
            await self.writer.check_may_coordinate(current)
            await self.writer.replicas.settle(parent_key, current)
            refs = await self.writer.replicas.disk.reader.snapshot(parent_key)
            if refs.generation < current.generation:
                raise ReplicaBehind("this node's replica of the source is behind", generation=refs.generation)
            names = _in_family(await self.reserve(name, key.repository, mark), family, root, key.repository)
            fork = Draft(
                kind=WriteKind.CREATE,
                name=name,
                names=names if also is None else _joined(names, await also(key.repository)),
                mark=mark,
                fork_root=root,
                fork_parent=current.repository,
                fork_generation=current.generation,
                object_format=current.object_format,
                is_head_chosen=current.is_head_chosen,
            )
            if self.writer.membership.settings().allows(INHERITED_REFS):
                return replace(fork, inherited=max(1, len(refs.refs)), inherited_digest=current.refs_digest)
            edits = await in_background(len(refs.refs), edits_between, {}, refs.refs)
            return replace(fork, edits=edits, fork_generation=refs.generation)

        return await self._create(key, draft, request, partition=parent.partition)

    async def rename(
        self, name: RepositoryName, new_name: RepositoryName, *, request_key: str, actor: str
    ) -> WriteResult:
        """Give a repository another name."""
        mark = request_mark_key(WriteKind.RENAME, (name, new_name), request_key=request_key, actor=actor)
        return await self.once(mark, self._rename(name, new_name, mark, Request(request_key, actor)))

    async def _rename(
        self, name: RepositoryName, new_name: RepositoryName, mark: str | None, request: Request
    ) -> WriteResult:
        record = await self.writer.records.find(name)
        if name == new_name:
            raise InvalidRequest("the new name is the old one", name=name)
        if is_soft_deleted(record.repository, new_name):
            raise InvalidRequest("that is what the repository is called when it is deleted", name=new_name)

        async def draft(at: RecordAt, _snapshot: RefsSnapshot | None) -> Draft:
            old, new = await self._unless_marked(mark, name_key(name), name_key(new_name))
            if old is None or at.record is None or at.record.name != name:
                raise RepositoryNotFound("no such repository", name=name)
            if new is not None:
                raise RepositoryExists("the new name is taken", name=new_name)
            self.writer.membership.settings().check_new_name(new_name)
            return Draft(
                kind=WriteKind.RENAME,
                name=new_name,
                names=NameChange(
                    compares=[Compare(old.key, old.revision), Compare(name_key(new_name), 0)],
                    writes=[Delete(old.key), Put(name_key(new_name), record.repository.encode())],
                ),
                mark=mark,
            )

        return await self._write(record, draft, request)

    async def delete(
        self, name: RepositoryName, *, request_key: str, actor: str, is_for_good: bool = False
    ) -> WriteResult:
        """Delete a repository: for good, leaving a tombstone, or so that it can be brought back for a while."""
        mark = request_mark_key(WriteKind.DELETE, (name,), request_key=request_key, actor=actor)
        is_kept = not is_for_good and self.settings.deleted_kept_ms > 0
        is_kept &= self.writer.membership.settings().allows(SOFT_DELETES)
        return await self.once(mark, self._delete(name, mark, Request(request_key, actor), is_kept=is_kept))

    async def _delete(self, name: RepositoryName, mark: str | None, request: Request, *, is_kept: bool) -> WriteResult:
        record = await self.writer.records.find(name)
        repository = record.repository

        async def draft(at: RecordAt, _snapshot: RefsSnapshot | None) -> Draft:
            (old,) = await self._unless_marked(mark, name_key(name))
            if old is None or at.record is None or at.record.name != name:
                raise RepositoryNotFound("no such repository", name=name)
            kept = SoftDelete(
                repository=repository,
                name=name,
                deleted_at_ms=self.writer.site.clock.wall_ms(),
                deleted_by=request.actor,
                config=at.config_entry,
            )
            return Draft(
                kind=WriteKind.RENAME if is_kept else WriteKind.DELETE,
                name=soft_deleted_name(repository, name) if is_kept else name,
                names=NameChange(
                    compares=[Compare(old.key, old.revision)],
                    writes=[
                        Delete(old.key),
                        *([Delete(config_key(repository))] if at.config_revision else []),
                        *([Delete(mirror_key(repository))] if at.config.mirror_of else []),
                        *([Put(soft_delete_key(repository), encode_soft_delete(kept))] if is_kept else []),
                    ],
                ),
                mark=mark,
            )

        return await self._write(record, draft, request)

    async def update_refs(
        self, name: RepositoryName, changes: Sequence[RefChange], *, request_key: str, actor: str
    ) -> WriteResult:
        """Apply all changes or none.

        A repetition is looked for before it is made: it would undo what came after the first time, where no value is
        expected or the expected one is there again.
        """
        found = await self.shared.find(name)
        record = found.record
        work = self._update_refs(name, found, changes, Request(request_key, actor))
        write = self.writer.site.supervisor.spawn("update-refs", work)
        return await unless_stalled(
            write, partial(self.writer.is_dispensable, record.key, record), abandon=lambda: True
        )

    # ------------------------------------------------------------ inside

    async def _update_refs(
        self, name: RepositoryName, found: Found, changes: Sequence[RefChange], request: Request
    ) -> WriteResult:
        record = found.record
        key, request_key, actor = record.key, request.request_key, request.actor

        async def draft(at: RecordAt, snapshot: RefsSnapshot | None, *, is_shared: bool = False) -> Draft | None:
            assert snapshot is not None
            assert at.record is not None
            if await self.writer.replicas.disk.reader.find_request(key, request_key, actor) is not None:
                raise RefConflict("the same request took effect before")
            is_chosen = at.record.is_head_chosen
            edits = await in_background(len(changes), plan_changes, snapshot, changes, is_head_chosen=is_chosen)
            is_news = chooses_head(changes) and not is_chosen
            if not edits and not (is_news and self.writer.membership.settings().allows(CHOSEN_HEAD)):
                return None
            oids, commits = await in_background(len(edits), new_tips, edits)
            packs = self.writer.replicas.disk.packs
            if oids and not is_shared:
                await packs.check_tips(key, oids, commits=commits)
            await check_edits(packs, key, at.config, edits)
            return Draft(kind=WriteKind.UPDATE, name=at.record.name, edits=edits, is_head_chosen=chooses_head(changes))

        try:
            async with self.writer.turns.take(key, actor), own_faults_first(self.writer.replicas, key):
                if self.shared.is_allowed and len(changes) <= SHARED_CHANGES_MAX and not chooses_head(changes):
                    with suppress(NeedsGit):
                        return await self._share(found, changes, partial(draft, is_shared=True), request)
                return await self._write(record, draft, request)
        except MeshError as refusal:
            if not refusal.nothing_written:
                raise
            return await self._repetition(name, changes, request, refusal)

    async def _share(
        self, found: Found, changes: Sequence[RefChange], draft: MakeDraft, request: Request
    ) -> WriteResult:
        """Change references together with others. Raises NeedsGit, and then nothing was done."""
        record = found.record
        await self.writer.check_may_coordinate(record)
        packs, key = self.writer.replicas.disk.packs, record.key
        await self.writer.catch_up(record)
        tips, commits = new_tips(RefEdit(change.name, None, RefValue(change.new) or None) for change in changes)
        names = [change.name for change in changes]
        small = await packs.read_small(key, self.writer.new_round_id(), b"", tips, commits=commits, names=names)
        if small is None:
            raise NeedsGit
        write = SmallWrite(
            pack=small,
            names=names,
            make_draft=draft,
            request=request,
            on_deciding=lambda: None,
            since_ms=self.writer.site.clock.monotonic_ms(),
            found=found,
        )
        return await self.shared.write(key, write) or await self._as_it_is(record)

    async def _write(self, record: Record, draft: MakeDraft, request: Request) -> WriteResult:
        await self.writer.check_may_coordinate(record)
        result = await self.writer.write_without_objects(record.key, draft, request, known=record)
        return result or await self._as_it_is(record)

    async def _as_it_is(self, record: Record) -> WriteResult:
        """The result of a write that found nothing to do."""
        now = (await self.writer.records.read(record.key)).record or record
        assert now.round_id is not None
        return WriteResult(record=now, round_id=now.round_id, generation=now.generation)

    async def _create(
        self,
        key: ReplicaKey,
        draft: MakeDraft,
        request: Request,
        *,
        partition: PartitionId | None = None,
    ) -> WriteResult:
        result = await self.writer.write_without_objects(key, draft, request, known=None, partition=partition)
        assert result is not None
        self.writer.records.note_record(result.record)
        return result

    async def _family(self, root: RepositoryId) -> Compare:
        """What a fork's publish rests on: where its family lives."""
        (entry,) = await self.writer.records.get([family_key(root)])
        return Compare(family_key(root), 0 if entry is None else entry.revision)

    async def reserve(self, name: RepositoryName, repository: RepositoryId, mark: str | None) -> NameChange:
        """What gives a name to a new repository.

        Raises:
            RepositoryExists; RefConflict where `mark` is there; InvalidRequest: no repository may be given this name now.
        """
        (taken,) = await self._unless_marked(mark, name_key(name))
        if taken is not None:
            raise RepositoryExists("the name is taken", name=name)
        self.writer.membership.settings().check_new_name(name)
        return NameChange(compares=[Compare(name_key(name), 0)], writes=[Put(name_key(name), repository.encode())])

    async def once(self, mark: str | None, write: Awaitable[WriteResult]) -> WriteResult:
        """The result of a change of names, or, where the same request took effect before, of that one."""
        try:
            return await write
        except MeshError as refusal:
            if mark is None or not refusal.nothing_written:
                raise
            done = await self.find_marked(mark)
            if done is None:
                raise
            return done

    async def find_marked(self, mark: str) -> WriteResult | None:
        """What a change of names did that left this mark; None: there was none, or the catalog has forgotten what it made."""
        (entry,) = await self.writer.records.get([mark])
        if entry is None:
            return None
        done = decode_request_mark(entry.value)
        record = await self.writer.records.find_by_id(done.repository)
        if record is None:
            return None
        return WriteResult(record=record, round_id=done.round_id, generation=done.generation, is_repetition=True)

    async def _unless_marked(self, mark: str | None, *keys: str) -> list[Entry | None]:
        """Entries read at one revision, at which the request had not taken effect. Raises RefConflict if it had."""
        if mark is None:
            return await self.writer.records.get(keys)
        done, *entries = await self.writer.records.get([mark, *keys])
        if done is not None:
            raise RefConflict("the same request took effect before")
        return entries

    async def _repetition(
        self, name: RepositoryName, changes: Sequence[RefChange], request: Request, refusal: MeshError
    ) -> WriteResult:
        """The result of the same request made before, or the refusal. Raises InvalidRequest: another one had its key."""
        if not request.request_key:
            raise refusal
        try:
            record = await self.writer.records.find(name)
        except RepositoryNotFound:
            raise refusal from None
        key = record.key
        if self.writer.replicas.activity.is_damaged(key):
            raise refusal
        await self.writer.replicas.settle(key, record)  # the round may be voted for here, and not applied yet
        done = await self.writer.replicas.disk.reader.find_request(key, request.request_key, request.actor)
        if done is None:
            raise refusal
        wanted = {change.name: change.new or None for change in changes}
        made = done.edits if HEAD in wanted else [edit for edit in done.edits if edit.name != HEAD]
        is_other = any(edit.name not in wanted or edit.new != wanted[edit.name] for edit in made)
        if is_other or done.kind is not WriteKind.UPDATE:
            raise InvalidRequest("the request key was used for another write", request_key=request.request_key)
        return WriteResult(record=record, round_id=done.round_id, generation=done.generation, is_repetition=True)


def _joined(one: NameChange, other: NameChange) -> NameChange:
    return NameChange(compares=[*one.compares, *other.compares], writes=[*one.writes, *other.writes])


def _in_family(names: NameChange, family: Compare, root: RepositoryId, fork: RepositoryId) -> NameChange:
    """A fork's change of names, on condition that its family stays where it is, and with the mark that it grew."""
    return NameChange(
        compares=[*names.compares, family], writes=[*names.writes, Put(fork_mark_key(root), fork.encode())]
    )
