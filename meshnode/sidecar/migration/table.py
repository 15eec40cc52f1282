"""Remembers what became of each repository of a migration, durably: a sidecar that is killed goes on where it was.

    queued -> copying -> holding -> moved -> undoing -> here again
                 ^          |
                 +----------+   busy, or a crash: nothing was answered from the cluster yet
    stayed: something is to be done first, and then `start` again

One entry a repository in the sidecar's own catalog, written before what it says is acted upon; that a copy has begun is written with its
id. Only `moved` and `undoing` lead requests to the cluster.
"""

from __future__ import annotations

import dataclasses
from collections import OrderedDict
from collections.abc import Iterable, Mapping
from dataclasses import asdict, field
from enum import Enum
from typing import Any, Final

from meshnode.base.errors import CatalogUnavailable, OutcomeUnknown
from meshnode.base.ids import RepositoryName, parse_repository_name
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.decoding import Fields, decode
from meshnode.core.formats import LEVEL_FIRST
from meshnode.core.keys import encode_json
from meshnode.engine.ground.ranges import read_all
from meshnode.ports import Catalog, Clock, Put

MOVES: Final = "migration/repositories/"
CONTROL: Final = "migration/control"
_WRITES_MAX: Final = 64
_AGAIN_MS: Final = 200


class State(Enum):
    """Where a repository is on its way."""

    QUEUED = "queued"
    COPYING = "copying"
    HOLDING = "holding"
    MOVED = "moved"
    STAYED = "stayed"
    UNDOING = "undoing"
    UNDONE = "undone"


IN_CLUSTER: Final = frozenset({State.MOVED, State.UNDOING})
UNDER_WAY: Final = frozenset({State.QUEUED, State.COPYING, State.HOLDING, State.UNDOING})


@dataclass(frozen=True, kw_only=True, slots=True)
class Move:
    """One repository of a migration."""

    name: RepositoryName
    state: State
    order: int
    """Smaller ones begin first."""
    request_key: str
    """Request key under which it is created in the cluster, so that a repetition makes no second one."""
    lender: str = ""
    """The repository whose objects it borrows, which is copied first."""
    repository_id: str = ""
    """Id of the copy in the cluster; "" where there is none yet."""
    may_have_copy: bool = False
    """It stayed without such an id, and what has its name in the cluster may be its copy."""
    refs_digest: str = ""
    """Digest of the references with which the repository moved."""
    size_bytes: int = 0
    held_ms: int = 0
    """How long pushes waited at the switch."""
    changed_at_ms: int = 0
    """Wall clock."""
    reason: str = ""
    """Why it stayed, or what it waits for."""
    notes: tuple[str, ...] = ()
    """What was left out, and what else is worth knowing."""
    modes: Mapping[str, int] = field(default_factory=dict)
    """Permissions to be given back to the folders of its references."""


_FIELDS: Final = dataclasses.fields(Move)


@dataclass(frozen=True, kw_only=True, slots=True)
class Control:
    """What holds for a migration as a whole."""

    is_paused: bool = False
    at_once: int = 4
    """Repositories copied at once."""
    bytes_per_s: int = 0
    """Rate of all copies together; 0: no bound."""


class MoveTable:
    """All moves, in memory and in the catalog."""

    def __init__(self, catalog: Catalog, clock: Clock) -> None:
        self._catalog = catalog
        self._clock = clock
        self.moves: dict[RepositoryName, Move] = {}
        self.under_way: OrderedDict[RepositoryName, Move] = OrderedDict()
        """Those of `moves` that something is still to be done for, by their turn."""
        self.control = Control()

    async def load(self) -> None:
        """Read what an earlier process has written. Raises CatalogUnavailable, Corrupt."""
        entries = await read_all(self._catalog, MOVES)
        moves = [decode(entry.value, "migration entry", _parse_move, key=entry.key) for entry in entries]
        self._believe(sorted(moves, key=lambda move: move.order))
        (control,) = await self._catalog.get([CONTROL])
        if control is not None:
            self.control = decode(control.value, "migration control", _parse_control)

    def is_in_cluster(self, name: str) -> bool:
        """Whether requests for the repository are the cluster's to answer."""
        move = self.moves.get(RepositoryName(name))
        return move is not None and move.state in IN_CLUSTER

    def has_held(self, name: RepositoryName) -> bool:
        """Whether a switch of that name has begun, and was not undone: else a hold on its place is another one's."""
        move = self.moves.get(name)
        return move is not None and bool(move.modes)

    async def put(self, *moves: Move) -> None:
        """Write down moves, then believe them. Raises CatalogUnavailable: not all were written."""
        for start in range(0, len(moves), _WRITES_MAX):
            some = moves[start : start + _WRITES_MAX]
            await self._write([Put(MOVES + move.name, _encode(move)) for move in some])
            self._believe(some)

    def note(self, move: Move) -> None:
        """Believe what a start would find out again by itself; the next `put` of the move writes it down."""
        self._believe([move])

    def _believe(self, moves: Iterable[Move]) -> None:
        for move in moves:
            self.moves[move.name] = self.under_way[move.name] = move
            if move.state is State.UNDOING:  # whoever takes a move back waits for it
                self.under_way.move_to_end(move.name, last=False)
            elif move.state not in UNDER_WAY:
                del self.under_way[move.name]

    async def set_control(self, control: Control) -> None:
        """Write down what holds for all. Raises CatalogUnavailable."""
        await self._write([Put(CONTROL, encode_json({"v": LEVEL_FIRST, **asdict(control)}))])
        self.control = control

    async def _write(self, puts: Iterable[Put]) -> None:
        """Write, and know whether it was written: where that was in doubt once, it is written again until it is certain.

        Nobody else writes these keys. Giving up in doubt could have a repository served from both places after a restart.
        """
        writes, is_in_doubt = list(puts), False
        while True:
            try:
                await self._catalog.transact([], writes)
                return
            except OutcomeUnknown:
                is_in_doubt = True
            except CatalogUnavailable:
                if not is_in_doubt:
                    raise
            await self._clock.sleep(_AGAIN_MS)


def _encode(move: Move) -> bytes:
    raw: dict[str, Any] = {one.name: getattr(move, one.name) for one in _FIELDS}
    modes = [f"{mode:o} {name}" for name, mode in move.modes.items()]
    return encode_json({"v": LEVEL_FIRST, **raw, "state": move.state.value, "notes": list(move.notes), "modes": modes})


def _parse_move(fields: Fields) -> Move:
    modes = (line.partition(" ") for line in fields.texts("modes"))
    return Move(
        name=fields.parsed("name", parse_repository_name),
        state=State(fields.text("state")),
        order=fields.number("order"),
        request_key=fields.text("request_key"),
        lender=fields.text("lender"),
        repository_id=fields.text("repository_id"),
        may_have_copy=fields.has("may_have_copy") and fields.truth("may_have_copy"),
        refs_digest=fields.text("refs_digest"),
        size_bytes=fields.number("size_bytes"),
        held_ms=fields.number("held_ms"),
        changed_at_ms=fields.number("changed_at_ms"),
        reason=fields.text("reason"),
        notes=tuple(fields.texts("notes")),
        modes={name: int(mode, 8) for mode, _, name in modes},
    )


def _parse_control(fields: Fields) -> Control:
    return Control(
        is_paused=fields.truth("is_paused"),
        at_once=fields.number("at_once"),
        bytes_per_s=fields.number("bytes_per_s"),
    )
