"""Small writes to one repository that wait together share a round: one vote, one fsync, one publish for all of them.

    write -> its objects are in memory, checked -> waits for the repository's write slot
    slot  -> room on the link (`links.py`) -> record and references, once -> each that waits is drafted by itself
          -> one pack, one round -> each has its answer

What stays as if each had a round to itself: what it may change, its request key, who asked, its answer.
Source: docs/PROTOCOL.md, "Shared rounds".
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from itertools import chain
from typing import Final

from meshnode.base.company import MET_MS, CompanyWait
from meshnode.base.contexts import on_behalf_of
from meshnode.base.crowds import Crowds
from meshnode.base.errors import Fenced, MeshError, Overloaded, RepositoryNotFound
from meshnode.base.fairness import has_room
from meshnode.base.ids import RepositoryName
from meshnode.base.waits import patience_s
from meshnode.config import LimitSettings
from meshnode.core.formats import SHARED_ROUNDS
from meshnode.core.round import ReplicaKey, Round, Share, shared_round_id
from meshnode.core.write import Finish, Outcome
from meshnode.engine.ground.records import Found, RecordAt
from meshnode.engine.ground.slots import RETRY_AFTER_MS
from meshnode.engine.replica.settling import is_settled
from meshnode.engine.write.links import Passage, link_is_full
from meshnode.engine.write.pack_admission import PackAdmission
from meshnode.engine.write.rounds import NameChange
from meshnode.engine.write.small_writes import WRITES_MAX, NeedsGit, SmallWrite, draft_round
from meshnode.engine.write.writer import Draft, Request, Writer
from meshnode.ports import SmallPush, WriteResult

log = logging.getLogger("meshnode.engine")

SMALL_BYTES_MAX: Final = 128 << 10
"""Largest pack that may always share a round with others: a hundred changed files."""
MEDIUM_BYTES_MAX: Final = 1 << 20
"""Largest one that may while there is `room_for` it: a picture, a new lock file. Git sends as much in one piece."""
SHARED_CHANGES_MAX: Final = 1_000
"""References that one write of a round may change."""
ROUND_BYTES_MAX: Final = 8 << 20
"""Most bytes of objects that one round brings; below `ports.JOINED_BYTES_MAX`."""
TURNS: Final = 25
GATHER_MS_MAX: Final = 60
"""How long writes that have met wait for more (`base/crowds.py`): those that the last round answered are on their way back."""
PAUSE_MS_MAX: Final = 4
"""How long a leader with nothing to do waits for the next of them: all who are there wait with it."""
FOUND_S_MAX: Final = 0.5
"""How long the record that a write has found on its coming may be its base. Later a catalog that has gone meanwhile is to refuse it, not
to leave its publish open."""
WAITING_MAX: Final = 1_000
"""Most writes that wait for one repository; each holds what `room_for` allows, and inflated what the store has room for."""


class SharedRounds:
    """The small writes that this node leads."""

    def __init__(self, writer: Writer, limits: LimitSettings) -> None:
        self._writer = writer
        self._limits = limits
        self._waiting: dict[ReplicaKey, list[SmallWrite]] = {}
        """Writes that wait for their round, for each repository that somebody is at work on."""
        self._crowds: Crowds[ReplicaKey] = Crowds(
            CompanyWait(turns=TURNS, time_ms_max=GATHER_MS_MAX), WRITES_MAX, pause_ms_max=PAUSE_MS_MAX
        )
        self.at_git: Final = PackAdmission(limits, is_second=True)
        """Places for small packs that git has to look at: they came in without one."""
        self._medium_bytes = 0
        self._met_s = -math.inf
        """When rounds of a repository last began beside those of another."""
        self._held_back: dict[ReplicaKey, list[asyncio.TimerHandle]] = {}
        """What ends the writes of a repository that waits for room on the link."""

    @property
    def is_allowed(self) -> bool:
        """Whether every node of the cluster knows such rounds."""
        return self._writer.membership.settings().allows(SHARED_ROUNDS)

    async def find(self, name: RepositoryName) -> Found:
        """The record for a write that this node is to lead. Raises as `Records.find`.

        Where rounds of several repositories have met of late it brings no base: the read in the slot is shared then, and
        lets those who came apart go on together.
        """
        key = self._writer.records.last_known_key(name)
        is_lone = self._is_calm() and key is not None and not self._crowds.company(key)
        return await self._writer.records.find_to_write(name, is_lone=is_lone)

    def _is_calm(self) -> bool:
        """Whether no rounds of several repositories have met of late."""
        return asyncio.get_running_loop().time() - self._met_s >= MET_MS / 1_000

    @contextmanager
    def room_for(self, size_bytes: int) -> Iterator[None]:
        """Hold room for a pack that is to travel with its round. Raises NeedsGit: there is none.

        Those that are not small have one round's bytes between them: what travels with a round has to come within the time for a vote.
        """
        counted_bytes = size_bytes if size_bytes > SMALL_BYTES_MAX else 0
        if self._medium_bytes + counted_bytes > ROUND_BYTES_MAX:
            raise NeedsGit
        self._medium_bytes += counted_bytes
        try:
            yield
        finally:
            self._medium_bytes -= counted_bytes

    async def write(self, key: ReplicaKey, write: SmallWrite) -> WriteResult | None:
        """Take a write through one of the next rounds; None where its draft found nothing to do.

        Raises:
            NeedsGit: nothing was done; its pack has to be taken in by git.
            MeshError: as `Writer.write`; and what the draft raised.
        """
        waiting = self._waiting.get(key)
        if waiting is None:
            if self._waiting:
                self._met_s = asyncio.get_running_loop().time()
            waiting = self._waiting[key] = []
            self._writer.site.supervisor.spawn_apart("shared-rounds", self._run(key, waiting))
        if len(waiting) >= WAITING_MAX and not has_room(
            len(waiting), sum(one.request.actor == write.request.actor for one in waiting), WAITING_MAX
        ):
            raise Overloaded("too many writes wait for this repository", retry_after_ms=RETRY_AFTER_MS)
        write.begin_by_s = asyncio.get_running_loop().time() + patience_s(self._limits.queue_wait_ms / 1_000)
        waiting.append(write)
        if key in self._held_back:
            self._held_back[key].append(_refuse_when_late(write))
        try:
            return await self._crowds.join(key, write.answer)
        finally:
            if write in waiting:
                waiting.remove(write)

    async def _run(self, key: ReplicaKey, waiting: list[SmallWrite]) -> None:
        """Round after round until nobody waits. One whose client has left is in the list until its own task runs again."""
        try:
            while not all(write.answer.done() for write in waiting):
                await self._crowds.gather(key, waiting, has_other_work=not self._is_calm())
                try:
                    async with self._writer.slots.hold(key):
                        await self._share(key, waiting)
                except MeshError as refusal:  # no slot, no catalog, no replica to lead with: the same for all
                    log.info("shared_round_refused", extra={"repository": key.repository, "error": str(refusal)})
                    _refuse(waiting, refusal)
        except BaseException as defect:
            _refuse(waiting, defect)
            raise
        finally:
            del self._waiting[key]

    async def _share(self, key: ReplicaKey, waiting: list[SmallWrite]) -> None:
        """One round of those that wait; whoever has to wait for the next one stays in `waiting`."""
        at = await self._base(key, waiting)
        if not waiting:
            return
        size_bytes = min(sum([write.pack.stored_bytes for write in waiting]), ROUND_BYTES_MAX)
        with self._writer.links.passage(at.partition.replicas, size_bytes) as passage:
            if not passage.take():
                await self._wait_for(key, passage, waiting)
                at = await self._base(key, waiting)
            await self._lead(key, at, waiting, passage)

    async def _base(self, key: ReplicaKey, waiting: Sequence[SmallWrite]) -> RecordAt:
        """What those who wait now are drafted on.

        For one that is alone, what it has found will do, unless the replica has heard of a round since: that was true during the
        write, so a refusal may rest on it; and the publish is conditional on all of it.
        """
        for write in waiting:
            write.is_late = False
        found = waiting[0].found if len(waiting) == 1 else None
        if (
            found is not None
            and found.base is not None
            and asyncio.get_running_loop().time() - found.asked_s <= FOUND_S_MAX
            and is_settled(await self._writer.replicas.load(key), found.record)
        ):
            return found.base
        return await self._writer.records.read(key)

    async def _wait_for(self, key: ReplicaKey, passage: Passage, waiting: Sequence[SmallWrite]) -> None:
        """Wait for room. A write whose caller would not see the end of its round is refused meanwhile. Raises Overloaded."""
        self._held_back[key] = [_refuse_when_late(write) for write in waiting]
        try:
            await passage.wait(waiting[0].request.actor)
        finally:
            for timer in self._held_back.pop(key):
                timer.cancel()

    async def _lead(self, key: ReplicaKey, at: RecordAt, waiting: list[SmallWrite], passage: Passage) -> None:
        writer = self._writer
        if at.record is not None:
            await writer.check_applied(key, at)
        if at.record is None or not at.record.is_live:
            raise RepositoryNotFound("the repository is deleted", repository=key.repository)
        snapshot = await writer.replicas.disk.reader.references(key)
        drafted = await draft_round(waiting, at, snapshot, min(passage.bytes_max, ROUND_BYTES_MAX))
        if not drafted:
            return
        writes = [write for write, _ in drafted]
        try:
            round_ = self._make_round(key, at, drafted)
            self._note(writes)
            with on_behalf_of(writes[0].context) if len(writes) == 1 else nullcontext():
                finish = await self._send(round_, at, writes, passage)
        except BaseException as error:
            _refuse(writes, error)
            if not isinstance(error, MeshError):
                raise
            return
        served = {write.request.actor for write in writes}
        waiting.sort(key=lambda one: one.request.actor in served)  # the next round may have room for one write only
        if finish.outcome is Outcome.PUBLISHED:
            writer.replicas.disk.packs.note_written(key, _packs_of(writes))
        for write, one in zip(writes, round_.writes(), strict=True):
            try:
                write.end(writer.result(one, finish))
            except Fenced as fenced:
                write.rounds_left, write.found = write.rounds_left - 1, None
                if write.rounds_left and not write.answer.done():
                    waiting.append(write)  # somebody else was faster, or the configuration changed: drafted anew
                else:
                    write.refuse(fenced)
            except MeshError as error:
                write.refuse(error)

    def _make_round(self, key: ReplicaKey, at: RecordAt, drafted: Sequence[tuple[SmallWrite, Draft]]) -> Round:
        writer, (first, draft) = self._writer, drafted[0]
        if len(drafted) == 1:
            return writer.make_round(key, writer.new_round_id(), at, draft, first.request)
        edits = tuple(chain.from_iterable(one.edits for _, one in drafted))
        together = replace(draft, edits=edits, has_pack=any(one.has_pack for _, one in drafted))
        round_ = writer.make_round(key, shared_round_id(writer.new_round_id()), at, together, Request("", ""))
        shares = [Share(write.request.request_key, write.request.actor, len(one.edits)) for write, one in drafted]
        return replace(round_, shares=tuple(shares))

    def _note(self, writes: Sequence[SmallWrite]) -> None:
        site = self._writer.site
        site.meter.count_writes(len(writes))
        for write in writes:
            write.on_deciding()
            site.meter.time_round("waited", (site.clock.monotonic_ms() - write.since_ms) / 1000)

    async def _send(self, round_: Round, at: RecordAt, writes: Sequence[SmallWrite], passage: Passage) -> Finish:
        """Bring what the writes bring to every replica, this node's first, and drive the round to its end."""
        writer, key = self._writer, round_.key
        async with writer.shipment(key, round_.round_id, round_.object_format, at.record) as shipment:
            if packs := _packs_of(writes):
                whole = writer.replicas.disk.packs.join(packs, round_.object_format)
                try:
                    await writer.replicas.disk.packs.take_whole(key, round_.round_id, round_.object_format, whole)
                    await shipment.bring(whole, passage)
                except BaseException:  # later not: this node may have voted, and the round be published
                    await writer.replicas.clean_up(writer.replicas.disk.store.discard(key, round_.round_id))
                    raise
            return await writer.driver.run(round_, at, shipment, NameChange())


def _packs_of(writes: Sequence[SmallWrite]) -> list[SmallPush]:
    """What brings objects."""
    return [write.pack for write in writes if write.pack.size_bytes]


def _refuse_when_late(write: SmallWrite) -> asyncio.TimerHandle:
    return asyncio.get_running_loop().call_at(write.begin_by_s, write.refuse, link_is_full())


def _refuse(writes: list[SmallWrite], error: BaseException) -> None:
    """Give all of them the same error; one that people are told, each as a copy of its own, since facts are added to it."""
    for write in writes:
        write.refuse(error.copy() if isinstance(error, MeshError) else error)
    writes.clear()
