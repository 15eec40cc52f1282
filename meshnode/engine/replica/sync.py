"""Brings one replica to a consistent peer's state: by the rounds it missed, or by everything at one generation.

    history connects?  yes --> rounds of it that the journal holds are applied, a few small ones replayed (`replay.py`)
                               then objects the rest needs, references after the last of them
                       no  --> the peer's snapshot: objects this disk lacks, all references, HEAD
                               a fork that has nothing yet stands on its parent's references, and shares what they lead to
    either way: fetch a pack, index and check it, replace under the replica's lock

Transferring happens outside the replica's lock; only replacing holds it.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import aclosing, contextmanager, nullcontext, suppress
from dataclasses import field, replace
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import (
    UNWRITTEN,
    Corrupt,
    InvalidRequest,
    MeshError,
    Overloaded,
    ReplicaBehind,
    RepositoryNotFound,
)
from meshnode.base.ids import Generation, NodeId, ObjectId, RefName, RefValue, RoundId, parse_repository_id
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import ReplicationSettings
from meshnode.core.participant import Position
from meshnode.core.record import Record
from meshnode.core.refs import EMPTY_DIGEST, digest_of, refs_after
from meshnode.core.repair import HISTORY_PAGE, is_connected_history, oids_among, wants_next_page
from meshnode.core.round import ReplicaKey, Round, WriteKind
from meshnode.engine.ground.meter import Meter
from meshnode.engine.replica.history_pages import read_kept
from meshnode.engine.replica.pace import FillPace
from meshnode.engine.replica.replay import replay
from meshnode.engine.replica.replicas import Replicas, position_of
from meshnode.ports import Entropy, MissedRounds, PackIngest, Peers, RefsSnapshot, ReplicaState, Sender

log = logging.getLogger("meshnode.engine")

HAVES_MAX: Final = 100_000
"""Tips told to the peer; beyond that a few more objects travel than needed."""

Run = Callable[[ReplicaKey, NodeId, ReplicaState | None, Callable[[str], None]], Awaitable[None]]
"""`Synchroniser.run`, or one of its variants."""


@dataclass(frozen=True, slots=True)
class _Goal:
    """What the replica is to become, and the values among its references that may need objects."""

    state: ReplicaState
    refs: Mapping[RefName, RefValue]
    news: Collection[RefValue]
    rounds: Sequence[Round]
    """All rounds between this replica and the goal, where they are known."""
    skips_damage: bool = False
    """Whether rounds that the source cannot read count as forgotten, with all before them."""


class NotWholeError(Exception):
    """This replica's references lead to objects that are not here: nothing can be built upon it."""


class DamagedHistory(Corrupt):
    """The source cannot read some of the rounds that it remembers. Its objects and references may be sound."""


class NeedsFetch(Exception):
    """Rounds alone do not bring this replica any further."""


