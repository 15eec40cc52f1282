"""What the store of positions said of a user before a read, and what the read may make of it."""

from __future__ import annotations

import asyncio

from meshnode.base.ids import RepositoryName
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.positions import Seen, UserPosition


@dataclass(frozen=True, kw_only=True, slots=True)
class Look:
    """What the store said of a user before a read."""

    subjects: tuple[str, ...]
    name: RepositoryName
    epoch: str | None = None
    """None: the store was not asked, or too slow."""
    known: tuple[UserPosition, ...] = ()
    """Positions that the store had, by subject."""
    left: tuple[UserPosition, ...] = ()
    """The same as the look left them: it advances the user's to where this node's replica stands."""
    late: asyncio.Task[Look | None] | None = None
    """The same look, where it took too long to be gone by."""

    def left_in(self, epoch: str) -> tuple[UserPosition, ...]:
        """What the look left in an epoch, also where it came late: then that may be so only since the record was read, and
        establishes nothing.
        """
        late = self.late
        found = late.result() if late is not None and late.done() and not late.cancelled() else self
        return found.left if found is not None and found.epoch == epoch else ()

    @property
    def wanted(self) -> Seen | None:
        """The position that the read may stand on; None: only a verified read will do."""
        believed = [position.believed for position in self.known]
        newest = max((seen for seen in believed if seen is not None), default=None)
        is_whole = newest is not None and all(seen and seen.repository == newest.repository for seen in believed)
        return newest if is_whole else None

    def covers(self, shown: Seen) -> bool:
        """Whether the user's next read stands on `shown` or something newer, without another word to the store."""
        wanted = self.wanted
        return wanted is not None and shown in {wanted, self.left[-1].seen}
