"""What the store, the reader and the packs share of one node's disk: paths, locks, states and snapshots in memory.

The rule: a replica's files change only under its lock, and memory changes only after the files did. Where a change
fails half way, memory is forgotten and the files are read again.
"""

from __future__ import annotations

import asyncio
import fcntl
import logging
import math
import os
import time
import weakref
from collections.abc import AsyncIterator, Callable, Collection, Container, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Final

from meshnode.base.errors import (
    FILE_FAILED,
    UNWRITTEN,
    Corrupt,
    MeshError,
    Overloaded,
    ReplicaBehind,
    RepositoryNotFound,
    reason_of,
)
from meshnode.base.ids import Generation, PartitionId, RefName, RefValue, RoundId
from meshnode.base.keyed_locks import Held, Turn
from meshnode.base.lru import LruCache
from meshnode.config import ReplicationSettings
from meshnode.core.refs import EMPTY_DIGEST, digest_of
from meshnode.core.round import ReplicaKey, Round
from meshnode.git.disk import durable
from meshnode.git.disk.files import disk_errors, on_disk, read_file
from meshnode.git.disk.layout import Layout
from meshnode.git.disk.redo_files import STATE
from meshnode.git.disk.redo_log import RedoLog
from meshnode.git.disk.reserve import DiskReserve
from meshnode.git.process.command import GitCommands
from meshnode.git.process.orphans import end_orphans
from meshnode.git.replica.former_tips import FormerTips
from meshnode.git.replica.history import History
from meshnode.git.replica.joined_packs import join_packs
from meshnode.git.replica.journal import drop_record, read_journal
from meshnode.git.replica.last_run import LastRunNotes
from meshnode.git.replica.packed_keys import PackedKeys
from meshnode.git.replica.recent_rounds import RecentRounds
from meshnode.git.replica.request_keys import RequestKeys
from meshnode.git.replica.snapshot import SnapshotCache, snapshot_after, snapshot_of
from meshnode.git.replica.state import decode_state, in_journal_order, state_after
from meshnode.git.replica.stored_objects import StoredObjects
from meshnode.git.replica.stores import Step
from meshnode.git.replica.transaction import read_disk
from meshnode.ports import RefsSnapshot, ReplicaState, WholePack
from meshnode.presence import is_there

log = logging.getLogger("meshnode.git")

TURN_S: Final = 2.0
"""An entry stays in the redo log for one or two turns. The longer, the more packs of a busy replica become one file."""
TURN_S_MAX: Final = 15.0
REST_FACTOR: Final = 8
"""A turn lasts so many times as long as the checkpoint before it. That costs a slow disk as much for one round of a replica as
for twenty, and steps wait behind it."""
LOOK_S: Final = 0.5
"""How often it is looked whether the log has grown so that the turn must end sooner."""
RETRY_AFTER_MS: Final = 1_000
STATES_KEPT: Final = 10_000
"""States in memory, of those used last: a kilobyte each. Others are in two small files."""
ABSENT_S: Final = 5.0
ABSENT_KEPT: Final = 1_000
KEYS_PER_STEP: Final = 200
"""Replicas that one step of a listing finds: each may cost a few reads of the disk, and a step cannot be broken off."""
STEP_PAUSE_S: Final = 0.25
"""Between the steps of a listing for a pass over everything, which nobody waits for: a hundred thousand take two minutes."""
FILLING: Final = "filling"
"""While this file stands beside a replica's state, a sync is going on: whatever the state says, it is generation 0."""


