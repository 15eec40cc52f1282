"""Tells who wrote what to a repository, newest first, out of the rounds that replicas remember.

    record's generation --> the block of rounds that ends there --> those that were asked for --> the block before it ...

Not every replica remembers as much: one that was filled lately may know less. So each block is looked for at all of them, and what
none has any more is the end.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import Final

from meshnode.base.errors import MeshError, ReplicaBehind
from meshnode.base.ids import Generation
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.record import Record
from meshnode.core.refs import RefEdit
from meshnode.core.round import Round
from meshnode.engine.replica.remembered_rounds import RememberedRounds

log = logging.getLogger("meshnode.engine")

BLOCK: Final = 100
"""Rounds looked at together; half as many, and so on, where fewer are left or fit into one answer."""
LOOKED_AT_MAX: Final = 1_000
"""Rounds of one answer: whoever looks for a rare one asks again with the token."""
SKEW_MS: Final = 600_000
"""Clocks of coordinators differ; a write that is older than wanted by more than this ends the search."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Selection:
    """Which writes are wanted."""

    reference: str = ""
    """A full name, or one that ends in "/" for all below it; "" for any."""
    actor: str = ""
    since_ms: int = 0
    until_ms: int = 0

    def edits_of(self, round_: Round) -> Sequence[RefEdit] | None:
        """What the write changed, as far as it is wanted; None where the write is not."""
        is_late = bool(self.until_ms) and round_.created_at_ms >= self.until_ms
        if is_late or round_.created_at_ms < self.since_ms or (self.actor and round_.actor != self.actor):
            return None
        if not self.reference:
            return round_.edits
        is_folder = self.reference.endswith("/")
        edits = [
            one
            for one in round_.edits
            if one.name == self.reference or (is_folder and one.name.startswith(self.reference))
        ]
        return edits or None


@dataclass(frozen=True, kw_only=True, slots=True)
class LogPage:
    """Some of the writes, newest first."""

    writes: Sequence[tuple[Round, Sequence[RefEdit]]]
    before: Generation
    """Where the next page begins: writes of this generation and later were looked at; 0: this is the last page."""
    skip: int = 0
    """How many writes of the generation below `before`, the newest of them, were looked at too."""
    forgotten: Generation = Generation(0)
    """The search ended here, because nobody remembers this write any more; 0: it came to its end."""


class WriteLog:
    """Reads pages of a repository's log."""

    def __init__(self, remembered: RememberedRounds) -> None:
        self._remembered = remembered

    async def read(
        self, record: Record, selection: Selection, *, before: Generation, size: int, skip: int = 0
    ) -> LogPage:
        """The next `size` writes of a generation below `before`, 0: from the newest on. `skip` is that of the page before.

        Raises:
            ReplicaBehind: no consistent replica can be asked.
        """
        writes: list[tuple[Round, Sequence[RefEdit]]] = []
        last = Generation(before - 1) if before else record.generation
        looked_at = 0
        while last and looked_at < LOOKED_AT_MAX:
            rounds = await self._ending_at(record, last)
            if not rounds:
                return LogPage(writes=writes, before=Generation(0), forgotten=last)
            for round_ in reversed(rounds):
                looked_at += 1
                last = round_.base_generation
                if round_.created_at_ms < selection.since_ms - SKEW_MS:
                    return LogPage(writes=writes, before=Generation(0))
                of_round = round_.writes()[::-1]
                for place, write in enumerate(of_round[skip:], skip + 1):
                    edits = selection.edits_of(write)
                    if edits is None:
                        continue
                    writes.append((write, edits))
                    if len(writes) == size:
                        if place < len(of_round):
                            return LogPage(writes=writes, before=Generation(round_.generation + 1), skip=place)
                        return _page_down_to(last, writes)
                skip = 0
        return _page_down_to(last, writes)

    async def _ending_at(self, record: Record, last: Generation) -> list[Round]:
        """Rounds without a gap up to `last`, a block or fewer; none where nobody remembers that one."""
        size = min(BLOCK, last)
        is_answered = False
        while size:
            for node in self._remembered.sources(record):
                try:
                    rounds, _ = await self._remembered.read(node, record, Generation(last - size))
                except MeshError as error:
                    log.info("write_log_source_failed", extra={"peer": node, "error": str(error)})
                    continue
                is_answered = True
                found = [one for one in rounds if one.generation <= last]
                if found and found[-1].generation == last:
                    return found
            if not is_answered:
                raise ReplicaBehind("no consistent replica can be asked for its history; try again")
            size //= 2
        return []


def _page_down_to(last: Generation, writes: Sequence[tuple[Round, Sequence[RefEdit]]]) -> LogPage:
    """A page after which the write of `last` is to be looked at next; 0: there is none."""
    return LogPage(writes=writes, before=Generation(last + 1 if last else 0))
