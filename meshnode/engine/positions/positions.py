r"""Lets reads go by what their users have written, seen and been told, and keeps that before they are shown more.

    read    look up --> a replica at that position answers, without a word from the catalog
                    \-> unknown, slow, or no replica has it: a verified read
            --> what it shows is kept --> shown
    write   marked as under way --> written --> its generation is kept --> told

A user comes with the application that vouches for them: what it was told by an event holds for everyone it speaks for, and
what one of them sees is nobody else's.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from fnmatch import fnmatchcase
from functools import partial
from hashlib import sha256
from typing import Any, Final, TypeVar

from meshnode.base.errors import CatalogUnavailable, MeshError, OutcomeUnknown
from meshnode.base.ids import RepositoryName
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import ReadSettings
from meshnode.core.positions import (
    Seen,
    UserPosition,
    entry_advanced,
    format_position,
    parse_position,
    position_looked_up,
    position_shown,
    position_with_write,
    position_written,
)
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.records import Records
from meshnode.engine.ground.site import Site
from meshnode.engine.positions.changes import LOOK_UP, EntryChanges, Rule, parsed
from meshnode.engine.positions.look import Look
from meshnode.engine.positions.trust import PositionTrust
from meshnode.ports import Consistency, ConsistencyLevel, ReplicaState
from meshnode.ports.positions import PositionStore, PositionsUnavailable
from meshnode.telemetry.access import notes_here

log = logging.getLogger("meshnode.engine")

LOOK_MS: Final = 5
ARRIVAL_TURNS: Final = 8
"""Turns of the event loop that an answer takes from the socket to the task that waits for it."""
TELLING: Final = frozenset({"NOT_FOUND", "INVALID_ARGUMENT", "ABORTED", "ALREADY_EXISTS"})
"""Codes of errors that say something of how a repository stands."""

T = TypeVar("T")


@dataclass(frozen=True, kw_only=True, slots=True)
class WriteMark:
    """A write that is under way."""

    write: str
    user: str
    names: tuple[RepositoryName, ...]
    epoch: str | None = None
    """None: the store does not know of it."""
    entries: tuple[UserPosition, ...] = ()
    """Those of `names`, as marking left them."""


@dataclass(kw_only=True)
class UserPositions:
    """Positions of the users whose requests come in at this node."""

    site: Site
    store: PositionStore
    trust: PositionTrust
    settings: ReadSettings
    stand_of: Callable[[RepositoryName], Awaitable[Seen | None]]
    """Where this node's replica stands of what a name leads to, as far as is known here."""
    look_ms: int = LOOK_MS
    """How long a request waits for the store where it can do without."""

    def __post_init__(self) -> None:
        self._changes = EntryChanges(self.store, self.site.supervisor)

    def is_followed(self, name: RepositoryName) -> bool:
        """Whether reads of the repository go by positions."""
        settings = self.settings
        return settings.by == "position" or any(fnmatchcase(name, one) for one in settings.position_repositories)

    @property
    def are_kept(self) -> bool:
        """Whether anything is to be kept of what users see; where positions were never wanted, nothing is even looked at."""
        return self.trust.is_followed

    # ------------------------------------------------------------ reads

    async def read(
        self,
        subjects: tuple[str, ...],
        name: RepositoryName,
        attempt: Callable[[Consistency], Awaitable[T]],
        seen_in: Callable[[T], Seen | None],
        *,
        release: Callable[[T], Awaitable[None]] | None = None,
        is_continued: bool = False,
    ) -> T:
        """Have `attempt` read at the user's position, or verified where that cannot be; what it gives may be shown.

        `subjects`: the application that vouches for the user, and the user; none: nobody is known, and nothing is kept.
        `seen_in` tells where a result stands, None where it does not say; `release` lets go of a result that may not be shown.
        `is_continued`: the result may stand before what the user knows, so it establishes no position.

        Raises what the verified attempt raises.
        """
        if not subjects:
            return await attempt(Consistency())
        look = Look(subjects=subjects, name=name) if is_continued else await self.look(subjects, name)
        wanted = look.wanted if look.known and self.is_followed(name) else None
        if wanted is not None:
            try:
                result = await attempt(consistency_at(wanted))
            except MeshError as error:
                if error.fields.get("is_untouched") is False:
                    raise
                log.debug("position_not_met", extra={"repository": name, "error": str(error)})
            else:
                return await self._shown_result(look, result, seen_in, release)
        try:
            result = await attempt(Consistency())
        except MeshError as error:
            if error.code in TELLING:
                await self.show(look, None)
            raise
        return await self._shown_result(look, result, seen_in, release)

    async def _shown_result(
        self,
        look: Look,
        result: T,
        seen_in: Callable[[T], Seen | None],
        release: Callable[[T], Awaitable[None]] | None,
    ) -> T:
        if not self.are_kept:
            return result
        try:
            await self.show(look, seen_in(result))
        except BaseException:
            if release is not None:
                await release(result)
            raise
        return result

    async def look(self, subjects: tuple[str, ...], name: RepositoryName) -> Look:
        """Ask the store how far a user has come; it has a moment to answer.

        Where this node's replica stands is most likely what will be shown. The same request keeps that, so most reads make one.
        """
        nothing = Look(subjects=subjects, name=name)
        epoch = self.trust.believed_epoch()
        if epoch is None or not subjects:
            return nothing
        with _noted_wait():
            asking = await self._ask("position-look", lambda: self._look(epoch, subjects, name))
        if not asking.done():
            return replace(nothing, late=asking)
        is_answered = not asking.cancelled() and self.trust.believed_epoch() == epoch
        return (asking.result() or nothing) if is_answered else nothing

    async def show(self, look: Look, shown: Seen | None) -> None:
        """Keep what the user is about to see; None: it does not say where it stands.

        Raises:
            CatalogUnavailable: another node might go on showing something older, so it may not be shown.
        """
        if look.subjects and (shown is None or not look.covers(shown)):
            with _noted_wait():
                await self.trust.keep(partial(self._keep_shown, look, shown))

    async def tell(self, subject: str, told: Sequence[tuple[RepositoryName, Seen]]) -> None:
        """Keep what an event is about to tell a follower. Raises as `show`."""
        if told:
            await self.trust.keep(partial(self._keep_told, subject, told))

    async def _look(self, epoch: str, subjects: tuple[str, ...], name: RepositoryName) -> Look | None:
        reached = await self.stand_of(name) if self.is_followed(name) else None
        try:
            stored = await self.store.get(epoch, [entry_key(epoch, subject, name) for subject in subjects], reached)
            known = [
                (None if entry is None else parsed(entry)) or await self._begun(epoch, subject, name, entry)
                for subject, entry in zip(subjects, stored, strict=True)
            ]
        except PositionsUnavailable as error:
            self.trust.note_trouble(str(error))
            return None
        advanced = entry_advanced(stored[-1], reached)
        own = known[-1] if advanced is None or advanced == stored[-1] else parse_position(advanced)
        return Look(subjects=subjects, name=name, epoch=epoch, known=tuple(known), left=(*known[:-1], own))

    async def _begun(self, epoch: str, subject: str, name: RepositoryName, stored: bytes | None) -> UserPosition:
        """An entry that was not there, or could not be read."""
        fresh = self._fresh()
        found = await self._change(epoch, subject, name, lambda known: position_looked_up(known, fresh), stored=stored)
        assert found is not None
        return found

    async def _keep_shown(self, look: Look, shown: Seen | None, epoch: str) -> None:
        is_same, left = look.epoch == epoch, look.left_in(epoch)
        for number, subject in enumerate(look.subjects):
            known = look.known[number] if is_same else None
            if subject != look.subjects[-1] and (known is None or known.seen is not None or shown is None):
                continue  # an application's position grows by what it sees itself
            await self._shown(epoch, subject, look.name, known, shown, likely=left[number] if left else None)

    async def _keep_told(self, subject: str, told: Sequence[tuple[RepositoryName, Seen]], epoch: str) -> None:
        await asyncio.gather(*(self._shown(epoch, subject, name, None, seen) for name, seen in told))

    async def _shown(
        self,
        epoch: str,
        subject: str,
        name: RepositoryName,
        known: UserPosition | None,
        shown: Seen | None,
        *,
        likely: UserPosition | None = None,
    ) -> None:
        """Keep what is shown; `known` is the entry before the record was read, `likely` what it may be now."""
        birth, fresh = "" if known is None else known.birth, self._fresh()
        await self._change(
            epoch,
            subject,
            name,
            lambda position: position_shown(position, birth, shown, fresh),
            stored=LOOK_UP if likely is None else format_position(likely),
        )

    # ------------------------------------------------------------ writes

    async def write(
        self,
        subjects: tuple[str, ...],
        names: Sequence[RepositoryName],
        attempt: Callable[[], Awaitable[T]],
        written_in: Callable[[T], Seen | None],
    ) -> T:
        """Have `attempt` write, and keep what it wrote before the user is told. `names` are all that it may change.

        Raises what the attempt raises, or OutcomeUnknown where it cannot be made sure that everyone will show the write.
        """
        if not subjects:
            return await attempt()
        mark = await self.begin_write(subjects, names)
        try:
            result = await attempt()
        except MeshError as error:
            is_refused = error.nothing_written or error.fields.get("is_untouched") is True
            await (self.end_write(mark, None) if is_refused else self.leave_write(mark))
            raise
        await self.end_write(mark, written_in(result) if self.are_kept else None)
        return result

    async def begin_write(self, subjects: tuple[str, ...], names: Sequence[RepositoryName]) -> WriteMark:
        """Mark a write, so that no position is believed whatever becomes of it. Where that fails, its end makes up for it."""
        mark = WriteMark(write=self._fresh(), user=subjects[-1], names=tuple(dict.fromkeys(names)))
        epoch = self.trust.marked_epoch()
        if epoch is None:
            return mark
        with _noted_wait():
            marking = await self._ask("position-mark", lambda: self._mark(mark, epoch))
        entries = marking.result() if marking.done() and not marking.cancelled() else None
        marking.cancel()
        if entries is None:
            return mark
        return WriteMark(write=mark.write, user=mark.user, names=mark.names, epoch=epoch, entries=entries)

    async def end_write(self, mark: WriteMark, written: Seen | None) -> None:
        """Keep what a write came to, before its user is told. None: nothing was written, or no generation says what.

        Raises:
            OutcomeUnknown: another node might go on showing something older.
        """
        await self._told_of_write(partial(self._keep_written, mark, written))

    async def leave_write(self, mark: WriteMark) -> None:
        """Keep a write marked whose outcome nobody knows, before its user is told that. Raises as `end_write`."""
        await self._told_of_write(partial(self._keep_mark, mark))

    async def _told_of_write(self, write: Callable[[str], Awaitable[None]]) -> None:
        try:
            with _noted_wait():
                await self.trust.keep(write)
        except CatalogUnavailable as error:
            raise OutcomeUnknown(
                "it cannot be made sure that every node shows what became of the write; read again to see"
            ) from error

    async def _mark(self, mark: WriteMark, epoch: str) -> tuple[UserPosition, ...] | None:
        try:
            return tuple([await self._marked(mark, name, epoch) for name in mark.names])
        except PositionsUnavailable as error:
            self.trust.note_trouble(str(error))
            return None

    async def _keep_mark(self, mark: WriteMark, epoch: str) -> None:
        for name in mark.names:
            await self._marked(mark, name, epoch)

    async def _marked(self, mark: WriteMark, name: RepositoryName, epoch: str) -> UserPosition:
        fresh = self._fresh()
        found = await self._change(epoch, mark.user, name, lambda known: position_with_write(known, mark.write, fresh))
        assert found is not None
        return found

    async def _keep_written(self, mark: WriteMark, written: Seen | None, epoch: str) -> None:
        entries = mark.entries if mark.epoch == epoch else (None,) * len(mark.names)
        for name, marked in zip(mark.names, entries, strict=True):
            await self._written(mark, name, marked, written, epoch)

    async def _written(
        self, mark: WriteMark, name: RepositoryName, marked: UserPosition | None, written: Seen | None, epoch: str
    ) -> None:
        fresh = self._fresh()
        is_likely = marked is not None and mark.write in marked.writes  # then it changes, so the store is asked
        await self._change(
            epoch,
            mark.user,
            name,
            lambda known: position_written(known, mark.write, written, fresh),
            stored=format_position(marked) if marked is not None and is_likely else LOOK_UP,
        )

    # ------------------------------------------------------------ the store

    async def _ask(self, name: str, work: Callable[[], Coroutine[Any, Any, T]]) -> asyncio.Task[T]:
        """Give the store its moment. What has arrived by then is taken in, however late this node's own loop is.

        Whoever asks goes on in the next turn of the loop, where `asyncio.wait` takes one more: every read waits here.
        """
        loop = asyncio.get_running_loop()
        over = loop.create_future()

        def go_on() -> None:
            if not over.done():
                over.set_result(None)

        async def ask() -> T:
            try:
                return await work()
            finally:
                go_on()

        asking = self.site.supervisor.spawn(name, ask())
        moment = loop.call_later(self.look_ms / 1000, go_on)
        try:
            await over
        finally:
            moment.cancel()
        for _ in range(ARRIVAL_TURNS):
            if asking.done():
                break
            await asyncio.sleep(0)
        return asking

    def _fresh(self) -> str:
        return self.site.entropy.new_id()[:16]

    async def _change(
        self, epoch: str, subject: str, name: RepositoryName, rule: Rule, *, stored: bytes | None = LOOK_UP
    ) -> UserPosition | None:
        return await self._changes.change(epoch, entry_key(epoch, subject, name), rule, stored)