@dataclass(kw_only=True)
class Synchroniser:
    """Fetches from peers and replaces this node's replica."""

    replicas: Replicas
    peers: Peers
    entropy: Entropy
    meter: Meter
    pace: FillPace
    settings: ReplicationSettings
    _empty_forks: set[ReplicaKey] = field(default_factory=set, init=False)
    """Forks that were made here to be filled, and have no object of their own yet."""

    async def run(
        self, key: ReplicaKey, source: NodeId, state: ReplicaState | None, on_phase: Callable[[str], None]
    ) -> None:
        """Bring the replica to some generation that `source` has, by history where it connects.

        Raises:
            PeerUnavailable, ReplicaBehind, RepositoryNotFound: the source cannot help.
            Corrupt: what the source sent does not add up.
            NotWholeError: this replica cannot be brought further; another one must take its place.
        """
        if state is not None and state.generation and await self._catch_up(key, source, state, on_phase):
            return
        async with self.pace.turn(key) if state is None else nullcontext():
            await self._full_sync(key, source, on_phase)

    async def run_past_damage(
        self, key: ReplicaKey, source: NodeId, state: ReplicaState | None, on_phase: Callable[[str], None]
    ) -> None:
        """`run` after `DamagedHistory`, where no source is better: the replica remembers only the rounds behind the damage."""
        async with self.pace.turn(key) if state is None else nullcontext():
            await self._full_sync(key, source, on_phase, skips_damage=True)

    async def run_without_fetch(
        self, key: ReplicaKey, source: NodeId, state: ReplicaState | None, on_phase: Callable[[str], None]
    ) -> None:
        """`run`, as far as the journal and a replay go. Raises the same, and NeedsFetch."""
        missed = await self._read_missed(key, source, state, on_phase) if state and state.generation else None
        if missed is None or not await self._apply_missed(key, source, missed):
            raise NeedsFetch

    async def bury(self, key: ReplicaKey, record: Record) -> None:
        """Make the replica the tombstone that the record says."""
        async with self.replicas.locks.hold(key):
            state = await self.replicas.disk.store.load(key)
            self._empty_forks.discard(key)
            if state is None:
                return
            tombstone = replace(
                state,
                generation=record.generation,
                round_id=record.round_id,
                refs_digest=record.refs_digest,
                is_deleted=True,
                prepared=(),
            )
            await self.replicas.disk.store.replace(tombstone, {}, None)

    async def _read_missed(
        self, key: ReplicaKey, source: NodeId, state: ReplicaState, on_phase: Callable[[str], None]
    ) -> MissedRounds | None:
        """The rounds that lead on from where the replica stands; None where the source has none, or they delete it."""
        on_phase("repairing: reading missed writes")
        with _damage_of_history():
            missed = await self.peers.missed(source, key, state.generation)
        return missed if _leads_on(position_of(state), missed.rounds) else None

    async def _read_on(self, key: ReplicaKey, source: NodeId, first_page: Sequence[Round]) -> list[Round]:
        """These rounds and those behind them, as far as they lead on."""
        rounds = list(first_page)
        while wants_next_page(rounds):
            last = rounds[-1]
            with _damage_of_history():
                page = await self.peers.history(source, key, last.generation)
            if not _leads_on(Position(last.generation, last.round_id), page):
                break
            rounds += page
        return rounds

    async def _apply_missed(self, key: ReplicaKey, source: NodeId, missed: MissedRounds) -> bool:
        """Apply what the journal holds of them, or else what can be replayed; whether that was anything."""
        with _own_damage():
            if await self.replicas.apply_published(key, missed.rounds):
                return True
            count = await replay(self.replicas, missed)
        if count:
            log.info(
                "catch_up", extra={"repository": key.repository, "peer": source, "rounds": count, "replayed": True}
            )
        return count > 0

    async def _catch_up(
        self, key: ReplicaKey, source: NodeId, state: ReplicaState, on_phase: Callable[[str], None]
    ) -> bool:
        missed = await self._read_missed(key, source, state, on_phase)
        if missed is None:
            return False
        if await self._apply_missed(key, source, missed):
            return True
        history = await self._read_on(key, source, missed.rounds)
        local = await self._local_snapshot(key)
        if local is None:
            return False
        if local.generation != state.generation:
            return True
        last = history[-1]
        items = len(local.refs) + sum(len(step.edits) for step in history)
        refs = await in_background(items, _refs_after_all, local.refs, history)
        if await in_background(len(refs), digest_of, refs) != last.refs_digest:
            log.warning("catch_up_does_not_add_up", extra={"repository": key.repository, "peer": source})
            return False
        wanted = replace(
            state,
            generation=last.generation,
            round_id=last.round_id,
            refs_digest=last.refs_digest,
            name=last.name,
            prepared=(),
        )
        news = {edit.new for step in history for edit in step.edits if edit.new is not None}
        on_phase(f"repairing: {len(history)} missed writes")
        log.info("catch_up", extra={"repository": key.repository, "peer": source, "rounds": len(history)})
        goal = _Goal(wanted, refs, news & set(refs.values()), history)
        await self._transfer(key, source, goal, local)
        return True

    async def _full_sync(
        self, key: ReplicaKey, source: NodeId, on_phase: Callable[[str], None], *, skips_damage: bool = False
    ) -> None:
        on_phase("repairing: reading references")
        with self.meter.repair_phase("read"):
            told = await self.peers.snapshot(source, key)
        if told.serves_users:
            self.pace.note_users_at_source()
        state, snapshot = told.state, told.refs
        if state.key != key:
            raise Corrupt("the peer described another repository", peer=source)
        on_phase("repairing: fetching objects")
        log.info(
            "full_sync",
            extra={
                "repository": key.repository,
                "peer": source,
                "generation": state.generation,
                "refs": len(snapshot.refs),
            },
        )
        here = await self.replicas.disk.store.load(key)
        local = None if here is None or not here.generation else await self._local_snapshot(key)
        goal = _Goal(
            replace(state, prepared=()), snapshot.refs, set(snapshot.refs.values()), told.history, skips_damage
        )
        await self._transfer(key, source, goal, local)

    async def _local_snapshot(self, key: ReplicaKey) -> RefsSnapshot | None:
        """This replica's references; None where they are between two generations, or those of none: nothing to build on.

        A replica that is being filled anew may be left so by a full disk and a power cut. Raises Overloaded where only its files
        cannot be written: no source helps then.
        """
        try:
            return await self.replicas.disk.reader.snapshot(key)
        except (ReplicaBehind, Corrupt) as error:
            if error.message == UNWRITTEN:
                raise Overloaded(UNWRITTEN, **error.fields) from error
            log.info("local_references_not_used", extra={"repository": key.repository, "error": str(error)})
            return None

    async def _transfer(self, key: ReplicaKey, source: NodeId, goal: _Goal, local: RefsSnapshot | None) -> None:
        wanted, refs = goal.state, goal.refs
        if not wanted.is_deleted and await in_background(len(refs), digest_of, refs) != wanted.refs_digest:
            raise Corrupt("references and digest do not match", peer=source, generation=wanted.generation)
        disk = self.replicas.disk
        tips = await in_background(len(goal.news), oids_among, goal.news)
        haves: list[ObjectId] = []
        if local is None and wanted.fork_parent is not None:
            haves = await self._share_with_parent(wanted)
            missing = await in_background(len(tips) + len(haves), _without, tips, haves)
        elif (missing := await self._find_missing(key, tips, has_references=local is not None)) and local is not None:
            haves = await in_background(len(local.refs), oids_among, local.refs.values())
        history = await self._recent_history(key, source, goal)  # first: a busy source forgets it during a long fetch
        quarantine: RoundId | None = None
        if missing:
            with self.meter.repair_phase("fetch"), self._parents_fault(wanted):
                quarantine = await self._fetch(key, source, wanted, missing, haves[:HAVES_MAX])
        self._empty_forks.discard(key)
        is_replaced = False
        try:
            async with self.replicas.locks.hold(key):
                now = await disk.store.load(key)
                if now is None or now.generation < wanted.generation:
                    with self.meter.repair_phase("replace"):
                        await disk.store.replace(wanted, refs, quarantine, history=history)
                    is_replaced = True
                    if quarantine is not None:
                        self.replicas.note_pack(key, local is None)
        finally:
            if quarantine is not None and not is_replaced:
                await self.replicas.clean_up(disk.store.discard(key, quarantine))

    async def _share_with_parent(self, fork: ReplicaState) -> list[ObjectId]:
        """Have a fork read its parent's objects, where that is sound here; the tips of the parent that it finds so.

        Whatever else it finds there counts for nothing: it may lie in a copy that was set aside.
        """
        parent = await self.parent_here(fork.key, fork.fork_parent)
        if parent is None:
            return []
        disk = self.replicas.disk
        async with self.replicas.locks.hold(fork.key):
            if await disk.store.load(fork.key) is None:
                empty = replace(
                    fork, generation=Generation(0), round_id=None, refs_digest=EMPTY_DIGEST, is_deleted=False
                )
                await disk.store.replace(empty, {}, None)
                self._empty_forks.add(fork.key)
        tips = await in_background(len(parent.refs), oids_among, parent.refs.values())
        with self._parents_fault(fork), _own_damage():
            absent = await disk.packs.missing(fork.key, tips)
        return await in_background(len(tips), _without, tips, absent)

    @contextmanager
    def _parents_fault(self, fork: ReplicaState) -> Iterator[None]:
        """Have the parent looked at for damage that an empty fork meets: the next one would meet it too. Raises ReplicaBehind."""
        try:
            yield
        except NotWholeError as damage:
            if fork.fork_parent is None or fork.key not in self._empty_forks:
                raise
            self.replicas.on_doubt(ReplicaKey(fork.key.home, parse_repository_id(fork.fork_parent)), str(damage))
            raise ReplicaBehind("the replica of the fork's parent cannot be built upon", detail=str(damage)) from damage

    async def parent_here(self, fork: ReplicaKey, parent: str | None) -> RefsSnapshot | None:
        """The references of a fork's parent; None where this node has no replica of it that can be built upon."""
        if parent is None:
            return None
        key = ReplicaKey(fork.home, parse_repository_id(parent))
        try:
            await self.replicas.ready(key)
            state = await self.replicas.disk.store.load(key)
            if state is None or not state.generation or state.is_deleted or self.replicas.activity.is_damaged(key):
                return None
            return await self.replicas.disk.reader.snapshot(key)
        except MeshError as error:
            log.info("parent_not_used", extra={"repository": fork.repository, "error": str(error)})
            return None

    async def _find_missing(self, key: ReplicaKey, tips: list[ObjectId], *, has_references: bool) -> list[ObjectId]:
        """The tips to be fetched: what is not here, and all of them where something is that leads to what is not.

        Without references to stop at, that would be a walk over everything; there nothing is but what a sync brought.
        """
        packs = self.replicas.disk.packs
        with _own_damage():
            missing = await packs.missing(key, tips)
        here = set(tips).difference(missing)
        if here and has_references:
            try:
                with _own_damage():
                    await packs.check_tips(key, here)
            except InvalidRequest as error:
                log.info("objects_not_whole", extra={"repository": key.repository, "error": str(error)})
                return tips
        return missing

    async def _recent_history(self, key: ReplicaKey, source: NodeId, goal: _Goal) -> Sequence[Round]:
        """Rounds that led to the goal and that this replica lacks: to recognise repetitions, and for other peers."""
        known = goal.rounds if goal.rounds and goal.rounds[-1].round_id == goal.state.round_id else ()
        if known and await self._remembers_before(key, known[0]):
            return known

        async def rounds_after(generation: Generation) -> Sequence[Round]:
            with suppress(DamagedHistory) if goal.skips_damage else nullcontext(), _damage_of_history():
                return await self.peers.history(source, key, generation)
            return ()

        return await read_kept(position_of(goal.state), known, rounds_after, self.settings)

    async def _remembers_before(self, key: ReplicaKey, next_: Round) -> bool:
        """Whether this replica knows a page of the rounds before one, or all that there were."""
        after = Generation(max(0, next_.base_generation - HISTORY_PAGE))
        try:
            return not next_.base_generation or bool(await self.replicas.disk.reader.history(key, after, 1))
        except MeshError:
            return False

    async def _fetch(
        self, key: ReplicaKey, source: NodeId, wanted: ReplicaState, wants: list[ObjectId], haves: list[ObjectId]
    ) -> RoundId | None:
        """Fetch and index a pack; the quarantine it lies in, None where it turned out to be empty."""
        round_id = RoundId(self.entropy.new_id())
        ingest = await self.replicas.disk.packs.open_ingest(key, round_id, wanted.object_format, sender=Sender.PEER)
        is_complete = False
        try:
            async with aclosing(self.peers.fetch_objects(source, key, wants, haves)) as chunks:  # type: ignore[type-var]
                async for chunk in chunks:
                    with _judged(source, haves):
                        await ingest.write(chunk)
                    await self.pace.take(key, len(chunk))
            with _judged(source, haves):
                fix = await ingest.finish()
                if fix is None and not (haves and wanted.fork_parent):  # a parent may have moved on from a fork's tips
                    raise RepositoryNotFound("the peer sent no objects", peer=source)
                await ingest.check_connected(wants, is_for_others=False)
            is_complete = fix is not None
            return round_id if is_complete else None
        finally:
            await self.replicas.clean_up(self._end_fetch(ingest, key, None if is_complete else round_id))

    async def _end_fetch(self, ingest: PackIngest, key: ReplicaKey, unwanted: RoundId | None) -> None:
        await ingest.close()
        if unwanted is not None:
            await self.replicas.disk.store.discard(key, unwanted)


