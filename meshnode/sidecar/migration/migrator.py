"""Brings repositories into a cluster, some at a time, in the order in which they were asked for.

    look -> copy while it lives -> catch up until little is missing -> switch -> the next one
             ^                                                        |
             +------------- somebody writes, the cluster is away -----+

What is under way lies in the table (`table.py`): a start takes it up where it was. A repository that cannot move stays, with the
reason, and keeps no other from moving.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Collection, Sequence
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import (
    CatalogUnavailable,
    DeadlineExceeded,
    Draining,
    Hindered,
    InvalidRequest,
    MeshError,
    NotFound,
    OutcomeUnknown,
    Overloaded,
    PeerUnavailable,
    QuorumLost,
    ReadOnly,
    RefConflict,
    ReplicaBehind,
    RepositoryExists,
    is_beyond_limit,
)
from meshnode.base.ids import RepositoryName
from meshnode.core.refs import digest_of
from meshnode.engine.ground.supervisor import Supervisor
from meshnode.git.disk.files import on_disk
from meshnode.git.disk.layout import alternates_of
from meshnode.git.process.command import GitCommands
from meshnode.ports import Clock, Entropy
from meshnode.sidecar.foreign.hold import LEFT_BEHIND, find_late, give_back, is_held, sync_given_back
from meshnode.sidecar.foreign.places import Place, Places
from meshnode.sidecar.foreign.refs import read_references
from meshnode.sidecar.foreign.repositories import usable_name
from meshnode.sidecar.foreign.view import View, Views
from meshnode.sidecar.migration.copier import Copier
from meshnode.sidecar.migration.copies import Copies
from meshnode.sidecar.migration.survey import Surveyor, check_no_obstacle, content_of, second_names
from meshnode.sidecar.migration.switch import PUSH_WAIT_MS, Switch
from meshnode.sidecar.migration.table import IN_CLUSTER, UNDER_WAY, Control, Move, MoveTable, State
from meshnode.telemetry.logs import logger

_LOG: Final = logger("meshnode.migration")

LITTLE: Final = 50
"""References that are brought at the switch itself; more of them are brought before, while pushes go on."""
SMALL_BYTES_MAX: Final = 1 << 20
SMALL_PER_PLACE: Final = 16
"""Small repositories that count as one of those that are copied at once: the cluster writes what comes together with much less work."""
CATCH_UP_MAX: Final = 10
AGAIN_MS: Final = (100, 200, 500, 1_000, 2_000, 5_000)
"""Waits before what failed for the moment is tried again; the last one goes on."""
PUSH_WAIT_MS_MAX: Final = 10_000
"""Longest wait of pushes for a switch: where they follow each other without a gap, each attempt lets them wait twice as
long as the one before."""
ATTEMPTS_MAX: Final = 200
"""Attempts at the switch, and at a cluster that does not answer: a quarter of an hour, then the repository stays where
it is."""
FOR_THE_MOMENT: Final = (
    Overloaded, PeerUnavailable, Draining, Hindered, QuorumLost, ReadOnly, ReplicaBehind, DeadlineExceeded, OutcomeUnknown,
    CatalogUnavailable, RefConflict,
)  # fmt: skip


class Migrator:
    """Runs a migration."""

    def __init__(
        self,
        *,
        table: MoveTable,
        places: Places,
        views: Views,
        commands: GitCommands,
        copier: Copier,
        copies: Copies,
        switch: Switch,
        supervisor: Supervisor,
        clock: Clock,
        entropy: Entropy,
    ) -> None:
        self.table = table
        self._places = places
        self._views = views
        self._commands = commands
        self._copier = copier
        self._copies = copies
        self._switch = switch
        self._supervisor = supervisor
        self._clock = clock
        self._entropy = entropy
        self._running: set[RepositoryName] = set()
        self._small: set[RepositoryName] = set()
        """Those of `_running` that have turned out to be small."""
        self._changed = asyncio.Event()

    async def start(self) -> None:
        """Take up what an earlier process left, as the table has it, and go on with it. Raises CatalogUnavailable."""
        await self.give_back_interrupted()
        self._supervisor.keep("migration", self._run_forever)

    async def give_back_interrupted(self) -> None:
        """Let people write again where a switch has not come to its end; none may be running."""
        for move in list(self.table.moves.values()):
            if move.state not in IN_CLUSTER and self.table.has_held(move.name):
                place = await on_disk(self._find_readable, move.name)
                if place is not None:
                    await self._give_back(move, place)

    async def _give_back(self, move: Move, place: Place) -> None:
        """Have the place of a repository that has not moved free. Raises InvalidRequest: another move holds it."""
        if await on_disk(is_held, place.path):
            if not self.table.has_held(move.name):
                raise InvalidRequest(LEFT_BEHIND)
            await on_disk(give_back, place.path, move.modes)
            _LOG.warning("interrupted_switch_given_back", repository=move.name)

    # ------------------------------------------------------------ orders

    async def add(self, names: Collection[RepositoryName], control: Control) -> list[Move]:
        """Have repositories moved: these, or all that there are. Those that have moved are left alone.

        Raises:
            NotFound: there is no repository of a name. CatalogUnavailable.
        """
        places = {place.name: place for place in await on_disk(self._find, names)}
        if missing := sorted(set(names) - places.keys()):
            raise NotFound("there is no such repository", name=missing[0], missing=len(missing))
        seconds = await on_disk(second_names, places.values())
        lenders = await on_disk(_lenders, [place for place in places.values() if place.name not in seconds])
        order = max((move.order for move in self.table.moves.values()), default=0)
        wanted: list[Move] = []
        for number, name in enumerate(sorted(places, key=lambda name: (name in lenders, name.encode())), order + 1):
            known = self.table.moves.get(RepositoryName(name))
            if known is not None and known.state in IN_CLUSTER | UNDER_WAY:
                continue
            fresh = known or Move(
                name=RepositoryName(name), state=State.QUEUED, order=number, request_key=self._entropy.new_id()
            )
            state, reason = (State.STAYED, seconds[name].text) if name in seconds else (State.QUEUED, "")
            wanted.append(replace(fresh, state=state, order=number, lender=lenders.get(name, ""), reason=reason))
        await self.table.put(*wanted)
        await self.set_control(control)
        return [move for move in wanted if move.state is State.QUEUED]

    async def set_control(self, control: Control) -> None:
        """Pause, resume, or go at another rate. Raises CatalogUnavailable."""
        await self.table.set_control(control)
        self._changed.set()

    async def undo(self, names: Collection[RepositoryName]) -> list[Move]:
        """Have repositories served from their old place again, with what was pushed since.

        Raises:
            InvalidRequest: one has not moved. CatalogUnavailable.
        """
        moves = []
        for name in names:
            move = self.table.moves.get(name)
            if move is not None and move.state is State.UNDONE:  # asked for again, with others that failed
                continue
            if move is None or move.state not in IN_CLUSTER:
                raise InvalidRequest("the repository has not moved", name=name)
            moves.append(replace(move, state=State.UNDOING))
        await self.table.put(*moves)
        self._changed.set()
        return moves

    def as_told(self, move: Move) -> Move:
        """For people an undo goes on after it is written down, until other programs can write again."""
        return replace(move, state=State.UNDOING) if move.state is State.UNDONE and move.name in self._running else move

    async def find_late(self, moves: Sequence[Move]) -> list[list[str]]:
        """For each, the references that another program made in the old place after the switch."""

        def find(move: Move) -> list[str]:
            place = self._find_readable(move.name) if move.state is State.MOVED else None
            return [] if place is None else find_late(place.path)

        return await on_disk(lambda: [find(move) for move in moves])

    def _find_readable(self, name: RepositoryName) -> Place | None:
        """For what goes through all repositories: one whose old place fails is passed over."""
        try:
            return self._places.find(name)
        except OSError as error:
            _LOG.warning("old_place_unreadable", repository=name, error=str(error))
            return None

    def _find(self, names: Collection[RepositoryName]) -> list[Place]:
        if not names:
            return [place for place in self._places.walk() if usable_name(place.name) is not None]
        return [place for name in names if (place := self._places.find(name)) is not None]

    # ------------------------------------------------------------ the work

    async def _run_forever(self) -> None:
        self._running.clear()
        self._small.clear()
        while True:
            self._changed.clear()
            for move in self._next():
                self._running.add(move.name)
                self._supervisor.spawn("migration-repository", self._run(move))
            await self._changed.wait()

    def _next(self) -> Sequence[Move]:
        """What may begin now."""
        control = self.table.control
        room = control.at_once - len(self._running - self._small) - math.ceil(len(self._small) / SMALL_PER_PLACE)
        waiting = (
            move
            for move in self.table.under_way.values()
            if move.state is State.UNDOING or not control.is_paused
            if move.name not in self._running and self._is_its_turn(move)
        )
        return list(islice(waiting, max(0, room)))

    def _is_its_turn(self, move: Move) -> bool:
        """Who borrows objects waits until the lender's copy is there, or will not be."""
        lender = self.table.moves.get(RepositoryName(move.lender))
        if lender is None or lender.repository_id or lender.state not in UNDER_WAY:
            return True
        return lender.order > move.order  # two that borrow from each other

    async def _run(self, move: Move) -> None:
        """Bring one repository to an end, or keep it for the next turn where a pause or a stop comes first."""
        try:
            await self._persist(move)
        except MeshError as error:
            _LOG.warning("repository_stays", repository=move.name, error=str(error))
            known = self.table.moves[move.name]
            state = State.MOVED if known.state is State.UNDOING else State.STAYED
            may_have_copy = await self._copies.may_have_unnoted(known, error)
            try:
                await self.table.put(replace(known, state=state, reason=str(error), may_have_copy=may_have_copy))
            except CatalogUnavailable:  # it will be taken up again, but not at once
                await self._clock.sleep(AGAIN_MS[-1])
        finally:
            self._running.discard(move.name)
            self._small.discard(move.name)
            self._changed.set()

    async def _persist(self, move: Move) -> None:
        """One attempt after the other, while it fails for the moment only."""
        for attempt in range(ATTEMPTS_MAX):
            move = self.table.moves[move.name]
            if self.table.control.is_paused and move.state is not State.UNDOING:
                return
            try:
                await self._attempt(move, wait_ms=min(PUSH_WAIT_MS << min(attempt, 10), PUSH_WAIT_MS_MAX))
                return
            except FOR_THE_MOMENT as error:
                if attempt + 1 == ATTEMPTS_MAX or is_beyond_limit(error):
                    raise
                known = self.table.moves[move.name]
                if known.reason != str(error):
                    _LOG.info("repository_waits", repository=move.name, error=str(error))
                    state = State.COPYING if known.state is State.HOLDING else known.state
                    await self.table.put(replace(known, state=state, reason=str(error)))
            await self._clock.sleep(AGAIN_MS[min(attempt, len(AGAIN_MS) - 1)])

    async def _attempt(self, move: Move, *, wait_ms: int) -> None:
        place = await on_disk(self._places.find, move.name)
        if place is None:
            raise NotFound("it is not in its old place any more")
        if move.state is State.UNDOING:
            await self._switch.back(move, await self._views.open(place.path))
        await self._give_back(move, place)
        if move.state in {State.UNDOING, State.UNDONE}:
            await on_disk(sync_given_back, place.path)
            # Without modes it has no claim to a later hold.
            await self.table.put(replace(self.table.moves[move.name], modes={}, reason=""))
            return
        if move.repository_id and not await self._copies.has_one(move):  # what has the name there is somebody else's
            move = replace(move, repository_id="", request_key=self._entropy.new_id())
            await self.table.put(move)
        copied = "" if move.repository_id else await self._copy(move, place)
        view = await self._views.open(place.path)
        if not (copied and move.name in self._small):  # else it was copied a moment ago
            copied = await self._catch_up(move, view, copied)
        moved = await self._switch.there(self.table.moves[move.name], view, wait_ms=wait_ms, copied=copied)
        _LOG.info("repository_moved", repository=move.name, held_ms=moved.held_ms)

    async def _catch_up(self, move: Move, view: View, copied: str) -> str:
        """Bring what was pushed meanwhile, until that is little or gets no less; the digest `copied` where nothing was, else none."""
        before = math.inf
        for _ in range(CATCH_UP_MAX):
            content = content_of(await read_references(self._commands, view))
            if await in_background(len(content.refs), digest_of, content.refs) == copied:
                break
            copied = ""
            brought = await self._copier.bring(move.name, view, content)
            if not LITTLE < brought < before:
                break
            before = brought
        return copied

    async def _copy(self, move: Move, place: Place) -> str:
        """Create it in the cluster; the digest of the references that it has there, none where that must be asked for."""
        survey = await Surveyor(self._views, self._commands).look(place, are_objects_read=True)
        if survey.size_bytes <= SMALL_BYTES_MAX and not survey.borrows_from:
            self._small.add(move.name)
            self._changed.set()
        notes = tuple(note.text for note in survey.notes if not note.is_obstacle)
        move = replace(move, state=State.COPYING, size_bytes=survey.size_bytes, notes=notes)
        self.table.note(move)
        check_no_obstacle(survey.notes)
        assert survey.content is not None
        assert survey.view is not None
        lender = self.table.moves.get(RepositoryName(move.lender))
        source = lender.name if lender is not None and await self._copies.has_one(lender) else None
        try:
            made = await self._copier.create(move, survey.view, survey.content, source)
        except RepositoryExists as error:
            raise RepositoryExists("the cluster has another repository of that name; rename one of them") from error
        move = replace(move, repository_id=made.id, may_have_copy=False)
        await self.table.put(move)
        self._changed.set()  # who borrows from it may begin
        return made.refs_digest if made.generation == 1 else ""  # else an earlier attempt made it, and it may be gone


def _lenders(places: Sequence[Place]) -> dict[str, str]:
    """For each repository that borrows objects of another one of these: that one."""
    by_objects: dict[Path, str] = {}
    borrowing: list[tuple[Place, list[Path]]] = []
    for place in places:
        by_objects[(place.path / "objects").resolve()] = place.name
        if found := alternates_of(place.path.resolve()):
            borrowing.append((place, [objects.resolve() for objects in found]))
    found_lenders = {}
    for place, objects in borrowing:
        lender = next((by_objects[path] for path in objects if path in by_objects), place.name)
        if lender != place.name:
            found_lenders[place.name] = lender
    return found_lenders