def open_positions(
    *,
    site: Site,
    store: PositionStore | None,
    records: Records,
    membership: ClusterMembership,
    settings: ReadSettings,
    load: Callable[[ReplicaKey], Awaitable[ReplicaState | None]],
) -> UserPositions | None:
    """Positions in a store; None where there is no store. They are followed once their `trust` is started. `load` reads the state
    of a replica of this node.
    """
    if store is None:
        return None
    trust = PositionTrust(
        site=site,
        store=store,
        records=records,
        membership=membership,
        is_wanted=lambda: settings.by == "position" or bool(settings.position_repositories),
    )

    async def stand_of(name: RepositoryName) -> Seen | None:
        key = records.last_known_key(name)
        try:
            state = None if key is None else await load(key)
        except MeshError:  # the read finds the same, and goes elsewhere
            return None
        return None if key is None or state is None else Seen(key.repository, state.generation)

    return UserPositions(site=site, store=store, trust=trust, settings=settings, stand_of=stand_of)


def consistency_at(wanted: Seen) -> Consistency:
    """What a read at a position asks of a replica."""
    return Consistency(ConsistencyLevel.AT_LEAST, wanted.generation, wanted.repository)


def entry_key(epoch: str, subject: str, name: RepositoryName) -> str:
    """Key of a user's position in what a name leads to: who reads the store finds neither. Redis puts a user on one shard."""
    return f"meshnode:{{{_hashed(epoch, subject)}}}:{_hashed(epoch, name)}"


@contextmanager
def _noted_wait() -> Iterator[None]:
    """Note how long the request that is served waits for the store inside."""
    notes, begun_s = notes_here(), time.perf_counter()  # a loop's own time may stand still for milliseconds
    try:
        yield
    finally:
        notes.store_ms += (time.perf_counter() - begun_s) * 1_000


def _hashed(epoch: str, text: str) -> str:
    return sha256(f"{epoch}\0{text}".encode()).hexdigest()[:32]
