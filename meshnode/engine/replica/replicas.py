"""This node's replicas: does what the rules of `core/participant.py` decide, and settles what rounds left open.

    a vote, a Commit, the record, a peer's history --> the rules --> effects --> journal, references, objects

A replica's lock covers every change of its state, so effects of one decision are done before the next decision is made.
A round whose coordinator has gone quiet is looked up in the record; what the record does not decide is fenced off.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Sequence
from typing import Any, Final, TypeVar, assert_never

from meshnode.base.background import in_background
from meshnode.base.errors import (
    CatalogUnavailable,
    Corrupt,
    InvalidRequest,
    InvariantViolated,
    MeshError,
    OutcomeUnknown,
    ReplicaBehind,
    reason_of,
)
from meshnode.base.ids import SYMBOLIC, Generation, ObjectId, RoundId
from meshnode.base.keyed_locks import KeyedLocks
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import ReplicationSettings
from meshnode.core import participant as rules
from meshnode.core.keys import record_key
from meshnode.core.participant import Position
from meshnode.core.record import Record, encode_record, record_fenced
from meshnode.core.round import ReplicaKey, Round, WriteKind
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.ground.intervals import elapse
from meshnode.engine.ground.records import RecordAt, Records
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.arrivals import Arrivals
from meshnode.engine.replica.file_findings import FileFindings
from meshnode.engine.replica.readers import Readers
from meshnode.engine.replica.settling import Settling
from meshnode.ports import (
    Compare,
    PackStore,
    Put,
    RefsSnapshot,
    ReplicaReader,
    ReplicaState,
    ReplicaStore,
    Trouble,
    Vote,
    VoteKind,
)

log = logging.getLogger("meshnode.engine")

T = TypeVar("T")

FENCES_MAX: Final = 5
"""Compare-and-sets tried on one record in one go; the next look comes with the next tick anyway."""


@dataclass(frozen=True, kw_only=True)
class Disk:
    """The three faces of this node's replicas."""

    store: ReplicaStore
    reader: ReplicaReader
    packs: PackStore


