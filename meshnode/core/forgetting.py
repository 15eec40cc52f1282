"""Tells which tombstones are old. A record has no time in it, so the catalog notes now and then how far its revisions have got.

milestones: (time, revision) ... --> the newest one that is old enough --> dead records that were last written up to it
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.decoding import Fields, decode
from meshnode.core.formats import LEVEL_FIRST
from meshnode.core.keys import encode_json

MILESTONES: Final = 10
"""So many are noted in the time that tombstones are kept, which stay up to that part longer."""


@dataclass(frozen=True, slots=True)
class Milestone:
    """At this time (wall clock) the catalog had reached this revision."""

    at_ms: int
    revision: int


@dataclass(frozen=True, kw_only=True, slots=True)
class Forgetting:
    """The catalog's entry. Older programs do not read it."""

    milestones: tuple[Milestone, ...] = ()
    """Those that nothing was forgotten by yet, oldest first."""
    forgotten: int = 0
    """Records that were last written up to this revision may be gone; 0: none is."""

    def due(self, now_ms: int, kept_ms: int) -> Milestone | None:
        """The newest milestone that is old enough."""
        return next((one for one in reversed(self.milestones) if now_ms - one.at_ms >= kept_ms), None)

    def noting(self, now: Milestone, kept_ms: int) -> Forgetting:
        """The same with another milestone, where it is time for one; of those that are old enough only the newest stays."""
        if self.milestones and now.at_ms - self.milestones[-1].at_ms < kept_ms // MILESTONES:
            return self
        due = self.due(now.at_ms, kept_ms)
        return replace(self, milestones=(*self.milestones[self.milestones.index(due) if due else 0 :], now))

    def begun(self, due: Milestone) -> Forgetting:
        """What has to be in the catalog before the first record goes."""
        return replace(self, forgotten=max(self.forgotten, due.revision))

    def ended(self, due: Milestone) -> Forgetting:
        """The same when all is forgotten that can be by this milestone."""
        return replace(self, milestones=self.milestones[self.milestones.index(due) + 1 :])


def encode_forgetting(noted: Forgetting) -> bytes:
    """The entry as JSON."""
    milestones = [{"at_ms": one.at_ms, "revision": one.revision} for one in noted.milestones]
    return encode_json({"v": LEVEL_FIRST, "milestones": milestones, "forgotten": noted.forgotten})


def decode_forgetting(value: bytes, revision: int) -> Forgetting:
    """The entry that was written at `revision`. One that names a later revision was copied from another catalog, and says nothing.

    Raises Corrupt.
    """
    noted = decode(value, "note of forgotten repositories", _forgetting)
    is_foreign = any(named >= revision for named in (noted.forgotten, *(one.revision for one in noted.milestones)))
    return Forgetting() if is_foreign else noted


def forgotten_up_to(value: bytes, revision: int) -> int:
    """`Forgetting.forgotten` of the entry; 0 where it cannot be read: a record that is missing is then explained by nothing."""
    try:
        return decode_forgetting(value, revision).forgotten
    except Corrupt:
        return 0


def _forgetting(fields: Fields) -> Forgetting:
    milestones = (
        Milestone(one.number("at_ms"), one.number("revision")) for one in map(Fields, fields.items("milestones"))
    )
    return Forgetting(milestones=tuple(milestones), forgotten=fields.number("forgotten"))
