"""This node as a participant in write rounds: receives objects, votes, and hears how rounds end.

    stage stream --> quarantine --> vote (core/participant.py decides, under the replica's lock) --> journal
    Commit / Abort --> apply or drop (engine/replica/replicas.py) --> the repairer, where something was missed

Implements `ports.Replication`, with what peers repair from and compare by.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractContextManager, ExitStack, aclosing, suppress
from typing import Final, assert_never

from meshnode.base.background import in_background
from meshnode.base.errors import Corrupt, InvalidRequest, MeshError, ReplicaBehind, RepositoryNotFound, reason_of
from meshnode.base.ids import Generation, NodeId, ObjectId, RepositoryId, RoundId, parse_repository_id
from meshnode.base.waits import note_left_alone
from meshnode.core import participant as rules
from meshnode.core.inheritance import spell_out
from meshnode.core.repair import HISTORY_PAGE, REPLAYED_ROUNDS_MAX, is_replayable, tips_of
from meshnode.core.round import EDITS_MAX, ReplicaKey, Round, WriteKind
from meshnode.engine.ground.meter import Meter
from meshnode.engine.replica.replicas import Replicas, position_of
from meshnode.ports import (
    MissedRounds,
    PackReceive,
    ReplicaDescription,
    ReplicaSnapshot,
    ReplicaState,
    StageChunk,
    StageFix,
    StageIndex,
    StageMessage,
    StageOpen,
    StagePrepare,
    Vote,
    VoteKind,
    WholePack,
)

log = logging.getLogger("meshnode.engine")

SHORT_HISTORY: Final = 32
"""Rounds that go along with a snapshot: for a repository so small a second call would be a quarter of the work."""
FEW_REFS: Final = 500
"""With more, the rounds that made them are too large to go along, and would be read twice."""


class Participant:
    """Implements `ports.Replication`."""

    def __init__(
        self,
        *,
        own: NodeId,
        replicas: Replicas,
        on_damaged: Callable[[ReplicaKey, str], None],
        on_foreign: Sequence[Callable[[Round], None]],
        during_pack: Callable[[RepositoryId], AbstractContextManager[None]],
        is_repair_waiting: Callable[[ReplicaKey], bool],
        meter: Meter,
    ) -> None:
        """`on_foreign` are told of each round that another node wants a vote on, `during_pack` lasts as long as one that sends a pack ahead."""
        self._during_pack = during_pack
        self._is_repair_waiting = is_repair_waiting
        self._on_foreign = on_foreign
        self._own = own
        self._replicas = replicas
        self._on_damaged = on_damaged
        self._meter = meter

    # ------------------------------------------------------------ prepare

    async def prepare(self, opening: StageOpen, messages: AsyncIterator[StageMessage]) -> Vote:
        """Receive objects, then vote; a stream that ends early leaves nothing behind."""
        receive: PackReceive | None = None
        fix_bytes = 0
        is_complete = False
        during = ExitStack()
        try:
            async for message in messages:
                match message:
                    case StageChunk(data):
                        if receive is None:
                            during.enter_context(self._during_pack(opening.key.repository))
                            receive = await self._replicas.disk.packs.open_receive(
                                opening.key, opening.round_id, opening.object_format
                            )
                        await receive.write(data)
                    case StageFix(fix):
                        if receive is None:
                            raise InvalidRequest("a pack fix before any pack bytes")
                        fix_bytes = fix.index_bytes
                        await receive.finish(fix)
                    case StageIndex(data):
                        fix_bytes -= len(data)
                        if receive is None or fix_bytes < 0:
                            raise InvalidRequest("index bytes where none are expected")
                        await receive.write_index(data)
                    case StagePrepare(round_, whole):
                        if (round_.key, round_.round_id) != (opening.key, opening.round_id):
                            raise InvalidRequest("the round is not the one the stream was opened for")
                        if whole is not None:
                            if receive is not None:
                                raise InvalidRequest("a round's objects came twice")
                            is_complete = True
                            return await asyncio.shield(self.begin_whole(message))
                        if round_.has_pack:
                            if receive is None or fix_bytes:
                                raise InvalidRequest("the round came before its objects were complete")
                            await receive.finish_index()
                        if receive is not None:
                            await receive.close()
                        is_complete = True
                        return await self.vote(round_)
                    case _:
                        assert_never(message)
            raise InvalidRequest("the stream ended before the round was prepared")
        finally:
            during.close()
            if not is_complete:
                await self._replicas.clean_up(self._give_up(opening, receive))

    async def _give_up(self, opening: StageOpen, receive: PackReceive | None) -> None:
        if receive is not None:
            await receive.close()
        await self._forget_unvoted(opening.key, opening.round_id)

    async def vote(self, round_: Round) -> Vote:
        """Decide on a round whose objects are in the quarantine."""
        return await asyncio.shield(self.begin_vote(round_))

    def begin_vote(self, round_: Round) -> asyncio.Task[Vote]:
        """`vote` as a task, which is not to be cancelled; the coordinator's own vote comes here."""
        return self._replicas.spawn("participant-vote", self._vote(round_))

    def begin_whole(self, stage: StagePrepare) -> asyncio.Task[Vote]:
        """The same for a round that has its objects with it, if there are any."""
        return self._replicas.spawn("participant-vote", self._vote_on_whole(stage.round, stage.pack))

    async def _vote_on_whole(self, round_: Round, pack: WholePack | None) -> Vote:
        try:
            if pack is None and round_.has_pack:
                raise InvalidRequest("the round came before its objects were complete")
            if pack is not None and not round_.has_pack:
                raise InvalidRequest("objects came for a round that has none")
            if pack is not None:
                await self._replicas.disk.packs.take_whole(round_.key, round_.round_id, round_.object_format, pack)
        except MeshError:
            await self._forget_unvoted(round_.key, round_.round_id)
            raise
        return await self._vote(round_)

    async def _vote(self, round_: Round) -> Vote:
        note_left_alone()
        key = round_.key
        if round_.coordinator != self._own:
            for tell in self._on_foreign:
                tell(round_)
        try:
            await self._make_ready(round_)
            return await self._vote_locked(key, round_)
        except Corrupt as damage:
            self._on_damaged(_damaged_in(round_, damage), str(damage))
            await self._forget_unvoted(key, round_.round_id, again=round_ if round_.has_pack else None)
            raise
        except MeshError:
            await self._forget_unvoted(key, round_.round_id, again=round_ if round_.has_pack else None)
            raise

    async def _make_ready(self, round_: Round) -> None:
        """Have what the round builds on looked at, if that is its first use."""
        if round_.kind is WriteKind.CREATE and await self._replicas.disk.store.load(round_.key) is None:
            self._replicas.note_new(round_.key)
        await self._replicas.ready(round_.key)
        if round_.fork_parent is not None:
            await self._replicas.ready(ReplicaKey(round_.home, round_.fork_parent))

    async def _vote_locked(self, key: ReplicaKey, round_: Round) -> Vote:
        replicas, disk = self._replicas, self._replicas.disk
        if (parent := round_.parent_key) is not None:
            await replicas.catch_up(parent, round_.fork_generation or Generation(0))
            if replicas.activity.is_damaged(parent):
                raise ReplicaBehind("the replica of the fork's parent is damaged and being replaced", node=self._own)
        async with replicas.locks.hold(key):
            if replicas.activity.is_damaged(key):
                raise ReplicaBehind("this replica is damaged and being replaced", node=self._own)
            for _ in range(rules.STORED_ROUNDS_MAX + 2):
                state = await replicas.load(key)
                if state is None and round_.kind is not WriteKind.CREATE:
                    replicas.report_behind(key, "no replica")
                    await disk.store.discard(key, round_.round_id)
                    return Vote(kind=VoteKind.REFUSED, generation=Generation(0), reason="no replica here")
                position = position_of(state)
                snapshot = None if state is None or not state.generation else await disk.reader.references(key)
                refs = {} if snapshot is None else snapshot.refs
                prepared = () if state is None else state.prepared
                is_far = round_.base_generation - position.generation > REPLAYED_ROUNDS_MAX
                will_fetch = is_far and self._is_repair_waiting(key)
                effects = await in_background(
                    len(round_.edits), rules.on_prepare, position, prepared, round_, refs, will_fetch=will_fetch
                )
                if any(isinstance(effect, rules.Grant) for effect in effects) and await replicas.lacks(
                    round_, snapshot
                ):
                    await disk.store.discard(key, round_.round_id)
                    return Vote(kind=VoteKind.REFUSED, generation=position.generation, reason="an object is not here")
                vote = await replicas.run(key, effects, position.generation)
                if vote is not None:
                    self._meter.count_vote(vote.kind.value)
                    if vote.kind is VoteKind.REFUSED and not _holds(state, round_.round_id):
                        await disk.store.discard(key, round_.round_id)
                        log.info("vote_refused", extra={"round": round_.round_id, "reason": vote.reason})
                    elif round_.has_pack and not any(isinstance(effect, rules.Journal) for effect in effects):
                        await disk.store.prepare(round_)  # drops what a second stream of the round brought
                    return vote
            raise Corrupt("the journal does not settle", repository=key.repository)

    async def _forget_unvoted(self, key: ReplicaKey, round_id: RoundId, *, again: Round | None = None) -> None:
        """Drop objects of a stream that led to no vote; of a round that was voted for through another stream (I3) only
        those that came `again`. Of a replica that cannot be read all go: what it promised goes with it.
        """
        async with self._replicas.locks.hold(key):
            try:
                state = await self._replicas.load(key)
            except Corrupt:
                state = None
            with suppress(Corrupt):  # behind the quarantine, which goes first
                if not _holds(state, round_id):
                    await self._replicas.disk.store.discard(key, round_id)
                elif again is not None:
                    await self._replicas.disk.store.prepare(again)

    # ------------------------------------------------------------ commit, abort

    async def commit(self, key: ReplicaKey, round_id: RoundId, generation: Generation) -> Generation:
        """Apply a published round; what it cannot reach is left to the repairer."""
        return await self._replicas.run_to_end("participant-commit", self.commit_to_end(key, round_id, generation))

    def begin_commit(self, key: ReplicaKey, round_id: RoundId, generation: Generation) -> None:
        """`commit` for a caller that does not wait for its end."""
        self._replicas.begin("participant-commit", self._commit_or_repair(key, round_id, generation))

    async def _commit_or_repair(self, key: ReplicaKey, round_id: RoundId, generation: Generation) -> None:
        try:
            await self.commit_to_end(key, round_id, generation)
        except MeshError as error:
            log.info("commit_failed_here", extra={"round": round_id, "error": str(error)})
            self._replicas.report_behind(key, reason_of(error))

    async def commit_own(self, round_: Round) -> None:
        """`commit_to_end` of a round that this node has led: its writer may be back already, and wait for it."""
        key = round_.key
        await self._replicas.settling.beside(key, self.commit_to_end(key, round_.round_id, round_.generation))

    async def commit_to_end(self, key: ReplicaKey, round_id: RoundId, generation: Generation) -> Generation:
        """`commit` for a task that is not to be cancelled."""
        note_left_alone()
        await self._replicas.ready(key)
        async with self._replicas.locks.hold(key):
            state = await self._replicas.load(key)
            if state is None:
                self._replicas.report_behind(key, "no replica")
                return Generation(0)
            effects = rules.on_commit(position_of(state), state.prepared, round_id, generation)
            await self._replicas.run(key, effects, state.generation)
            state = await self._replicas.load(key)
            if not self._replicas.activity.consistent_since_ms(key):
                self._replicas.report_behind(key, "may have rejoined")
            return Generation(0) if state is None else state.generation

    async def abort(self, key: ReplicaKey, round_id: RoundId) -> None:
        """Drop a round that will never be published."""
        await self._replicas.run_to_end("participant-abort", self._abort(key, round_id))

    async def _abort(self, key: ReplicaKey, round_id: RoundId) -> None:
        async with self._replicas.locks.hold(key):
            position = position_of(await self._replicas.load(key))
            await self._replicas.run(key, rules.on_abort(position, round_id), position.generation)
            if await self._replicas.load(key) is not None:
                # Perhaps for want of this replica's vote: one that was left out of the last round may not have heard so yet.
                self._replicas.report_behind(key, "may be listed")

    # ------------------------------------------------------------ for repair and verify

    async def describe(self, key: ReplicaKey, *, deep: bool) -> ReplicaDescription | None:
        """This node's replica in its own words; `deep` applies what is published, and reads everything from the disk again."""
        await (self._make_current(key) if deep else self._replicas.ready(key))
        state = await self._replicas.load(key)
        if state is None or state.is_deleted:
            return None
        # One that was left half filled has no references that could be read.
        names = (await self._replicas.disk.reader.snapshot(key)).names if state.generation else ()
        description = ReplicaDescription(
            node=self._own,
            generation=state.generation,
            round_id=state.round_id,
            refs_digest=state.refs_digest,
            ref_count=len(names),
            size_bytes=await self._replicas.disk.reader.size_bytes(key),
            prepared=tuple(known.round_id for known in state.prepared),
        )
        if not deep:
            return description
        async with self._replicas.locks.hold(key):
            state = await self._replicas.load(key)
            if state is None:
                return None
            digest = await self._replicas.disk.reader.digest_on_disk(key)
            snapshot = await self._replicas.disk.reader.snapshot(key)  # writes go on while the objects are read
        problems = await self._replicas.disk.reader.fsck(key)
        try:
            object_digest = await self._replicas.disk.reader.object_digest(key, snapshot)
        except Corrupt as damage:
            object_digest, problems = "", [damage.message, *problems]
        return ReplicaDescription(
            node=self._own,
            generation=state.generation,
            round_id=state.round_id,
            refs_digest=state.refs_digest,
            ref_count=len(snapshot.names),
            size_bytes=description.size_bytes,
            prepared=tuple(known.round_id for known in state.prepared),
            digest_on_disk=digest,
            object_digest=object_digest,
            problems=tuple(problems),
        )

    async def forget(self, keys: Sequence[ReplicaKey], *, is_look: bool) -> list[ReplicaKey]:
        """Those of some deleted repositories of which anything lies here; unless it `is_look`, the others' tombstones go."""
        return await self._replicas.disk.store.forget(keys, is_look=is_look)

    async def _make_current(self, key: ReplicaKey) -> None:
        """Apply what is published before another node compares or repairs itself with this replica: word of it may be late."""
        await self._replicas.ready(key)
        with suppress(MeshError):
            await self._replicas.catch_up(key)

    async def history(self, key: ReplicaKey, after: Generation) -> list[Round]:
        """Applied rounds after a generation, without a gap; a fork's first one with an edit for each reference."""
        await self._make_current(key)
        return await self.history_as_applied(key, after)

    async def history_as_applied(self, key: ReplicaKey, after: Generation) -> list[Round]:
        """`history` of a replica that is ready, for a caller that has seen to how far it is."""
        reader = self._replicas.disk.reader
        rounds = await reader.history(key, after, HISTORY_PAGE)
        if not rounds or not rounds[0].inherited:
            return rounds
        now = await reader.snapshot(key)
        since = await reader.history(key, rounds[0].generation, now.generation - rounds[0].generation)
        items = len(now.refs) + sum(len(one.edits) for one in since)
        first = await in_background(items, spell_out, rounds[0], since, now.refs)
        return [] if first is None or len(first.edits) > EDITS_MAX else [first, *rounds[1:]]

    async def missed(self, key: ReplicaKey, after: Generation) -> MissedRounds:
        """`history`, with the packs of a few small rounds."""
        self._replicas.activity.note_catch_up()
        rounds = await self.history(key, after)
        pushes = [one for one in rounds if one.has_pack] if is_replayable(rounds) else []
        try:
            packs = await self._replicas.disk.packs.pushed_packs(key, [tips_of(one) for one in pushes])
        except MeshError:  # the fetch that follows tells what is wrong
            return MissedRounds(rounds, {})
        return MissedRounds(rounds, {one.round_id: pack for one, pack in zip(pushes, packs, strict=True) if pack})

    async def snapshot(self, key: ReplicaKey) -> ReplicaSnapshot:
        """State and references at one generation, and all its rounds where they are few."""
        await self._make_current(key)
        async with self._replicas.locks.hold(key):
            state = await self._replicas.load(key)
            if state is None:
                raise RepositoryNotFound("no replica here", repository=key.repository)
            if not self._replicas.activity.consistent_since_ms(key):
                raise ReplicaBehind("this replica is not known to be consistent", generation=state.generation)
            snapshot = await self._replicas.disk.reader.snapshot(key)
        if snapshot.generation != state.generation:
            raise Corrupt("snapshot and state are at different generations", repository=key.repository)
        history: list[Round] = []
        if state.generation <= SHORT_HISTORY and len(snapshot.refs) <= FEW_REFS:
            with suppress(MeshError):  # whoever asks for it by itself is told
                history = await self._replicas.disk.reader.history(key, Generation(0), state.generation)
        return ReplicaSnapshot(state, snapshot, history, self._replicas.activity.serves_users())

    async def fetch_objects(
        self, key: ReplicaKey, wants: Sequence[ObjectId], haves: Sequence[ObjectId]
    ) -> AsyncIterator[bytes]:
        """Stream a pack for a peer's repair."""
        await self._replicas.ready(key)
        self._replicas.readers.note(key)
        if haves:
            with suppress(MeshError):
                await self._make_parent_current(key)
        chunks = self._replicas.readers.counted(key, self._replicas.disk.packs.pack_objects(key, wants, haves))
        async with aclosing(chunks) as source:  # type: ignore[type-var]
            async for chunk in source:
                yield chunk

    async def _make_parent_current(self, key: ReplicaKey) -> None:
        """Have all that is published of a fork's parent in its files: where git misses the tips that a peer has, it sends everything."""
        state = await self._replicas.load(key)
        if state is not None and state.fork_parent is not None:
            parent = ReplicaKey(key.home, parse_repository_id(state.fork_parent))
            await self._make_current(parent)
            await self._replicas.disk.reader.snapshot(parent)


def _holds(state: ReplicaState | None, round_id: RoundId) -> bool:
    """Whether a round is in the journal."""
    return state is not None and any(known.round_id == round_id for known in state.prepared)


def _damaged_in(round_: Round, damage: Corrupt) -> ReplicaKey:
    """Whose replica is damaged that a vote needed: of a fork it may be the parent's."""
    parent = round_.fork_parent
    if parent is not None and damage.fields.get("repository") == parent:
        return ReplicaKey(round_.home, parent)
    return round_.key
