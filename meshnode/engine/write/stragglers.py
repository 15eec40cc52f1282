"""Finds peers that are online and whose answers come too late, so that not every round waits its grace for them in vain.

    a vote misses the grace --> a look every `PAUSE_MS` --> one finds it well: nothing happens
                                                        +-> none for `DOUBT_MS`: a straggler, until long health calls come in time

It is well where a vote or a long health call came in time, and most rounds since the last look had its answer: a slow disk delays
no health call. So such a node is taken back again and again, on trial.

A straggler is asked last to lead and to read. It is asked to vote where a record believes in it, and its vote counts; but behind a quorum
nobody waits for it. Each node judges for itself. This is advice: no promise rests on it.

Rule: a pause makes no straggler, nor does load that all have. Each write without it leaves a replica to repair.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from meshnode.base.errors import MeshError
from meshnode.base.ids import NodeId
from meshnode.base.lru import LruCache
from meshnode.core.write import WriteRound
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.site import Site
from meshnode.ports import Peers
from meshnode.telemetry.logs import logger

_LOG: Final = logger("meshnode.engine")

DOUBT_MS: Final = 2_000
PAUSE_MS: Final = 500
"""Between two health calls."""
PATIENCE_TIMES: Final = 2
"""A health call has so many times what a vote has: whoever would vote in time is surely taken back."""
RELAPSE_MS: Final = 60_000
"""Who is late again within this is doubted for one pause only, and has to answer in time twice as often in a row."""
ANSWERS_MAX: Final = 16
_RETURNS_MAX: Final = 1_000
_NAMED_MAX: Final = 8


@dataclass(slots=True)
class _Tally:
    """Rounds of a doubted node since the last look."""

    missed: int = 0
    answered: int = 0
    """In time, with a vote or without."""
    has_voted: bool = False


class Stragglers:
    """Keeps `ClusterMembership.stragglers`."""

    def __init__(self, site: Site, membership: ClusterMembership, peers: Peers, vote_ms: Callable[[], float]) -> None:
        """`vote_ms`: how long rounds wait for their last vote just now, stalls of disks aside."""
        self._site = site
        self._membership = membership
        self._peers = peers
        self._vote_ms = vote_ms
        self._doubted: dict[NodeId, _Tally] = {}
        """Stragglers too."""
        self._returns: LruCache[NodeId, tuple[int, int]] = LruCache(_RETURNS_MAX)
        """When each was last taken back, and after how many answers."""

    @property
    def nodes(self) -> frozenset[NodeId]:
        """Who straggles."""
        return self._membership.stragglers

    def note_round(self, ended: WriteRound) -> None:
        """Count who has answered it in time, and who has missed its grace."""
        for node in sorted(ended.late):
            if node not in self._doubted and not self._site.supervisor.is_closed:
                self._doubted[node] = _Tally()
                self._site.supervisor.spawn_apart(f"straggler-{node}", self._watch(node))
        for node, tally in self._doubted.items():
            if node in ended.late:
                tally.missed += 1
            elif node in ended.granted or node in ended.missing:
                tally.answered += 1
                tally.has_voted |= node in ended.granted

    def warnings(self) -> list[str]:
        """Who straggles though it is online; that the others are not is told elsewhere."""
        return [
            f"{node} answers it too late, so writes that it leads go without {node}: look at that node's load and disk, and at the network between them"
            for node in sorted(self.nodes.intersection(self._membership.online()))[:_NAMED_MAX]
        ]

    async def _watch(self, node: NodeId) -> None:
        returned_ms, answers = self._returns.peek(node) or (0, 0)
        is_relapse = answers > 0 and self._site.clock.monotonic_ms() - returned_ms < RELAPSE_MS
        try:
            if await self._stays_late(node, PAUSE_MS if is_relapse else DOUBT_MS):
                self._membership.stragglers |= {node}
                _LOG.warning("peer_straggles", peer=node)
                await self._wait_for_return(node, min(2 * answers, ANSWERS_MAX) if is_relapse else 1)
        finally:
            self._membership.stragglers -= {node}
            del self._doubted[node]

    async def _stays_late(self, node: NodeId, doubt_ms: int) -> bool:
        clock = self._site.clock
        ends_ms = clock.monotonic_ms() + doubt_ms
        while True:
            is_last = clock.monotonic_ms() >= ends_ms  # asked first: this node may be the one that stands still
            has_answered = await self._answers_in_time(node)
            tally, self._doubted[node] = self._doubted[node], _Tally()
            if (has_answered or tally.has_voted) and tally.missed <= tally.answered:
                return False
            if is_last:
                return True
            await clock.sleep(PAUSE_MS)

    async def _wait_for_return(self, node: NodeId, needed: int) -> None:
        clock, in_a_row = self._site.clock, 0
        while in_a_row < needed:
            await clock.sleep(PAUSE_MS)
            if node not in self._membership.nodes():
                return
            is_good = node in self._membership.online() and await self._answers_in_time(node)
            in_a_row = in_a_row + 1 if is_good else 0
        self._returns.put(node, (clock.monotonic_ms(), needed))
        _LOG.info("peer_in_time_again", peer=node)

    async def _answers_in_time(self, node: NodeId) -> bool:
        with suppress(MeshError, TimeoutError):
            async with asyncio.timeout(PATIENCE_TIMES * self._vote_ms() / 1_000):
                await self._peers.ping(node, is_long=True)
            return True
        return False
