"""Drives one write round at its coordinator: feeds `core/write.py` with what happens, does what it says.

    votes (shipment, own) --+
    timers -----------------+--> events --> WriteRound.on() --> effects --> catalog, commits, aborts
    catalog answers --------+

Once driving has begun it ends by itself within the bounds of its settings, whoever goes away meanwhile.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final, assert_never

from meshnode.base.errors import (
    CatalogUnavailable,
    Forbidden,
    InvalidRequest,
    MeshError,
    NotFound,
    Unauthenticated,
    reason_of,
)
from meshnode.base.ids import NodeId, RoundId
from meshnode.base.moving_median import MovingMedian
from meshnode.base.recurring_peak import RecurringPeak
from meshnode.base.structs import struct
from meshnode.config import ReplicationSettings
from meshnode.core import write as rules
from meshnode.core.keys import config_key, partition_key, record_key
from meshnode.core.record import Record, encode_record
from meshnode.core.round import Round
from meshnode.core.write import Finish, WriteRound
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.records import RecordAt, Records, listing_mark
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.participant import Participant
from meshnode.engine.write.shared_transactions import SharedTransactions
from meshnode.engine.write.shipping import Shipment
from meshnode.engine.write.stragglers import Stragglers
from meshnode.ports import Compare, Delete, Peers, Put, Vote, VoteKind
from meshnode.telemetry.logs import logger

_LOG: Final = logger("meshnode.engine")

REREAD_PAUSE_MS: Final = 100
"""Pause between two looks at a catalog that does not answer."""
TELL_TRIES: Final = 3
GRACES_MAX: Final = 6
"""Longest time that votes are waited for behind a quorum, in graces (`replication.grace_ms`)."""
QUORUMS_MAX: Final = 4
"""The same in what quorums take of late, where that is more: on nodes that are overloaded all takes a second."""
STALL_QUORUMS: Final = 8
"""A busy node that is well stalls now and then for so many times what a quorum takes. Each replica that is excluded for it is repaired,
which makes the next stall longer."""
OWN_STALLS: Final = 3
"""Others have so many times what this node's own votes take at their worst. Disks at their limit stall by turns: were the one that does left
behind, the other two would write on faster than it can follow."""
NOT_APPLIED: Final = (CatalogUnavailable, Forbidden, Unauthenticated, InvalidRequest, NotFound)
"""What says of a transaction that it was surely not applied; any other error leaves that open."""


@struct(kw_only=True)
class NameChange:
    """What a publish also does to names: reserve, release."""

    compares: Sequence[Compare] = ()
    writes: Sequence[Put | Delete] = ()


@dataclass(kw_only=True)
class RoundDriver:
    """Runs rounds for this node as coordinator."""

    site: Site
    records: Records
    membership: ClusterMembership
    peers: Peers
    participant: Participant
    settings: ReplicationSettings
    driven: set[RoundId]
    """Has each round while it runs (`Replicas.driven`)."""
    on_led: Callable[[Round], None] = lambda _: None
    """Told of each round that begins here."""
    usual_quorum: MovingMedian = field(default_factory=MovingMedian)
    """How long rounds that this node leads take to their quorum."""
    own_stalls: RecurringPeak = field(default_factory=RecurringPeak)
    """How long its own votes on them take again and again, which no peer has a part in."""

    def __post_init__(self) -> None:
        self.publishes = SharedTransactions(self.site.catalog)
        self.stragglers = Stragglers(self.site, self.membership, self.peers, self._usual_vote_ms)

    def _usual_vote_ms(self) -> float:
        return self.usual_quorum.ms + max(self.settings.grace_ms, STALL_QUORUMS * self.usual_quorum.ms)

    async def run(self, round_: Round, at: RecordAt, shipment: Shipment, names: NameChange) -> Finish:
        """Take the round from its votes to its end. The shipment has everything but the round itself."""
        started_ms = self.site.clock.monotonic_ms()
        self.on_led(round_)
        run = _Run(self, round_, at, shipment, names)
        self.driven.add(round_.round_id)
        try:
            finish = await run.drive()
        finally:
            self.driven.discard(round_.round_id)
        elapsed_ms = self.site.clock.monotonic_ms() - started_ms
        kind, outcome = round_.kind.value, finish.outcome.value
        _LOG.info(
            "round_finished",
            repository=round_.repository,
            round=round_.round_id,
            kind=kind,
            outcome=outcome,
            generation=round_.generation,
            reason=finish.reason,
            excluded=sorted(finish.record.inconsistent) if finish.record else [],
            ms=elapsed_ms,
        )
        self.site.meter.count_round(kind=kind, outcome=outcome)
        self.site.meter.time_round("total", elapsed_ms / 1000)
        return finish


class _Run:
    """One round being driven."""

    def __init__(self, driver: RoundDriver, round_: Round, at: RecordAt, shipment: Shipment, names: NameChange) -> None:
        self._driver = driver
        self._round = round_
        self._at = at
        self._shipment = shipment
        self._names = names
        self._config = Compare(config_key(round_.repository), at.config_revision)
        """Condition that the configuration which the round was checked by still holds, whatever is read later."""
        self._events: asyncio.Queue[rules.Event] = asyncio.Queue()
        self._loop = asyncio.get_running_loop()
        self._timers: list[asyncio.TimerHandle] = []
        self._voting: asyncio.Task[Vote] | None = None
        self._begun_ms = driver.site.clock.monotonic_ms()
        self._first_answer_ms: int | None = None
        """When the first of the other nodes has answered."""
        self._machine = WriteRound(
            round=round_,
            own=driver.site.own,
            base=at.record,
            partition=at.partition,
            invited=shipment.nodes | {driver.site.own},
            stragglers=driver.stragglers.nodes,
        )

    async def drive(self) -> Finish:
        driver = self._driver
        prepare_ms = driver.settings.prepare_ms + self._round.extra_ms + self._shipment.lag_ms
        self._shipment.deliver_votes_to(self._take_vote)
        self._voting = driver.participant.begin_vote(self._round)
        self._voting.add_done_callback(self._take_own_vote)
        try:
            self._timers.append(self._loop.call_later(prepare_ms / 1000, self._end_voting))
            self._shipment.finish(self._round)
            while True:
                for effect in self._machine.on(await self._events.get()):
                    if isinstance(effect, Finish):
                        return effect
                    await self._do(effect)
        finally:
            for timer in self._timers:
                timer.cancel()
            driver.stragglers.note_round(self._machine)
            if not self._voting.done():
                await asyncio.wait({self._voting})

    def _take_vote(self, vote: rules.VoteGranted | rules.VoteMissing) -> None:
        if self._first_answer_ms is None:
            self._first_answer_ms = self._driver.site.clock.monotonic_ms()
        self._events.put_nowait(vote)

    def _take_own_vote(self, voting: asyncio.Task[Vote]) -> None:
        own = self._driver.site.own
        error = asyncio.CancelledError() if voting.cancelled() else voting.exception()
        if error is not None:
            reason = reason_of(error) if isinstance(error, MeshError) else "the vote failed here"
            self._events.put_nowait(rules.VoteMissing(own, reason))
        elif (vote := voting.result()).kind is VoteKind.GRANTED:
            now_ms = self._driver.site.clock.monotonic_ms()
            self._driver.own_stalls.note(now_ms - self._begun_ms - self._round.extra_ms, now_ms)
            self._events.put_nowait(rules.VoteGranted(own))
        else:
            self._events.put_nowait(rules.VoteMissing(own, vote.reason, vote.generation))

    def _end_voting(self) -> None:
        self._events.put_nowait(rules.VotingDeadline())
        self._after(self._driver.settings.publish_ms, rules.TimeUp())

    def _after(self, duration_ms: int, event: rules.Event) -> None:
        self._timers.append(self._loop.call_later(duration_ms / 1000, self._events.put_nowait, event))

    async def _do(self, effect: rules.Effect) -> None:
        match effect:
            case rules.StartGrace():
                self._after(self._grace_ms(), rules.GraceElapsed())
            case rules.Publish(record):
                await self._publish(record)
            case rules.ReadRecord():
                await self._read()
            case rules.Fence(record):
                await self._fence(record)
            case rules.TellCommit(nodes):
                await self._tell_commit(nodes)
            case rules.TellAbort(nodes):
                await self._tell_abort(nodes)
            case Finish():
                raise AssertionError("the loop takes Finish")
            case _:
                assert_never(effect)

    def _grace_ms(self) -> int:
        """How long the other votes are waited for: as long as this quorum took, or several times what quorums usually take
        now or this node's own votes at their worst, where that is longer than the grace.

        Where all nodes are busy, the last one is no slower than the others were, and to exclude it and take it back costs all
        of them more than to wait. But another node that has voted looks up the round `prepared_age_ms` later and fences it off where it is
        not published: of the time until then the wait takes no more than half.
        """
        settings = self._driver.settings
        now_ms = self._driver.site.clock.monotonic_ms()
        quorum_ms = now_ms - self._begun_ms
        aged_ms = 0 if self._first_answer_ms is None else now_ms - self._first_answer_ms
        usual = self._driver.usual_quorum
        usual.note(quorum_ms)
        bound_ms = max(GRACES_MAX * settings.grace_ms, round(QUORUMS_MAX * usual.ms))
        busy_ms = min(max(quorum_ms, round(STALL_QUORUMS * usual.ms)), bound_ms)
        wanted_ms = max(busy_ms, OWN_STALLS * self._driver.own_stalls.ms(now_ms))
        return max(settings.grace_ms, min(wanted_ms, (settings.prepared_age_ms - aged_ms) // 2)) + self._round.extra_ms

    # ------------------------------------------------------------ catalog

    async def _publish(self, record: Record) -> None:
        at = self._at
        self._shipment.note_voted()
        begun_ms = self._driver.site.clock.monotonic_ms()
        self._driver.site.meter.time_round("votes", (begun_ms - self._begun_ms) / 1000)
        key = record_key(self._round.repository)
        try:
            revision = await self._driver.publishes.transact(
                [
                    Compare(key, at.record_revision),
                    Compare(partition_key(at.partition.partition), at.partition_revision),
                    self._config,
                    *self._names.compares,
                ],
                [
                    Put(key, self._driver.records.encode(record)),
                    *listing_mark(at.record, record, at.partition),
                    *self._names.writes,
                ],
            )
        except NOT_APPLIED as error:
            _LOG.info("publish_refused", round=self._round.round_id, error=str(error))
            self._events.put_nowait(rules.PublishRefused(reason_of(error)))
        except MeshError as error:
            _LOG.warning("publish_unknown", round=self._round.round_id, error=str(error))
            self._events.put_nowait(rules.PublishUnknown())
        else:
            self._driver.site.meter.time_round("publish", (self._driver.site.clock.monotonic_ms() - begun_ms) / 1000)
            self._events.put_nowait(rules.PublishConflict() if revision is None else rules.PublishDone())

    async def _read(self) -> None:
        """Read until the catalog answers or the round's time is up."""
        deadline_ms = self._driver.site.clock.monotonic_ms() + self._driver.settings.publish_ms
        while True:
            try:
                self._at = await self._driver.records.read_at(self._round.repository, self._at.partition.partition)
            except MeshError as error:
                _LOG.info("record_not_read", round=self._round.round_id, error=str(error))
                if self._driver.site.clock.monotonic_ms() >= deadline_ms:
                    self._events.put_nowait(rules.TimeUp())
                    return
                await self._driver.site.clock.sleep(REREAD_PAUSE_MS)
            else:
                has_new_config = self._at.config_revision != self._config.revision
                self._events.put_nowait(rules.RecordRead(self._at.record, self._at.partition, has_new_config))
                return

    async def _fence(self, record: Record) -> None:
        """Fence once; a catalog that takes no writes is asked again after a pause, with a look at the record in between."""
        key = record_key(self._round.repository)
        try:
            revision = await self._driver.site.catalog.transact(
                [Compare(key, self._at.record_revision)], [Put(key, encode_record(record))]
            )
        except MeshError as error:
            _LOG.info("fence_failed", round=self._round.round_id, error=str(error))
            await self._driver.site.clock.sleep(REREAD_PAUSE_MS)
            revision = None
        self._events.put_nowait(rules.FenceFailed() if revision is None else rules.FenceDone())

    # ------------------------------------------------------------ the last word

    async def _tell_commit(self, nodes: Sequence[NodeId]) -> None:
        """Let everyone apply, this node included, when the client has its answer: on a busy machine both want the processor.

        The record is published: that is what the answer promises. A read or a write that comes before the round is
        applied here finds it in the journal, named by the record, and applies it first.
        """
        for node in sorted(self._shipment.read_replicas.intersection(nodes)):
            self._shipment.let_finish(node)  # now: the shipment ends with the round, before anyone is told
        self._driver.site.supervisor.spawn("round-commit", self._commit(nodes))

    async def _commit(self, nodes: Sequence[NodeId]) -> None:
        site, read_replicas = self._driver.site, self._shipment.read_replicas
        if (pause_ms := self._driver.settings.answer_first_ms) > 0:
            await site.clock.sleep(pause_ms)
        telling: list[tuple[NodeId, asyncio.Future[None]]] = []
        for node in nodes:
            if node == site.own:
                continue
            if node in read_replicas:
                site.supervisor.spawn(f"round-commit-{node}", self._commit_at_read_replica(node))
            elif (heard := self._driver.peers.begin_commit(node, self._round)) is not None:
                telling.append((node, heard))
            else:
                site.supervisor.spawn(f"round-commit-{node}", self._commit_at(node))
        try:
            if site.own in nodes:
                await self._commit_here()
            for node, heard in telling:
                try:
                    await heard
                except MeshError:
                    await site.clock.sleep(REREAD_PAUSE_MS)
                    await self._commit_at(node, first_attempt=2)
        finally:
            for _, heard in telling:
                heard.cancel()

    async def _commit_here(self) -> None:
        driver, round_ = self._driver, self._round
        begun_ms = driver.site.clock.monotonic_ms()
        try:
            await driver.participant.commit_own(round_)
            driver.site.meter.time_round("commit", (driver.site.clock.monotonic_ms() - begun_ms) / 1000)
        except MeshError as error:
            _LOG.exception("commit_failed_here", error, round=round_.round_id, repository=round_.repository)

    async def _commit_at(self, node: NodeId, first_attempt: int = 1) -> None:
        round_ = self._round
        for attempt in range(first_attempt, TELL_TRIES + 1):
            try:
                await self._driver.peers.commit(node, round_.key, round_.round_id, round_.generation)
                return
            except MeshError as error:
                if attempt == TELL_TRIES:
                    _LOG.info("commit_not_told", peer=node, round=round_.round_id, error=str(error))
                    self._driver.membership.suspect(node)
                    return
                await self._driver.site.clock.sleep(REREAD_PAUSE_MS * attempt)

    async def _commit_at_read_replica(self, node: NodeId) -> None:
        """Nobody has waited for its vote: let it take the round in first."""
        await self._shipment.end_of(node, self._driver.settings.prepare_ms)
        await self._commit_at(node)

    async def _tell_abort(self, nodes: Sequence[NodeId]) -> None:
        driver, round_ = self._driver, self._round
        for node in nodes:
            if node != driver.site.own:
                driver.site.supervisor.spawn(f"round-abort-{node}", self._abort_at(node))
        if self._voting is not None:
            await asyncio.wait({self._voting})
        try:
            await driver.participant.abort(round_.key, round_.round_id)
        except MeshError as error:
            _LOG.exception("abort_failed_here", error, round=round_.round_id, repository=round_.repository)

    async def _abort_at(self, node: NodeId) -> None:
        """Once is enough: a participant that does not hear it fences the round off by itself."""
        try:
            await self._driver.peers.abort(node, self._round.key, self._round.round_id)
        except MeshError as error:
            _LOG.info("abort_not_told", peer=node, round=self._round.round_id, error=str(error))
