"""Small writes that wait for a round of one repository, and which of them go into the next (`shared_rounds.py`).

A reference, names that exclude each other, and a caller's request key occur once a round; the second write waits for the next one and
sees what the first one did. What cannot share a round (it chooses a default branch) has one to itself.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from contextvars import Context, copy_context
from dataclasses import dataclass, field
from itertools import chain
from typing import Final

from meshnode.base.contexts import on_behalf_of
from meshnode.base.fairness import by_turns
from meshnode.base.ids import HEAD, RefName
from meshnode.engine.ground.records import Found, RecordAt
from meshnode.engine.write.writer import ATTEMPTS_MAX, Draft, Request
from meshnode.ports import RefsSnapshot, SmallPush, WriteResult

WRITES_MAX: Final = 128
"""Most writes in one round; `core.round.SHARES_MAX` is what an id can number."""


class NeedsGit(Exception):
    """The write cannot be checked or held in memory, or not any more since references moved: it goes the long way."""


@dataclass(eq=False, kw_only=True)
class SmallWrite:
    """One write that waits."""

    pack: SmallPush
    names: Collection[RefName]
    """Every reference that it may change, HEAD aside."""
    make_draft: Callable[[RecordAt, RefsSnapshot], Awaitable[Draft | None]]
    """As `writer.MakeDraft`. Asked again where the round did not come about."""
    request: Request
    on_deciding: Callable[[], None]
    """Called when a round with the write is about to be sent."""
    since_ms: int
    found: Found | None = None
    """What was read of the catalog since the write was asked for."""
    answer: asyncio.Future[WriteResult | None] = field(
        default_factory=lambda: asyncio.get_running_loop().create_future()
    )
    context: Context = field(default_factory=copy_context)
    """That of its request: what is logged of it alone has that one's id, and its git processes count for that one."""
    begin_by_s: float = math.inf
    """When it is refused if it still waits for room on the link, by the loop's clock."""
    rounds_left: int = ATTEMPTS_MAX
    """In how many more rounds it may be that come to nothing."""
    is_late: bool = True
    """Whether it came after the last base was asked for. That may lack what its writer has been told: only a publish, which shows
    that it does not, answers it on that base."""

    def refuse(self, error: BaseException) -> None:
        """Give it its error, unless nobody waits for an answer any more."""
        if not self.answer.done():
            self.answer.set_exception(error)
            self.answer.exception()  # seen: whoever asked may be gone

    def end(self, result: WriteResult | None) -> None:
        """Give it its result, unless nobody waits for one any more."""
        if not self.answer.done():
            self.answer.set_result(result)


async def draft_round(
    waiting: list[SmallWrite], at: RecordAt, snapshot: RefsSnapshot, bytes_max: int
) -> Sequence[tuple[SmallWrite, Draft]]:
    """Take out of `waiting` what goes into the next round, and what turns out to need none.

    What is refused makes room: a reference that many want to move goes to the first one that may.
    """
    together: list[tuple[SmallWrite, Draft]] = []
    alone: list[tuple[SmallWrite, Draft]] = []
    undecided: list[SmallWrite] = []
    names = _Names()
    while chosen := _choose(waiting, names, [write for write, _ in (*together, *alone)], bytes_max):
        for write in chosen:
            waiting.remove(write)
        drafting = [_draft_one(write, at, snapshot) for write in chosen]
        drafts = [await drafting[0]] if len(drafting) == 1 else await asyncio.gather(*drafting)
        for write, draft in zip(chosen, drafts, strict=True):
            if draft is None:
                names.free(write.names)
                undecided.append(write)
            elif draft.is_head_chosen or any(edit.name == HEAD for edit in draft.edits):
                alone.append((write, draft))
            else:
                together.append((write, draft))
    waiting[:0] = [write for write in undecided if not write.answer.done()]
    together = [(write, draft) for write, draft in together if not write.answer.done()]
    alone = [(write, draft) for write, draft in alone if not write.answer.done()]
    if not alone:
        return together
    waiting[:0] = [write for write, _ in (*alone[1:], *together)]  # it goes first, or might wait for ever
    return alone[:1]


async def _draft_one(write: SmallWrite, at: RecordAt, snapshot: RefsSnapshot) -> Draft | None:
    """The draft of a write; None where it has its answer already, or `is_late` and has to be drafted on the next base."""
    try:
        with on_behalf_of(write.context):
            if not await write.pack.stands_firm():
                raise NeedsGit
            draft = await write.make_draft(at, snapshot)
    except Exception as error:  # noqa: BLE001 - whatever it is, it is this one's alone
        if not write.is_late:
            write.refuse(error)
        return None
    if draft is None and not write.is_late:
        write.end(None)
    return draft


class _Names:
    """References that a round changes; none may lie below another."""

    def __init__(self) -> None:
        self._taken: set[str] = set()
        self._above: dict[str, int] = {}

    def take(self, names: Iterable[str]) -> bool:
        """Take all of them; False where one is taken, or in the way of one that is."""
        wanted = list(names)
        if any(
            name in self._taken or name in self._above or not self._taken.isdisjoint(_parents(name)) for name in wanted
        ):
            return False
        self._taken.update(wanted)
        for parent in chain.from_iterable(map(_parents, wanted)):
            self._above[parent] = self._above.get(parent, 0) + 1
        return True

    def free(self, names: Iterable[str]) -> None:
        """Give names back."""
        for name in names:
            self._taken.discard(name)
            for parent in _parents(name):
                self._above[parent] -= 1
                if not self._above[parent]:
                    del self._above[parent]


def _parents(name: str) -> list[str]:
    parts = name.split("/")
    return ["/".join(parts[:length]) for length in range(1, len(parts))]


def _choose(
    waiting: Sequence[SmallWrite], names: _Names, before: Sequence[SmallWrite], bytes_max: int
) -> list[SmallWrite]:
    """Who goes into the round beside those `before`: by turns of those who ask, so that nobody's flood keeps others waiting.

    The first one goes whatever it brings.
    """
    room = WRITES_MAX - len(before)
    size_bytes = sum(write.pack.stored_bytes for write in before)
    requests = {write.request for write in before}
    chosen: list[SmallWrite] = []
    for write in by_turns([one for one in waiting if not one.answer.done()], lambda one: one.request.actor):
        if len(chosen) == room or (size_bytes + write.pack.stored_bytes > bytes_max and (chosen or before)):
            break
        if not (write.request.request_key and write.request in requests) and names.take(write.names):
            chosen.append(write)
            requests.add(write.request)
            size_bytes += write.pack.stored_bytes
    return chosen
