"""Replicas on this node's disk: every change of one under its lock, brought to its end, and kept in step with memory.

What a round does to the files is in `round_steps.py` and `small_steps.py`, what a sync does in `filling.py`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Container, Coroutine, Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from meshnode.base.background import in_background
from meshnode.base.errors import Corrupt, InvariantViolated, MeshError, Overloaded
from meshnode.base.ids import ObjectId, PartitionId, RefName, RefValue, RoundId, symbolic_target
from meshnode.base.quick_dataclass import replace
from meshnode.config import PushSettings, ReplicationSettings
from meshnode.core.refs import RefEdit
from meshnode.core.round import ReplicaKey, Round, WriteKind
from meshnode.git.disk.files import disk_errors, on_disk, sync_directory, write_durable
from meshnode.git.disk.reserve import ROUND_BYTES, adds_references
from meshnode.git.disk.threads import finish_once_begun
from meshnode.git.process.command import GitCommands
from meshnode.git.replica.aside import list_aside, move_aside, put_back, tidy_directories
from meshnode.git.replica.filling import Filling, replace_replica
from meshnode.git.replica.inheritance import Inheritance, inheriting
from meshnode.git.replica.journal import (
    drop_record,
    drop_strays,
)
from meshnode.git.replica.left_locks import remove_left_locks
from meshnode.git.replica.mending import mend_history, mend_replica
from meshnode.git.replica.objects import GitPackStore
from meshnode.git.replica.quarantine import drop_quarantine
from meshnode.git.replica.refs import remove_all_refs
from meshnode.git.replica.removal import list_incoming, remove_deleted, remove_replica, sweep, tidy_after_crash
from meshnode.git.replica.replica_files import ReplicaFiles
from meshnode.git.replica.replica_reads import GitReplicaReader
from meshnode.git.replica.round_steps import RoundSteps
from meshnode.git.replica.small_steps import SmallSteps
from meshnode.git.replica.snapshot import snapshot_after
from meshnode.git.replica.state import (
    check_applicable,
    check_preparable,
    check_rebase,
    encode_state,
    find_prepared,
    in_journal_order,
    is_past,
    state_after,
    state_at_creation,
    state_of_deleted,
    without,
)
from meshnode.git.replica.stores import (
    APPLY_REFS,
    APPLY_REMOVED,
    REBASE_STATE,
    Step,
    Stores,
    no_step,
)
from meshnode.git.replica.tombstones import remove_tombstones, write_tombstone
from meshnode.git.replica.transaction import peel, write_edits
from meshnode.git.replica.upkeep import GitUpkeep
from meshnode.ports import AsideCopy, LastRun, Objects, ReplicaState
from meshnode.presence import is_there

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class GitStores(Stores):
    """One node's disk, and what its faces share: for the workshops beside the replicas."""

    replicas: ReplicaFiles


def open_stores(
    data: Path,
    commands: GitCommands,
    push: PushSettings | None = None,
    replication: ReplicationSettings | None = None,
    *,
    objects: Objects | None = None,
    step: Step = no_step,
) -> GitStores:
    """Open a node's data directory, making it where it is missing. Only one process may have it open.

    `objects` reads replicas in it; without it every check of a push is a git process.

    Quarantines of an earlier run are worth nothing (what a vote promised is in the journals) and are deleted, with
    whatever else that run had no time to delete.

    Raises:
        InvalidRequest: `push` cannot be turned into a git command line.
        Overloaded: no space left.
        MeshError: another process has the directory.
    """
    replicas = ReplicaFiles(data, commands, replication or ReplicationSettings(), step)
    push = push or PushSettings()
    stores = GitStores(
        store=GitReplicaStore(replicas),
        reader=GitReplicaReader(replicas, push),
        packs=GitPackStore(replicas, push, objects),
        upkeep=GitUpkeep(replicas),
        replicas=replicas,
    )
    replicas.open_directories()
    with disk_errors():
        tidy_directories(replicas.layout)
    return stores


