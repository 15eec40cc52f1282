"""Decides what is known of how far a user has come in a repository, and when that may be believed.

    no entry, no repository in it, or a write under way   --> unknown: a verified read
    generation 17 of a repository                         --> any replica that has got there may answer

Everyone changes an entry by naming all that it replaces, and a generation in it only grows, so a change that lands long after
it was given up either raises it or does nothing. (None may take effect twice.) An entry that was lost is made anew with another `birth`; who looked before the loss cannot
establish a position in it, since it may have seen less than what was lost said.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final, NamedTuple

from meshnode.base.errors import Corrupt, InvalidRequest
from meshnode.base.ids import Generation, RepositoryId, parse_repository_id
from meshnode.base.quick_dataclass import dataclass

WRITES_MAX: Final = 32
"""Writes of one user to one repository that are kept apart; with more, the entry stays unknown until it expires."""
MANY: Final = "many"


class Seen(NamedTuple):
    """What somebody was shown or told: a generation of a repository."""

    repository: RepositoryId
    generation: Generation


@dataclass(frozen=True, slots=True)
class UserPosition:
    """What the store holds for a user and the name of a repository."""

    birth: str
    """Made up when the entry was made."""
    seen: Seen | None = None
    """The newest that the user wrote, saw or was told; None: not known."""
    writes: tuple[str, ...] = ()
    """Writes of the user that may still take effect."""

    @property
    def believed(self) -> Seen | None:
        """The position that the user's next read may stand on; None: only a verified read will do."""
        return None if self.writes else self.seen


def position_looked_up(known: UserPosition | None, fresh: str) -> UserPosition:
    """The entry after a look by a read that may establish a position in it. `fresh` is an id that nobody has used."""
    return known or UserPosition(fresh)


def position_shown(known: UserPosition | None, birth: str, shown: Seen | None, fresh: str) -> UserPosition | None:
    """The entry before its user is shown something; None: there is to be none, which is as good as unknown.

    `birth` is that of the entry which a verified read has looked at before it read the record; "" where there was no such
    look. `shown` None: nobody knows where the answer stands.
    """
    if known is None:
        return None
    if shown is not None and known.seen is not None and known.seen.repository == shown.repository:
        return replace(known, seen=max(known.seen, shown))
    if shown is not None and known.seen is None and known.birth == birth:
        return replace(known, seen=shown)
    return UserPosition(fresh, writes=known.writes) if known.writes else None


def entry_advanced(stored: bytes | None, reached: Seen | None) -> bytes | None:
    """An entry as the store holds it, with the generation `reached` where it has an older one of that repository.

    It establishes nothing, so it may be done at any time and any number of times; stores do it while they look an entry up.
    """
    if stored is None or reached is None:
        return stored
    try:
        known = parse_position(stored)
    except Corrupt:
        return stored
    if known.seen is None or known.seen.repository != reached.repository or known.seen >= reached:
        return stored
    return format_position(UserPosition(known.birth, reached, known.writes))


def position_with_write(known: UserPosition | None, write: str, fresh: str) -> UserPosition:
    """The entry while a write of its user is under way."""
    known = known or UserPosition(fresh)
    if write in known.writes or MANY in known.writes:
        return known
    return replace(known, writes=(*known.writes, write if len(known.writes) < WRITES_MAX else MANY))


def position_written(known: UserPosition | None, write: str, written: Seen | None, fresh: str) -> UserPosition | None:
    """The entry before its user is told how a write ended; `written` None: by nothing that a position could say.

    It establishes none: a repetition tells the generation of the first time, and its user may have seen later ones.
    """
    if known is None:
        return None
    others = tuple(one for one in known.writes if one != write)
    return position_shown(replace(known, writes=others), "", written, fresh)


def format_position(position: UserPosition) -> bytes:
    """The entry as the store holds it: birth, repository or "-", generation, writes."""
    repository, generation = position.seen or ("-", 0)
    return " ".join((position.birth, repository, str(generation), *position.writes)).encode()


def parse_position(stored: bytes) -> UserPosition:
    """The entry of its text. Raises Corrupt."""
    try:
        birth, repository, generation, *writes = stored.decode("ascii").split(" ")
        number = Generation(int(generation))
        seen = None if repository == "-" else Seen(parse_repository_id(repository), number)
    except (ValueError, InvalidRequest) as error:
        raise Corrupt("a user's position cannot be read", stored=repr(stored[:100])) from error
    return UserPosition(birth, seen, tuple(writes))