class ReplicaFiles:
    """Files of the replicas in one data directory, which one process has to itself."""

    def __init__(self, data: Path, commands: GitCommands, replication: ReplicationSettings, step: Step) -> None:
        self.layout = Layout(data)
        self.last_run = LastRunNotes(self.layout)
        self.redo = RedoLog(self.layout, self.last_run.mark, join_packs)
        self.reserve = DiskReserve(data, self.redo.owed)
        self.commands = commands
        self.step = step
        self.snapshots = SnapshotCache()
        self.stored = StoredObjects(self.layout)
        self.former_tips = FormerTips()
        self.request_keys = RequestKeys()
        self.recent_rounds = RecentRounds(replication)
        self.upkept: list[ReplicaKey] = []
        """Once for each that is inside `at_upkeep`."""
        self._quarantines: dict[tuple[ReplicaKey, RoundId], Path] = {}
        self._whole: dict[tuple[ReplicaKey, RoundId], WholePack] = {}
        self._workshops: dict[Path, ReplicaKey] = {}
        self._checks: dict[Path, ReplicaKey] = {}
        """Kept apart from workshops, of which there may be only so many: housekeeping takes no operation's place."""
        self._quarantine_count = 0
        self._replication = replication
        self._states: LruCache[ReplicaKey, ReplicaState] = LruCache(STATES_KEPT)
        self._absent_s: LruCache[ReplicaKey, float] = LruCache(ABSENT_KEPT)
        """When a thread last found no such replica."""
        self._held: Held = {}
        self._reading = asyncio.Lock()
        self._listing = asyncio.Lock()

    async def list_keys(self, homes: Container[PartitionId] | None, *, is_exact: bool) -> Collection[ReplicaKey]:
        """List replicas as `Layout.walk_keys`, a step at a time.

        Very many take minutes on a cold disk. So all listings together have one thread, the others being for writes, and a
        node that stops waits for one step.
        """
        walk = self.layout.walk_keys(homes, is_exact=is_exact)
        is_for_pass = homes is None and not is_exact
        found: PackedKeys | list[ReplicaKey] = PackedKeys() if is_for_pass else []
        while True:
            async with self._listing:
                step = await on_disk(lambda: list(islice(walk, KEYS_PER_STEP)))
            found.extend(step)
            if len(step) < KEYS_PER_STEP:
                return found
            if is_for_pass:
                await asyncio.sleep(STEP_PAUSE_S)

    def lock(self, of: ReplicaKey | PartitionId) -> Turn:
        """The lock of a replica's files, or of a partition's alternates. In this order: a fork's, a parent's, the partition's."""
        return Turn(self._held, of)

    def new_quarantine(self, key: ReplicaKey, round_id: RoundId) -> tuple[Path, Path | None]:
        """A new place for a round's objects, and the place that it replaces: a stream may come twice."""
        self._quarantine_count += 1
        path = self.layout.quarantine(key, round_id, self._quarantine_count)
        old = self._quarantines.get((key, round_id))
        self._quarantines[key, round_id] = path
        return path, old

    def quarantine(self, key: ReplicaKey, round_id: RoundId) -> Path | None:
        """Where this process collects or has collected a round's objects, None for nowhere."""
        return self._quarantines.get((key, round_id))

    def hold_pack(self, key: ReplicaKey, round_id: RoundId, pack: WholePack) -> None:
        """Keep a round's objects in memory until `end_quarantine`."""
        self._whole[key, round_id] = pack

    def held_pack(self, key: ReplicaKey, round_id: RoundId) -> WholePack | None:
        """A round's objects, where they came whole."""
        return self._whole.get((key, round_id))

    def places_in_use(self, key: ReplicaKey) -> set[Path]:
        """All such places of a replica, and its open workshops."""
        found = {path for (one, _), path in self._quarantines.items() if one == key}
        return found | {path for path, one in (self._workshops | self._checks).items() if one == key}

    def new_workshop(self, key: ReplicaKey, count_max: int) -> Path:
        """A new place to build objects in. Raises Overloaded where `count_max` are in use."""
        if len(self._workshops) >= count_max:
            raise Overloaded("too many operations run on this node", retry_after_ms=RETRY_AFTER_MS, count_max=count_max)
        self._quarantine_count += 1
        path = self.layout.workshop(key, self._quarantine_count)
        self._workshops[path] = key
        return path

    def new_check(self, key: ReplicaKey) -> Path:
        """A new place for a check, or a combination of packs, to read from; `end_workshop` ends it."""
        self._quarantine_count += 1
        path = self.layout.check(key, self._quarantine_count)
        self._checks[path] = key
        return path

    def end_workshop(self, path: Path) -> None:
        """Forget such a place. The directory is the caller's to remove."""
        self._workshops.pop(path, None)
        self._checks.pop(path, None)

    def end_quarantine(self, key: ReplicaKey, round_id: RoundId, path: Path | None = None) -> None:
        """Forget a round's place, and objects that came whole; with `path` only that place. The directory is the caller's to remove."""
        if path is None:
            self._whole.pop((key, round_id), None)
        if path is None or self._quarantines.get((key, round_id)) == path:
            self._quarantines.pop((key, round_id), None)

    def history(self, key: ReplicaKey) -> History:
        """The replica's history file."""
        settings = self._replication
        return History(self.layout.history(key), settings.history_rounds, kept_ms=settings.history_ms)

    async def load(self, key: ReplicaKey, *, may_join: bool = True) -> ReplicaState | None:
        """The replica's state, for a caller that may go on to its objects and references.

        Unless it `may_join` them, packs that were deferred stay as their rounds brought them: a peer may want to replay those.

        Raises Corrupt, Overloaded; ReplicaBehind: what is deferred cannot be written now.
        """
        state = await self.load_state(key)  # first: it may be promised meanwhile, or a round be deferred
        if self.redo.is_unwritten(key, STATE):
            await self.write_out(key)
        if key in self.redo.deferred:
            try:
                await on_disk(self.redo.write_deferred, key, may_join=may_join)
            except Corrupt:
                raise
            except MeshError as error:
                raise ReplicaBehind(UNWRITTEN, reason=reason_of(error)) from error
        return await self.load(key) if key in self.redo.deferred.lost else state

    async def load_state(self, key: ReplicaKey) -> ReplicaState | None:
        """The replica's state alone, read under its lock where it is not in memory. Raises as `load`."""
        state = self._states.get(key)
        is_absent = state is None and not await self._look_for(key)
        if key not in self.redo.deferred.lost and (state is not None or is_absent):
            return self._states.get(key) if is_absent else state  # it may have been made meanwhile
        async with self.lock(key):
            return await self.load_locked(key, is_step=True)

    async def _look_for(self, key: ReplicaKey) -> bool:
        if self._is_still_absent(key):
            return False
        if not (is_found := await on_disk(self.is_replica, key)):
            self._absent_s.put(key, time.monotonic())
        return is_found

    def _is_still_absent(self, key: ReplicaKey) -> bool:
        """Where a thread has just looked in vain, the system has the answer in memory. A vote on a new replica asks three times."""
        return time.monotonic() - (self._absent_s.peek(key) or -math.inf) < ABSENT_S and not self.is_replica(key)

    def is_deferred(self, key: ReplicaKey) -> bool:
        """Whether the replica's files are those of an earlier generation, until `load`."""
        return key in self.redo.deferred

    def is_replica(self, key: ReplicaKey) -> bool:
        """As `Layout.is_replica`, or one is to be made by the redo log. Waits for the disk: five reads on a cold one."""
        return self.redo.is_unwritten(key) or self.layout.is_replica(key)

    async def write_out(self, key: ReplicaKey) -> None:
        """Have the replica's files say what the redo log has promised, for whoever reads them. Raises Overloaded."""
        if self.redo.is_unwritten(key):
            await on_disk(self.redo.redo, key)

    async def load_locked(self, key: ReplicaKey, *, is_step: bool = False) -> ReplicaState | None:
        """`load` for a caller that holds the lock, and may read the files then unless it `is_step`."""
        state = self._states.get(key)
        if state is None or not is_step or key in self.redo.deferred.lost:
            await self.write_out(key)
        if key in self.redo.deferred.lost:
            self.redo.deferred.lost.discard(key)
            self.forget(key)
            state = None
        if state is None and not self._is_still_absent(key):
            state = await on_disk(lambda: self.read_files(key) if self.layout.is_replica(key) else None)
            if state is not None:
                self._states.put(key, state)
        return state

    def remember(self, state: ReplicaState) -> None:
        """Keep the state that the files now say."""
        self._states.put(state.key, state)

    def forget(self, key: ReplicaKey) -> None:
        """Read the files again next time."""
        self._states.drop(key)
        self.snapshots.drop(key)
        self.request_keys.forget(key)
        self.recent_rounds.forget(key)

    async def read_borrowers(self, home: PartitionId) -> None:
        """`Layout.read_borrowers` before the home's lock is taken, which forks wait for; in one thread at most."""
        if home not in self.layout.borrowers.read:
            async with self._reading:
                await on_disk(self.layout.read_borrowers, home)

    @asynccontextmanager
    async def changing(self, key: ReplicaKey) -> AsyncIterator[None]:
        """`stepping`, which begins with `begin_change`."""
        async with self.stepping(key):
            if not self.last_run.is_marked(key) or self.redo.holds(key):
                await on_disk(self.begin_change, key)
            yield

    def stepping(self, key: ReplicaKey) -> AbstractAsyncContextManager[None]:
        """Hold the replica's lock; where the change inside fails, forget what memory says of it.

        `begin_change` is left to `RoundSteps`, in its own thread.
        """
        return _Stepping(self._held, key, self.forget)

    @asynccontextmanager
    async def at_upkeep(self, key: ReplicaKey) -> AsyncIterator[None]:
        """Have git make files in a replica inside, without its lock: they are not what a crash has left."""
        async with self.lock(key):
            self.upkept.append(key)
        try:
            yield
        finally:
            self.upkept.remove(key)

    def begin_change(self, key: ReplicaKey) -> None:
        """Tell the next start that the replica is being changed, and `release` it. Waits for the disk."""
        self.layout.check_place()
        self.last_run.mark(key)
        self.redo.release(key)

    async def release(self, key: ReplicaKey) -> None:
        """Have a replica's files say all that the redo log does, for a change that does not go by it. The caller holds its lock."""
        if self.redo.holds(key):
            await on_disk(self.redo.release, key)

    async def checkpoint(self) -> None:
        """Empty the redo log. Where that fails, it stays for the next start."""
        await self._shorten_log(self.redo.checkpoint)

    async def checkpoint_forever(self, on_doubt: Callable[[ReplicaKey, str], None]) -> None:
        """Keep the redo log short. `on_doubt` is told of replicas that keep it long, and may be damaged."""
        now_s, turn_s = asyncio.get_running_loop().time, TURN_S
        while True:
            for look in range(1, round(turn_s / LOOK_S) + 1):
                await asyncio.sleep(LOOK_S)
                is_mend_due = self.redo.syncs.failure is not None and look * LOOK_S >= TURN_S  # writes wait for it
                if is_mend_due or self.redo.is_turn_due():
                    break
            began_s = now_s()
            await self._shorten_log(self.redo.turn)
            turn_s = min(TURN_S_MAX, max(TURN_S, REST_FACTOR * (now_s() - began_s)))
            for key, error in self.redo.unreadable.copy().items():
                on_doubt(key, f"its files cannot be written from the redo log: {error.strerror}")

    async def _shorten_log(self, work: Callable[[], None]) -> None:
        if self.redo.holds() or self.redo.syncs.failure is not None:
            try:
                await on_disk(work)
            except MeshError as error:
                log.warning("checkpoint_failed", extra={"error": str(error)})

    async def snapshot(self, key: ReplicaKey, *, is_alone: bool = False) -> RefsSnapshot:
        """The references of the applied generation, from memory where possible. `is_alone`: the caller goes on to no files.

        Raises:
            RepositoryNotFound: no replica here.
            ReplicaBehind: a round is half applied and waits to be finished.
            Corrupt: the files do not have the digest that the replica says of itself.
        """
        state = await (self.load_state(key) if is_alone else self.load(key))
        snapshot = self.snapshots.get(key)
        if state is not None and snapshot is not None and snapshot.generation == state.generation:
            return snapshot
        async with self.lock(key):
            return await self.snapshot_locked(key)

    async def snapshot_locked(self, key: ReplicaKey) -> RefsSnapshot:
        """`snapshot` for a caller that holds the lock."""
        state = await self.load_locked(key)
        if state is None:
            raise RepositoryNotFound("replica is not on this node", repository=key.repository)
        snapshot = self.snapshots.get(key)
        if snapshot is not None and snapshot.generation == state.generation:
            return snapshot
        disk = await read_disk(self.commands, self.layout.repository(key), state.object_format)
        if not state.is_deleted and await on_disk(digest_of, disk.refs) != state.refs_digest:
            if state.prepared or state.generation == 0:
                raise ReplicaBehind("replica is between two generations", generation=state.generation)
            raise Corrupt("references on disk do not have the replica's digest", repository=key.repository)
        snapshot = await on_disk(snapshot_of, state.generation, disk.refs, disk.peeled, state.object_format)
        self.snapshots.put(key, snapshot)
        return snapshot

    def references_before(self, round_: Round) -> Mapping[RefName, RefValue]:
        """The references that a round begins with, where they are in memory; else none."""
        known = self.snapshots.peek(round_.key)
        return known.refs if known is not None and known.generation == round_.base_generation else {}

    def share_snapshot(self, fork: Round) -> None:
        """Let a fork that was just made have its parent's snapshot, where that is in memory and of the same references."""
        assert fork.parent_key is not None
        state, snapshot = self._states.get(fork.parent_key), self.snapshots.get(fork.parent_key)
        if state is None or snapshot is None or state.is_deleted:
            return
        if (state.generation, state.refs_digest) == (snapshot.generation, fork.refs_digest):
            self.snapshots.put(fork.key, snapshot_after(snapshot, fork.generation, (), {}))

    async def reference_ids(self, key: ReplicaKey, *, is_alone: bool = False) -> Collection[str] | None:
        """The ids that references hold, and what their tags lead to; None where references are not settled. `is_alone` as of `snapshot`."""
        try:
            snapshot = await self.snapshot(key, is_alone=is_alone)
        except (RepositoryNotFound, ReplicaBehind):
            return None
        return snapshot.named()

    def read_files(self, key: ReplicaKey) -> ReplicaState | None:
        """What the files say, None for no replica; what a crash left of an applied round's record goes away.

        Raises:
            Corrupt: state, history or journal cannot be read back.
        """
        self.redo.redo(key)
        if (error := self.redo.unreadable.get(key)) is not None:
            raise Corrupt(FILE_FAILED, cause=error.strerror, path=str(error.filename or ""))
        data = read_file(self.layout.mesh(key) / "state.json")
        if data is None:
            return None
        state = decode_state(data, key)
        last = self.history(key).last()
        if is_there(self.layout.mesh(key) / FILLING):
            state = replace(state, generation=Generation(0), round_id=None, refs_digest=EMPTY_DIGEST)
        elif last is not None and last.generation > state.generation:
            if last.key != key:
                raise Corrupt("history is of another repository", repository=key.repository)
            state = state_after(state, last)
        elif last is not None and last.generation < state.generation:
            self.history(key).rewrite(())  # of the line before a rebase that was interrupted behind its deciding step
        journal = self.layout.journal(key)
        rounds: list[Round] = []
        for record in read_journal(journal):
            if record.round.round_id == state.round_id:
                drop_record(journal, record.round.round_id)
            else:
                rounds.append(record.round)
        return replace(state, prepared=in_journal_order(rounds))

    def open_directories(self) -> None:
        """Take the data directory for this process and make its folders; old quarantines become trash, git
        processes of a node that was killed end, and what its redo log says is done.

        The lock ends with the process, however that ends. Raises MeshError where another process has it.
        """
        layout = self.layout
        with disk_errors():
            durable.make_directory(layout.data)
            lock = durable.create(layout.node_lock, os.O_RDWR, 0o600)
            weakref.finalize(self, os.close, lock)
            try:
                fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except (BlockingIOError, PermissionError) as error:
                raise MeshError("data directory is in use by another process", path=str(layout.data)) from error
            end_orphans(lock)
            self.commands.hand_down(lock, owner=self)
            for directory in (layout.repositories, layout.incoming, layout.damaged, layout.trash, layout.touched):
                durable.make_directory(directory)
            if any(layout.incoming.iterdir()):
                durable.rename(layout.incoming, layout.place_in_trash(layout.incoming))
                durable.make_directory(layout.incoming)
            self.redo.recover()


class _Stepping(Turn):
    """One turn at `ReplicaFiles.stepping`."""

    __slots__ = ("_forget",)
    _key: ReplicaKey

    def __init__(self, held: Held, key: ReplicaKey, forget: Callable[[ReplicaKey], None]) -> None:
        self._held, self._key, self._forget = held, key, forget

    async def __aexit__(self, *ending: object) -> None:
        if ending[0] is not None:
            self._forget(self._key)
        self._leave()
