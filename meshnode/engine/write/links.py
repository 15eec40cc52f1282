"""Bounds the bytes that travel with the rounds of a node to what the way to their replicas carries in good time.

    round -> a few kilobytes?  yes: it goes
                               no:  room for it?  else it waits, undrafted, callers alternately
    its votes end -> what arrived while it was on its way, by the time that took, says how much room there is

Such bytes have to come within the time for votes. Sent all at once over a thin link, none of them would: the link stays full, and
every round is refused. Advice only: no promise rests on it.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Collection
from typing import Final, Self

from meshnode.base.errors import Overloaded
from meshnode.base.ids import NodeId
from meshnode.base.lru import LruCache
from meshnode.base.turns import Turns
from meshnode.config import LimitSettings, ReplicationSettings
from meshnode.engine.ground.slots import RETRY_AFTER_MS

FREE_BYTES_MAX: Final = 16 << 10
"""A round with no more neither waits nor counts; `write_turns.py` bounds how many there are."""
ROOM_BYTES_MIN: Final = 256 << 10
ROOM_BYTES_MAX: Final = 32 << 20
"""Four of the largest rounds."""
AGE_SHARE: Final = 0.25
"""What a round should take at most, of `replication.prepared_age_ms`: then its voters fence it off. Other leaders may begin to use the link."""
IDLE_MS: Final = 10_000
"""After such a pause nothing is known of the link any more."""
LINKS_MAX: Final = 4_096


class Links:
    """Those of one node: one for each set of replicas, so that nodes which are slow keep no write to others waiting."""

    def __init__(self, limits: LimitSettings, replication: ReplicationSettings) -> None:
        self._limits = limits
        self._replication = replication
        self._links: LruCache[frozenset[NodeId], _Link] = LruCache(LINKS_MAX)

    def passage(self, replicas: Collection[NodeId], size_bytes: int) -> Passage:
        """For one round that would like to bring so much."""
        link = self._links.get(nodes := frozenset(replicas))
        if link is None:
            self._links.put(nodes, link := _Link())
        aim_s = self._replication.prepared_age_ms * AGE_SHARE / 1_000
        return Passage(link, size_bytes, aim_s=aim_s, wait_s=self._limits.queue_wait_ms / 1_000)


class _Link:
    def __init__(self) -> None:
        self.room_bytes = ROOM_BYTES_MIN
        self.taken_bytes = 0
        self.arrived_bytes = 0
        """All that ever did."""
        self.used_s = -math.inf
        self.line: Final = Turns(at_once=1, turn_ms=None)
        """Whoever has the turn waits for `freed`."""
        self.freed: Final = asyncio.Event()

    def fits(self, size_bytes: int) -> bool:
        return not self.taken_bytes or self.taken_bytes + size_bytes <= self.room_bytes


class Passage:
    """The room of one round, from `take` or `wait` to the end of its votes, or of its `with`."""

    def __init__(self, link: _Link, size_bytes: int, *, aim_s: float, wait_s: float) -> None:
        self._link = link
        self._wanted_bytes = size_bytes
        self._aim_s = aim_s
        self._wait_s = wait_s
        self._now_s = asyncio.get_running_loop().time
        self._held_bytes = 0
        self._begun: tuple[float, int] | None = None
        """When the round was sent, and how much had arrived by then."""

    def __enter__(self) -> Self:
        if not self._link.taken_bytes and self._now_s() - self._link.used_s > IDLE_MS / 1_000:
            self._link.room_bytes = ROOM_BYTES_MIN
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        self._end()

    def take(self) -> bool:
        """Whether it can be had without a wait."""
        link = self._link
        is_free = self._wanted_bytes <= FREE_BYTES_MAX or (link.line.is_free(None) and link.fits(self._wanted_bytes))
        if is_free:
            self._hold(min(self._wanted_bytes, link.room_bytes))
        return is_free

    async def wait(self, actor: str, most_s: float = math.inf) -> None:
        """Have it as soon as there is room. Raises Overloaded: none has come in time."""
        link = self._link
        try:
            async with asyncio.timeout(min(self._wait_s, most_s)):
                end_turn = await link.line.begin(None, actor)
                try:
                    while not link.fits(self._wanted_bytes):
                        link.freed.clear()
                        await link.freed.wait()
                finally:
                    end_turn()
        except TimeoutError as error:
            raise link_is_full() from error
        self._hold(min(self._wanted_bytes, link.room_bytes))

    @property
    def bytes_max(self) -> int:
        """What the round may bring, if it has the choice."""
        link = self._link
        unused_bytes = max(0, link.room_bytes - link.taken_bytes) if link.line.is_free(None) else 0
        return max(FREE_BYTES_MAX, self._held_bytes + unused_bytes)

    def begin(self, size_bytes: int) -> None:
        """Say that the round is sent, and what it brings."""
        self._hold(size_bytes)
        if self._held_bytes:
            self._begun = self._now_s(), self._link.arrived_bytes

    def note_voted(self) -> None:
        """Say that a quorum has it, and the others have had their time. A publish that is slow says nothing of the link."""
        self._link.arrived_bytes += self._held_bytes
        self._end()

    def _end(self) -> None:
        begun, self._begun = self._begun, None
        if begun is not None:
            self._learn(*begun)
        self._hold(0)

    def _learn(self, begun_s: float, before_bytes: int) -> None:
        """A quick round only says that the link carries no less."""
        link = self._link
        link.used_s = self._now_s()
        took_s = max(link.used_s - begun_s, 0.001)
        carried_bytes = round((link.arrived_bytes - before_bytes) * self._aim_s / took_s)
        least_bytes = link.room_bytes if took_s <= self._aim_s else ROOM_BYTES_MIN
        link.room_bytes = min(max(carried_bytes, least_bytes), ROOM_BYTES_MAX)

    def _hold(self, size_bytes: int) -> None:
        size_bytes = size_bytes if size_bytes > FREE_BYTES_MAX else 0
        if size_bytes < self._held_bytes:
            self._link.freed.set()
        self._link.taken_bytes += size_bytes - self._held_bytes
        self._held_bytes = size_bytes


def link_is_full() -> Overloaded:
    """What a write is told that has waited too long for room."""
    return Overloaded("more is written than the other replicas take in; try again later", retry_after_ms=RETRY_AFTER_MS)