@contextmanager
def _judged(source: NodeId, haves: Collection[ObjectId]) -> Iterator[None]:
    """Tell whose fault it is that objects that came are not whole together with what is here.

    Raises:
        NotWholeError: something is here that they were to stand on. Corrupt: there is not, so it is the source's.
    """
    try:
        with _own_damage():
            yield
    except InvalidRequest as error:
        if haves:
            raise NotWholeError(str(error)) from error
        raise Corrupt("what the peer sent is not whole", peer=source, detail=str(error)) from error


@contextmanager
def _own_damage() -> Iterator[None]:
    """Tell damage that is found in this replica from a source's. Raises NotWholeError."""
    try:
        yield
    except Corrupt as error:
        raise NotWholeError(str(error)) from error


def _without(oids: Sequence[ObjectId], others: Collection[ObjectId]) -> list[ObjectId]:
    unwanted = set(others)
    return [oid for oid in oids if oid not in unwanted]


def _leads_on(position: Position, rounds: Sequence[Round]) -> bool:
    """Whether there are rounds that go on from there, and none of them deletes the repository."""
    return is_connected_history(position, rounds) and all(step.kind is not WriteKind.DELETE for step in rounds)


def _refs_after_all(refs: Mapping[RefName, RefValue], history: Sequence[Round]) -> Mapping[RefName, RefValue]:
    return refs_after(refs, (edit for step in history for edit in step.edits))


@contextmanager
def _damage_of_history() -> Iterator[None]:
    try:
        yield
    except Corrupt as error:
        raise DamagedHistory(error.message, **error.fields) from error
