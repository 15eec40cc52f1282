"""Finds peers that are online and whose answers come too late, so that not every round waits its grace for them in vain.

    a vote misses the grace --> long health calls --> one of them, or a vote, comes in time: nothing happens
                                                  +-> none for `DOUBT_MS`: a straggler, until they come in time again

A straggler is asked last to lead and to read. It is asked to vote where a record believes in it, and its vote counts; but behind a quorum
nobody waits for it. Each node judges for itself. This is advice: no promise rests on it.

Rule: a pause makes no straggler, nor does load that all have. Each write without it leaves a replica to repair.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from meshnode.base.errors import MeshError
from meshnode.base.ids import NodeId
from meshnode.base.lru import LruCache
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
"""Who straggles again within this has to answer in time twice as often in a row."""
ANSWERS_MAX: Final = 16
_RETURNS_MAX: Final = 1_000
_NAMED_MAX: Final = 8


class Stragglers:
    """Keeps `ClusterMembership.stragglers`."""

    def __init__(self, site: Site, membership: ClusterMembership, peers: Peers, vote_ms: Callable[[], float]) -> None:
        """`vote_ms`: how long rounds wait for their last vote just now."""
        self._site = site
        self._membership = membership
        self._peers = peers
        self._vote_ms = vote_ms
        self._has_voted: dict[NodeId, bool] = {}
        """Of those that are being called: whether a vote has come in time since."""
        self._returns: LruCache[NodeId, tuple[int, int]] = LruCache(_RETURNS_MAX)
        """When each was last taken back, and after how many answers."""

    @property
    def nodes(self) -> frozenset[NodeId]:
        """Who straggles."""
        return self._membership.stragglers

    def note_late(self, node: NodeId) -> None:
        """Its vote has missed the grace."""
        if node not in self._has_voted and not self._site.supervisor.is_closed:
            self._has_voted[node] = False
            self._site.supervisor.spawn_apart(f"straggler-{node}", self._watch(node))

    def note_voted(self, node: NodeId) -> None:
        """Its vote has come in time."""
        if node in self._has_voted:
            self._has_voted[node] = True

    def warnings(self) -> list[str]:
        """Who straggles though it is online; that the others are not is told elsewhere."""
        return [
            f"{node} answers it too late, so its writes go on without {node}: look at that node's load, and at the network between them"
            for node in sorted(self.nodes.intersection(self._membership.online()))[:_NAMED_MAX]
        ]

    async def _watch(self, node: NodeId) -> None:
        try:
            if await self._stays_late(node):
                self._membership.stragglers |= {node}
                _LOG.warning("peer_straggles", peer=node)
                await self._wait_for_return(node)
        finally:
            self._membership.stragglers -= {node}
            del self._has_voted[node]

    async def _stays_late(self, node: NodeId) -> bool:
        clock = self._site.clock
        ends_ms = clock.monotonic_ms() + DOUBT_MS
        while True:
            is_last = clock.monotonic_ms() >= ends_ms  # asked first: this node may be the one that stands still
            if await self._answers_in_time(node) or self._has_voted[node]:
                return False
            if is_last:
                return True
            await clock.sleep(PAUSE_MS)

    async def _wait_for_return(self, node: NodeId) -> None:
        clock, in_a_row = self._site.clock, 0
        returned_ms, answers = self._returns.peek(node) or (0, 0)
        is_relapse = answers > 0 and clock.monotonic_ms() - returned_ms < RELAPSE_MS
        needed = min(2 * answers, ANSWERS_MAX) if is_relapse else 1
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
