"""Tells followers what was written, out of the rounds that replicas remember. Implements `ports.Events`.

    record moved on to g --> rounds after the last one told, from a consistent replica --> told in order
                             not remembered any more                                   --> a gap, and on from there

What replicas remember is read by `engine/replica/remembered_rounds.py`. Nothing is queued: a follower that is slow asks for
more rounds at once later.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import MeshError, Overloaded
from meshnode.base.ids import Generation, RepositoryId, RepositoryName
from meshnode.core.record import Record
from meshnode.core.round import Round, WriteKind
from meshnode.core.soft_delete import is_soft_deleted, name_before_delete
from meshnode.engine.replica.remembered_rounds import RememberedRounds
from meshnode.engine.replica.repository_positions import Follower, PositionsTable
from meshnode.ports import Change, Deleted, Event, Gap, Heartbeat, InitialPositions, RepositoryPosition, Scope

log = logging.getLogger("meshnode.engine")

FOLLOWERS_MAX: Final = 1_000
RETRY_MS: Final = 500
"""Pause before replicas that could not tell are asked again."""


class Feed:
    """Follows committed writes for callers of this node."""

    def __init__(
        self,
        *,
        table: PositionsTable,
        remembered: RememberedRounds,
    ) -> None:
        self._table = table
        self._remembered = remembered
        self._followers: set[Follower] = set()
        self._is_closing = False

    def close(self) -> None:
        """End every watch after what it is telling. Idempotent."""
        self._is_closing = True
        for follower in self._followers:
            follower.wake()

    async def watch(
        self, scope: Scope, resume: Mapping[RepositoryId, Generation] | None, heartbeat_ms: int
    ) -> AsyncIterator[Event]:
        """Events of the scope."""
        if self._table.follower_count >= FOLLOWERS_MAX:
            raise Overloaded("too many follow changes at this node", retry_after_ms=1_000, followers_max=FOLLOWERS_MAX)
        follower = Follower()
        self._followers.add(follower)
        now_s = asyncio.get_running_loop().time
        told_s = now_s()
        try:
            with self._table.following(follower):
                await self._table.until_complete()
                told = _Told(scope, dict(resume or {}))
                follower.moved.clear()  # every record is looked at now; what moves from here on is noted again
                follower.ended.clear()
                records = list(self._table.records.values())
                if resume is None:
                    yield InitialPositions(await in_background(len(records), told.begin, records))
                else:
                    await self._note_missed(follower, told, records)
                del records  # or they would stay for as long as the stream does
                while not self._is_closing:
                    stuck: list[RepositoryId] = []
                    while follower.moved and not self._is_closing:
                        repository = next(iter(follower.moved))
                        del follower.moved[repository]
                        events = await self._news(follower, told, repository)
                        if events is None:
                            stuck.append(repository)
                            continue
                        for event in events:
                            if told.take(event):
                                yield event
                                told_s = now_s()
                        if events:
                            follower.moved[repository] = None  # rounds come a page at a time
                    follower.moved.update(dict.fromkeys(stuck))
                    # What moves elsewhere wakes the follower too, and one repository that nobody can tell of goes on being tried:
                    # neither is a sign of life.
                    left_s = told_s + heartbeat_ms / 1000 - now_s()
                    await self._wait(follower, min(left_s, RETRY_MS / 1000) if stuck else left_s)
                    if now_s() >= told_s + heartbeat_ms / 1000 and not self._is_closing:
                        self._table.check_current()
                        yield Heartbeat()
                        told_s = now_s()
        finally:
            self._followers.discard(follower)

    async def _note_missed(self, follower: Follower, told: _Told, records: Sequence[Record]) -> None:
        """Have a follower that resumes look at what has moved since, and at what is no more."""
        missed, unknown = await in_background(len(records) + told.count, told.missed, records)
        for repository in missed:
            follower.note(repository)
        self._table.ask_about(follower, unknown)

    async def _wait(self, follower: Follower, time_s: float) -> None:
        """Wait until something moves, for `time_s` at most. Raises CatalogUnavailable: nothing will be heard of any more."""
        if self._is_closing:
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(time_s):
                await follower.wait()
        if not follower.moved and not self._is_closing:
            self._table.check_current()

    async def _news(
        self, follower: Follower, told: _Told, repository: RepositoryId
    ) -> Sequence[Change | Deleted | Gap] | None:
        """What a follower is to be told next of a repository, if anything; None where nobody can tell just now."""
        record = follower.ended.get(repository, self._table.records.get(repository))
        if record is not None and told.is_news(record):
            return await self._events(record, told.after(repository))
        if repository in follower.ended:
            if record is None and told.knows(repository):  # nobody knows its name and last generation any more
                return [
                    Deleted(RepositoryPosition(repository, RepositoryName(""), Generation(told.after(repository) + 1)))
                ]
            del follower.ended[repository]
            told.let_go(repository)
        return []

    async def _events(self, record: Record, after: Generation) -> Sequence[Change | Deleted | Gap] | None:
        """What was written after a generation, a page of it; None where nobody can tell just now."""
        is_forgotten = False
        for node in self._remembered.sources(record):
            try:
                rounds, reached = await self._remembered.read(node, record, after)
            except MeshError as error:
                log.info("feed_source_failed", extra={"peer": node, "error": str(error)})
                continue
            if rounds:
                return [Change(_as_told(round_)) for round_ in rounds]
            is_forgotten |= reached
        name = name_before_delete(record.repository, record.name)
        position = RepositoryPosition(record.repository, name, record.generation)
        if not record.is_live:
            return [Deleted(position)]
        return [Gap(position, after)] if is_forgotten else None


def _as_told(round_: Round) -> Round:
    """What a round is to users: a repository that is kept under another name is deleted."""
    if not is_soft_deleted(round_.repository, round_.name):
        return round_
    return replace(round_, kind=WriteKind.DELETE, name=name_before_delete(round_.repository, round_.name))


class _Told:
    """What a follower was told of each repository."""

    def __init__(self, scope: Scope, generations: Mapping[RepositoryId, Generation]) -> None:
        self._scope = scope
        self._generations = dict(generations)
        self._known = set(generations)
        """Repositories the follower has heard of, and so must hear the end of."""

    def begin(self, records: Iterable[Record]) -> tuple[RepositoryPosition, ...]:
        """Take everything as told that stands now; the positions of the scope, by name."""
        found = []
        for record in records:
            if record.is_live and self._scope.has(record.repository, record.name):
                self._generations[record.repository] = record.generation
                self._known.add(record.repository)
                found.append(RepositoryPosition(record.repository, record.name, record.generation))
        return tuple(sorted(found, key=lambda position: position.name))

    @property
    def count(self) -> int:
        """How many repositories something was told of."""
        return len(self._generations)

    def missed(self, records: Sequence[Record]) -> tuple[list[RepositoryId], list[RepositoryId]]:
        """Those of which there is something to tell, and those that the follower knows and that are not among them at all."""
        unknown = self._known.difference(record.repository for record in records)
        return [record.repository for record in records if self.is_news(record)], sorted(unknown)

    def knows(self, repository: RepositoryId) -> bool:
        """Whether the follower has heard of it, and not of its end."""
        return repository in self._known

    def let_go(self, repository: RepositoryId) -> None:
        """Keep nothing of one that will never move again."""
        self._generations.pop(repository, None)
        self._known.discard(repository)

    def is_news(self, record: Record) -> bool:
        """Whether the follower wants to hear of a record that stands like this."""
        if record.generation <= self.after(record.repository):
            return False
        if record.repository in self._known:
            return True
        return record.is_live and self._scope.has(record.repository, record.name)

    def after(self, repository: RepositoryId) -> Generation:
        """The generation up to which everything was told."""
        return self._generations.get(repository, Generation(0))

    def take(self, event: Change | Deleted | Gap) -> bool:
        """Note an event as told; False for one that is none of the follower's business."""
        if isinstance(event, Change):
            repository, name, generation = event.round.repository, event.round.name, event.round.generation
            is_end = event.round.kind is WriteKind.DELETE
        else:
            position = event.position
            repository, name, generation = position.repository, position.name, position.generation
            is_end = isinstance(event, Deleted)
        self._generations[repository] = generation
        is_followed = self._scope.has(repository, name)
        is_wanted = is_followed or repository in self._known
        if is_followed and not is_end:
            self._known.add(repository)
        else:
            self._known.discard(repository)
        return is_wanted