class GitReplicaStore:
    """`ReplicaStore` over bare repositories."""

    def __init__(self, replicas: ReplicaFiles) -> None:
        self._replicas = replicas
        self._layout = replicas.layout
        self._step = replicas.step
        self._steps = RoundSteps(replicas)
        self._small = SmallSteps(replicas)
        self._tidied: set[ReplicaKey] = set()

    async def last_run(self) -> LastRun:
        """What the disk tells of the run before."""
        return await on_disk(self._replicas.last_run.read)

    async def note_revision(self, revision: int) -> None:
        """Write down how far the catalog has got; replicas at rest since go off the list of those that were changed."""
        notes = self._replicas.last_run
        for key in notes.due():
            async with self._replicas.lock(key):
                state = await self._replicas.load_locked(key)
                if state is None or not state.prepared:
                    await on_disk(notes.unmark, key)
        await on_disk(notes.note_revision, revision)
        notes.count_note()

    async def list_replicas(
        self, homes: Container[PartitionId] | None = None, *, is_exact: bool = True
    ) -> Collection[ReplicaKey]:
        """Every replica, or those of some homes, in order of partition and id."""
        return await self._replicas.list_keys(homes, is_exact=is_exact)

    def load(self, key: ReplicaKey) -> Coroutine[Any, Any, ReplicaState | None]:
        """The replica's state, from memory where possible. Raises Corrupt, Overloaded."""
        return self._replicas.load_state(key)

    async def prepare(self, round_: Round) -> None:
        """Make objects and journal record durable. Raises Corrupt, Overloaded, ReplicaBehind."""
        await finish_once_begun(self._prepare(round_))

    async def apply(self, round_: Round, *, is_published: bool = True) -> ReplicaState:
        """Let a prepared round take effect. Raises Corrupt, InvariantViolated, Overloaded."""
        change = partial(self._apply, round_, is_published=is_published)
        return await finish_once_begun(self._past_left_locks(round_.key, change))

    async def discard(self, key: ReplicaKey, round_id: RoundId) -> None:
        """Drop a round's record and quarantine; a CREATE's directory goes with it."""
        await finish_once_begun(self._discard(key, round_id))

    async def replace(
        self,
        state: ReplicaState,
        refs: Mapping[RefName, RefValue],
        quarantine: RoundId | None,
        *,
        history: Sequence[Round] = (),
    ) -> None:
        """Make the replica what a sync brought. Raises Corrupt, Overloaded."""
        change = partial(self._replace, state, Filling(refs, quarantine, tuple(history)))
        await finish_once_begun(self._past_left_locks(state.key, change))

    async def rebase(self, state: ReplicaState) -> None:
        """Give a replica another position. Raises RepositoryNotFound, InvariantViolated, Overloaded."""
        await finish_once_begun(self._rebase(state))

    async def set_aside(self, key: ReplicaKey, reason: str) -> str:
        """Move a replica to `damaged/`; forks go on reading its objects there.

        Raises RepositoryNotFound, Overloaded.
        """
        return await finish_once_begun(self._set_aside(key, reason))

    async def list_aside(self, key: ReplicaKey) -> list[AsideCopy]:
        """Copies that were set aside and can say where they stand, the newest first."""
        async with self._replicas.lock(key):
            return await on_disk(list_aside, self._layout, key)

    async def put_back(self, key: ReplicaKey, copy: AsideCopy) -> None:
        """Give such a copy its place again. Raises RepositoryNotFound, InvariantViolated, Overloaded."""
        await finish_once_begun(self._put_back(key, copy))

    async def drop(self, key: ReplicaKey) -> bool:
        """Remove a replica that this node has left; False where a fork still reads its objects."""
        return await finish_once_begun(self._drop(key))

    async def forget(self, keys: Sequence[ReplicaKey], *, is_look: bool) -> list[ReplicaKey]:
        """Those of some deleted repositories of which anything lies here; unless it `is_look`, the others' tombstones go."""
        kept = await on_disk(self._kept, keys)
        if not is_look:
            await on_disk(remove_tombstones, self._layout, set(keys).difference(kept))
        return kept

    def _kept(self, keys: Sequence[ReplicaKey]) -> list[ReplicaKey]:
        return [key for key in keys if self._replicas.is_replica(key) or is_there(self._layout.repository(key))]

    async def purge(self, key: ReplicaKey) -> None:
        """Remove what no journal record names, and a deleted replica that no fork needs any more.

        Quarantines that this process still fills, or has filled for a prepare to come, stay: `discard` ends them.
        Locks that nobody holds go too: the first time at once, later when they are old. The first time also mends.
        """
        await finish_once_begun(self._purge(key))

    async def mend(self, key: ReplicaKey, *, may_forget: bool = False) -> list[str]:
        """Make again what the replica's own files give; what that was. Raises Corrupt, Overloaded."""
        return await finish_once_begun(self._mend(key, may_forget=may_forget))

    async def _past_left_locks(self, key: ReplicaKey, change: Callable[[], Awaitable[T]]) -> T:
        """Change references; once more where a lock was in the way that nobody holds."""
        try:
            return await change()
        except Overloaded:
            if not await self._remove_left_locks(key):
                raise
        return await change()

    async def _remove_left_locks(self, key: ReplicaKey) -> list[str]:
        async with self._replicas.lock(key):
            return await on_disk(remove_left_locks, self._layout.repository(key), self._layout.node_lock)

    async def _prepare(self, round_: Round) -> None:
        key = round_.key
        async with self._replicas.stepping(key):
            state = await self._replicas.load_locked(key, is_step=True)
            if state is not None and (find_prepared(state, round_) or state.round_id == round_.round_id):
                await drop_quarantine(self._replicas, key, round_.round_id)
            elif (parent_key := round_.parent_key) is None:
                await self._keep(round_, state)
            else:
                async with inheriting(self._replicas, round_) if round_.inherited else nullcontext() as inheritance:
                    parent = await self._replicas.load(parent_key)
                    async with self._replicas.lock(round_.home):
                        # It may have been deleted while its state was read.
                        is_there = await on_disk(self._layout.is_replica, parent_key)
                        await self._keep(round_, state, parent if is_there else None, inheritance)

    async def _keep(
        self,
        round_: Round,
        state: ReplicaState | None,
        parent: ReplicaState | None = None,
        inheritance: Inheritance | None = None,
    ) -> None:
        check_preparable(state, parent, round_)
        key = round_.key
        try:
            if not round_.has_pack and adds_references(round_):  # objects were counted as they came
                await self._replicas.reserve.take(ROUND_BYTES)
            if await self._small.prepare(round_, is_first=state is None):
                pass
            elif state is None:
                await on_disk(self._steps.create, round_, inheritance)
            else:
                await on_disk(self._steps.journal, round_, self._layout.journal(key), inheritance)
        except MeshError:
            await drop_quarantine(self._replicas, key, round_.round_id)
            raise
        self._replicas.end_quarantine(key, round_.round_id)
        before = state or state_at_creation(round_)
        self._replicas.remember(replace(before, prepared=in_journal_order((*before.prepared, round_))))

    async def _apply(self, round_: Round, *, is_published: bool) -> ReplicaState:
        key = round_.key
        async with (self._replicas.changing if round_.kind is WriteKind.DELETE else self._replicas.stepping)(key):
            state = await self._replicas.load_locked(key, is_step=True)
            if state is None:
                if round_.kind is WriteKind.DELETE and is_published:
                    return state_of_deleted(round_)
                raise Corrupt("round is not in the journal", round=round_.round_id, repository=round_.repository)
            if is_past(state, round_):
                await self._replicas.release(key)
                return await self._forget_round(state, round_.round_id)
            await in_background(len(round_.edits), check_applicable, state, round_, is_published=is_published)
            if round_.kind is WriteKind.DELETE:
                return await self._delete(state, round_)
            journalled = next(one for one in state.prepared if one.round_id == round_.round_id)
            tags = await self._small.publish(journalled)
            base = self._replicas.references_before(round_)
            if tags is None and not await on_disk(self._steps.publish, journalled, base):
                git_dir = self._layout.repository(key)
                edits = await write_edits(self._replicas.commands, git_dir, round_.object_format, round_.edits)
                self._step(APPLY_REFS)
                await on_disk(self._steps.settle, key, journalled, edits)
            after = state_after(state, round_)
            await self._move_snapshot(round_, round_.edits if tags is None else tags)
            self._replicas.request_keys.note(round_)
            self._replicas.recent_rounds.note(journalled)
            self._replicas.former_tips.note(round_.edits)
            self._replicas.remember(after)
            return after

    async def _move_snapshot(self, round_: Round, tags: Sequence[RefEdit]) -> None:
        """Move the snapshot in memory on; without one, the next reader makes it from the files. No other edit than `tags` leads to an annotated tag."""
        if round_.inherited:
            self._replicas.share_snapshot(round_)
            return
        key, edits = round_.key, round_.edits
        snapshot = self._replicas.snapshots.peek(key)
        if snapshot is None or snapshot.generation != round_.base_generation:
            return
        peeled = await in_background(len(tags), _possible_tags, tags)
        if peeled:
            peeled = await peel(self._replicas.commands, self._layout.repository(key), peeled, is_missing_fine=True)
        after = await in_background(len(edits), snapshot_after, snapshot, round_.generation, edits, peeled)
        self._replicas.snapshots.put(key, after)

    async def _delete(self, state: ReplicaState, round_: Round) -> ReplicaState:
        key = round_.key
        await on_disk(write_tombstone, self._layout, state_after(state, round_))
        if removed := await remove_deleted(self._replicas, key):
            self._tidied.difference_update(removed)
            self._step(APPLY_REMOVED)
            return state_of_deleted(round_)
        await on_disk(remove_all_refs, self._layout.repository(key))
        self._step(APPLY_REFS)
        await on_disk(self._steps.record, key, round_)
        after = state_after(state, round_)
        self._replicas.snapshots.drop(key)
        self._replicas.remember(after)
        return after

    async def _forget_round(self, state: ReplicaState, round_id: RoundId) -> ReplicaState:
        await on_disk(drop_record, self._layout.journal(state.key), round_id)
        after = replace(state, prepared=without(state.prepared, round_id))
        self._replicas.remember(after)
        return after

    async def _discard(self, key: ReplicaKey, round_id: RoundId) -> None:
        await drop_quarantine(self._replicas, key, round_id)
        if not await on_disk(self._replicas.is_replica, key):
            return
        with suppress(Overloaded):  # the other way needs no room
            if await self._discard_by_log(key, round_id):
                return
        async with self._replicas.changing(key):
            state = await self._replicas.load_locked(key)
            if state is None:
                return
            is_create = any(one.round_id == round_id and one.kind is WriteKind.CREATE for one in state.prepared)
            if is_create and not state.generation and len(state.prepared) == 1:
                await on_disk(remove_replica, self._layout, key)  # with its record: without it nobody would come back
                self._replicas.forget(key)
            else:
                await self._forget_round(state, round_id)
                await on_disk(sync_directory, self._layout.journal(key))  # a rebuild may keep what is still there

    async def _discard_by_log(self, key: ReplicaKey, round_id: RoundId) -> bool:
        """Whether the round is gone without a release, for which all that the redo log says of the replica is written and synced."""
        async with self._replicas.stepping(key):
            state = await self._replicas.load_locked(key, is_step=True)
            kept = None if state is None else next((one for one in state.prepared if one.round_id == round_id), None)
            if state is None or kept is None:
                return True
            if not await self._small.discard(kept):
                return False
            self._replicas.remember(replace(state, prepared=without(state.prepared, round_id)))
            return True

    async def _replace(self, state: ReplicaState, filling: Filling) -> None:
        if not state.is_deleted and not await on_disk(self._replicas.is_replica, state.key):
            await self._replicas.reserve.take(ROUND_BYTES)
        async with self._replicas.changing(state.key):
            await replace_replica(self._replicas, state, filling)

    async def _rebase(self, state: ReplicaState) -> None:
        async with self._replicas.changing(state.key):
            old = check_rebase(await self._replicas.load_locked(state.key), state)
            after = replace(state, prepared=())
            await on_disk(write_durable, self._layout.mesh(state.key) / "state.json", encode_state(after))
            self._step(REBASE_STATE)
            await on_disk(self._replicas.history(state.key).rewrite, ())
            for one in old.prepared:
                await on_disk(drop_record, self._layout.journal(state.key), one.round_id)
            self._replicas.snapshots.drop(state.key)
            self._replicas.remember(after)

    async def _set_aside(self, key: ReplicaKey, reason: str) -> str:
        async with self._replicas.lock(key), self._replicas.lock(key.home):
            self._replicas.forget(key)
            return str(await on_disk(self._move_aside, key, reason))

    def _move_aside(self, key: ReplicaKey, reason: str) -> Path:
        with self._replicas.redo.leaving(key) as logged:
            return move_aside(self._layout, key, reason, logged)

    async def _put_back(self, key: ReplicaKey, copy: AsideCopy) -> None:
        async with self._replicas.changing(key):
            state = await self._replicas.load_locked(key)
            if state is not None and state.generation:
                raise InvariantViolated("a replica is in the place of one to be put back", repository=key.repository)
            async with self._replicas.lock(key.home):
                self._replicas.forget(key)
                await on_disk(put_back, self._layout, key, copy)

    async def _drop(self, key: ReplicaKey) -> bool:
        await self._replicas.read_borrowers(key.home)
        async with self._replicas.changing(key), self._replicas.lock(key.home):
            if await on_disk(self._layout.has_dependents, key):
                return False
            await on_disk(remove_replica, self._layout, key)
            self._replicas.forget(key)
            self._tidied.discard(key)
            return True

    async def _mend(self, key: ReplicaKey, *, may_forget: bool) -> list[str]:
        async with self._replicas.lock(key):
            state = await self._replicas.load_locked(key)
            if state is None:
                return []
            mended = await mend_replica(self._replicas, state)
            return mended + await on_disk(mend_history, self._replicas, key) if may_forget else mended

    async def _purge(self, key: ReplicaKey) -> None:
        async with self._replicas.lock(key):
            await self._replicas.write_out(key)
            is_first = key not in self._tidied and key not in self._replicas.upkept
            if is_first:
                await on_disk(tidy_after_crash, self._layout, key)
                self._tidied.add(key)
            else:
                await on_disk(remove_left_locks, self._layout.repository(key), self._layout.node_lock)
            state = await self._replicas.load_locked(key)
            if is_first and state is not None:
                await mend_replica(self._replicas, state)
            there = await on_disk(list_incoming, self._layout, key)  # first: new ones are made without the lock
            await on_disk(self._sweep, key, there - self._replicas.places_in_use(key), has_journal=state is not None)
            if state is not None and state.is_deleted:
                self._tidied.difference_update(await remove_deleted(self._replicas, key))

    def _sweep(self, key: ReplicaKey, left: Collection[Path], *, has_journal: bool) -> None:
        if has_journal:
            drop_strays(self._layout.journal(key))
        sweep(self._layout, left)


def _possible_tags(edits: Sequence[RefEdit]) -> dict[RefName, ObjectId]:
    """New values that may be annotated tags: those of all references but branches."""
    return {
        edit.name: ObjectId(edit.new)
        for edit in edits
        if edit.new and edit.name.startswith("refs/") and not edit.name.startswith("refs/heads/")
        if symbolic_target(edit.new) is None
    }