class Replicas:
    """The disk of this node's replicas, and every way in which a decision changes one."""

    def __init__(
        self,
        *,
        disk: Disk,
        site: Site,
        records: Records,
        settings: ReplicationSettings,
        on_repair: Callable[[ReplicaKey, str], None],
        on_doubt: Callable[[ReplicaKey, str], None],
        on_pack: Callable[[ReplicaKey, bool], None],
        on_edits: Callable[[ReplicaKey], None],
        on_created: Callable[[ReplicaKey], None],
        activity: NodeActivity,
        ready: Callable[[ReplicaKey], Awaitable[None]],
        note_new: Callable[[ReplicaKey], None],
    ) -> None:
        """`on_repair` has a replica compared with its record, `on_doubt` has its objects looked at, `on_pack` counts the
        packs that come to it, and is told whether one has everything there is; `on_edits` hears of updates that bring none.
        `ready` and `note_new` are those of `FirstUse`.
        """
        self.note_pack = on_pack
        self._on_edits = on_edits
        self._on_created = on_created
        self.ready = ready
        """Called with a replica before anything is done with it, and before its lock is taken; returns when it may be
        used."""
        self.note_new = note_new
        self.disk = disk
        self.locks = KeyedLocks()
        self.activity = activity
        self.readers = Readers(site.clock, on_doubt)
        self.findings = FileFindings(disk.reader, activity, site.clock)
        self.arrivals = Arrivals()
        self._catalog = site.catalog
        self._records = records
        self._clock = site.clock
        self._supervisor = site.supervisor
        self._settings = settings
        self._on_repair = on_repair
        self.on_doubt = on_doubt
        self._open_since_ms: dict[ReplicaKey, dict[RoundId, int]] = {}
        self.driven: Final[set[RoundId]] = set()
        """Rounds that this node is leading to their end: however old, their coordinator is not gone."""
        self.settling = Settling(
            own=site.own,
            supervisor=site.supervisor,
            activity=activity,
            load=disk.store.load,
            settle=self.settle_to_end,
            on_blocked=on_repair,
        )

    def start(self) -> None:
        """Begin to look after rounds whose coordinator has gone quiet."""
        self._supervisor.keep("participant-settle", self._settle_forever)

    # ------------------------------------------------------------ decisions

    def report_behind(self, key: ReplicaKey, reason: str) -> None:
        """Have the repairer compare this replica with its record."""
        self._on_repair(key, reason)

    async def run_to_end(self, name: str, work: Coroutine[Any, Any, T]) -> T:
        """Run to the end even if the caller goes away: a decision and its effects belong together."""
        return await asyncio.shield(self.spawn(name, work))

    def spawn(self, name: str, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """The same for a caller that takes the task, and never cancels it."""
        return self._supervisor.spawn(name, work)

    def begin(self, name: str, work: Coroutine[Any, Any, None]) -> None:
        """Have work done that nobody waits for. A stopping node begins nothing: the next start finds it to do."""
        if self._supervisor.is_closed:
            work.close()
        else:
            self._supervisor.spawn(name, work)

    async def clean_up(self, work: Coroutine[Any, Any, None]) -> None:
        """Do what a `finally` owes, to the end even if its caller is cancelled meanwhile. What a stopping node leaves, the
        next start removes.
        """
        await (work if self._supervisor.is_closed else self.run_to_end("clean-up", work))

    async def load(self, key: ReplicaKey) -> ReplicaState | None:
        """A replica's state, None where there is none. Notes on the way which rounds are open, and since when."""
        state = await self.disk.store.load(key)
        if state is not None and state.prepared:
            ages = self._open_since_ms.get(key, {})
            if len(ages) != 1 or len(state.prepared) != 1 or state.prepared[0].round_id not in ages:
                self._open_since_ms[key] = {
                    known.round_id: ages.get(known.round_id, self._begun_ms(known)) for known in state.prepared
                }
        else:
            self._open_since_ms.pop(key, None)
        return state

    def _begun_ms(self, round_: Round) -> int:
        """Since when a round is open that was taken now: a large one counts from when the others can have taken it."""
        return self._clock.monotonic_ms() + round_.extra_ms

    async def run(self, key: ReplicaKey, effects: Iterable[rules.Effect], generation: Generation) -> Vote | None:
        """Do the effects in order; the answer, if there is one among them."""
        vote: Vote | None = None
        for effect in effects:
            match effect:
                case rules.Journal(round_):
                    self.activity.note_write(len(round_.shares) or 1)
                    try:
                        await self.disk.store.prepare(round_)
                    except Corrupt as lost:  # an Abort was faster than the vote: the replica itself is whole
                        return Vote(kind=VoteKind.REFUSED, generation=generation, reason=lost.message)
                    self._open_since_ms.setdefault(key, {}).setdefault(round_.round_id, self._begun_ms(round_))
                case rules.Apply(round_):
                    if await self._is_out_of_reach(round_):
                        log.info("round_out_of_reach", extra={"round": round_.round_id, "repository": key.repository})
                        return Vote(kind=VoteKind.REFUSED, generation=generation, reason="an object is not here")
                    generation = (await self._apply(round_)).generation
                    if round_.kind is WriteKind.CREATE:
                        if self.activity.was_here(key):
                            self._on_repair(key, "created again by messages that came late")  # deleted since, perhaps
                        self.activity.note_consistent(key)
                        self._on_created(key)
                    log.debug("round_applied", extra={"round": round_.round_id, "generation": generation})
                case rules.Drop(round_id):
                    await self.disk.store.discard(key, round_id)
                case rules.Grant():
                    vote = Vote(kind=VoteKind.GRANTED, generation=generation)
                case rules.Store(reason):
                    vote = Vote(kind=VoteKind.STORED, generation=generation, reason=reason)
                case rules.Refuse(reason):
                    vote = Vote(kind=VoteKind.REFUSED, generation=generation, reason=reason)
                case rules.Repair(reason):
                    self._on_repair(key, reason)
                case rules.FenceRound():
                    raise AssertionError("fences are done by settle")
                case _:
                    assert_never(effect)
        return vote

    async def _apply(self, round_: Round) -> ReplicaState:
        """Let a published round take effect; where that cannot be done now, it is known, and tried again by the repairer."""
        key = round_.key
        try:
            state = await self.disk.store.apply(round_)
        except (Corrupt, InvariantViolated):
            raise
        except MeshError as error:
            self.activity.note_trouble(key, Trouble.BLOCKED, reason_of(error))
            self._on_repair(key, reason_of(error))
            raise
        self.arrivals.note(key)
        self.activity.end_trouble(key, Trouble.BLOCKED)
        if round_.has_pack:
            self.disk.packs.note_applied(key, round_.round_id)
            self.note_pack(key, False)
        elif round_.kind is WriteKind.UPDATE:
            self._on_edits(key)
        return state

    async def lacks(self, round_: Round, snapshot: RefsSnapshot | None) -> bool:
        """Whether a round that brings no objects names one that this replica has not got, with all that it leads to.

        Equal references do not make equal objects: what nothing named any more when a replica was filled is not
        there, and may still be at the coordinator. And a pack may have brought more than its references led to, without
        what that stands on.
        """
        if round_.has_pack or round_.kind is not WriteKind.UPDATE:
            return False
        unnamed = await in_background(len(round_.edits), _unnamed, round_, snapshot.named() if snapshot else ())
        if not unnamed:
            return False
        try:
            await self.disk.packs.check_tips(round_.key, unnamed)
        except InvalidRequest:
            return True
        return False

    async def _is_out_of_reach(self, round_: Round) -> bool:
        """Whether a published round cannot be applied for want of an object that it names.

        It was kept without a vote when the replica was behind, and what brought the replica to the round's base did not
        bring what nothing named there.
        """
        if round_.has_pack or round_.kind is not WriteKind.UPDATE:
            return False
        try:
            snapshot = await self.disk.reader.snapshot(round_.key)
        except ReplicaBehind:  # half applied: it was begun, so everything was here
            return False
        return await self.lacks(round_, snapshot)

    # ------------------------------------------------------------ what rounds left open

    async def settle(self, key: ReplicaKey, record: Record) -> ReplicaState | None:
        """Apply and drop what the record decides, for a read or a write that waits for it; the replica's state then.

        Raises:
            ReplicaBehind: that takes long, or cannot be done now; another replica may have it. Corrupt.
        """
        await self.ready(key)
        return await self.settling.in_time(key, record)

    async def settle_to_end(
        self, key: ReplicaKey, record: Record | None, *, given_up: Collection[RoundId] = ()
    ) -> ReplicaState | None:
        """Apply and drop what the record decides; undecided rounds that are `given_up` are fenced off first.

        Returns the replica's state afterwards, None where there is no replica.
        """
        at: RecordAt | None = None
        for _ in range(FENCES_MAX):
            async with self.locks.hold(key):
                state = await self.load(key)
                if state is None:
                    return None
                effects = rules.on_record(position_of(state), state.prepared, record)
                undecided = [effect.round for effect in effects if isinstance(effect, rules.FenceRound)]
                others = [effect for effect in effects if not isinstance(effect, rules.FenceRound | rules.Repair)]
                await self.run(key, others, state.generation)
                state = await self.load(key)
            fenced = [known for known in undecided if known.round_id in given_up]
            if not fenced:
                return state
            at = await self._records.read(key)
            if at.record == record:
                await self._fence(key, at, fenced[0])
                at = await self._records.read(key)
                if at.record is not None and record is not None and at.record.fence > record.fence:
                    await self._drop_fenced(key, [known.round_id for known in fenced], at.record)
            record = at.record
        return state

    async def catch_up(self, key: ReplicaKey, generation: Generation | None = None) -> None:
        """Apply what is published up to a generation (None: all of it), as far as the journal has it: word of that may still be
        on its way.

        Raises ReplicaBehind where that cannot be done in time.
        """
        state = await self.load(key)
        if state is not None and state.prepared and (generation is None or state.generation < generation):
            record = (await self._records.read(key)).record
            if record is not None:
                await self.settle(key, record)

    async def catch_up_with(self, record: Record) -> ReplicaState | None:
        """`catch_up` to the generation of a record that is at hand; the replica's state then."""
        await self.ready(record.key)
        state = await self.load(record.key)
        if state is not None and state.prepared and state.generation < record.generation:
            return await self.settle(record.key, record)
        return state

    async def apply_published(self, key: ReplicaKey, published: Sequence[Round]) -> bool:
        """Apply what the journal holds of a consistent peer's history; whether that was anything."""
        async with self.locks.hold(key):
            state = await self.load(key)
            if state is None:
                return False
            effects = rules.on_history(position_of(state), state.prepared, published)
            await self.run(key, effects, state.generation)
            return position_of(await self.load(key)) != position_of(state)

    async def _fence(self, key: ReplicaKey, at: RecordAt, round_: Round) -> None:
        record = record_fenced(at.record, round_, at.partition.partition)
        log.info("round_fenced", extra={"repository": key.repository, "round": round_.round_id})
        try:
            await self._catalog.transact(
                [Compare(record_key(key.repository), at.record_revision)],
                [Put(record_key(key.repository), encode_record(record))],
            )
        except OutcomeUnknown as error:
            log.info("fence_unknown", extra={"repository": key.repository, "error": str(error)})

    async def _drop_fenced(self, key: ReplicaKey, rounds: Sequence[RoundId], record: Record) -> None:
        """Drop rounds that a fence has passed: same generation, another revision than any publish they had."""
        async with self.locks.hold(key):
            state = await self.load(key)
            if state is None or state.generation != record.generation:
                return
            stale = [known.round_id for known in state.prepared if known.round_id in set(rounds)]
            await self.run(key, [rules.Drop(round_id) for round_id in stale], state.generation)

    async def _settle_forever(self) -> None:
        while True:
            await elapse(self._clock, lambda: max(100, self._settings.prepared_age_ms // 4))
            now = self._clock.monotonic_ms()
            for key, ages in list(self._open_since_ms.items()):
                old = [
                    round_id
                    for round_id, since in ages.items()
                    if now - since >= self._settings.prepared_age_ms and round_id not in self.driven
                ]
                if not old:
                    continue
                try:
                    ages.update(dict.fromkeys(old, now))
                    record = (await self._records.read(key)).record
                    await self.settle_to_end(key, record, given_up=old)
                    self._on_repair(key, "an open round was settled")
                except (CatalogUnavailable, OutcomeUnknown) as error:
                    log.warning("round_not_settled", extra={"repository": key.repository, "error": str(error)})
                except MeshError:
                    log.exception("round_not_settled", extra={"repository": key.repository})


def position_of(state: ReplicaState | None) -> Position:
    """Where a replica stands; nothing applied where there is none."""
    return Position(Generation(0), None) if state is None else Position(state.generation, state.round_id)


def _unnamed(round_: Round, named: Collection[str]) -> list[ObjectId]:
    """The objects that a round makes references name and that are not `named` yet."""
    new = {edit.new for edit in round_.edits if edit.new is not None and not edit.new.startswith(SYMBOLIC)}
    return sorted(ObjectId(value) for value in new if value not in named)
