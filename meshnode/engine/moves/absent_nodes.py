"""Which nodes moves must not count on, as this node finds out: by their leases, and by calling them.

    no lease                       away: its process is gone, or has lost the catalog
    a lease, and no answer here    away too: the others do not reach it either (a wrong address, a firewall)
    a lease that says "stalled"    away too: it answers, but its disk neither takes a copy nor is sure to hold one
    away for `GIVE_UP_MS`          no move waits for it any longer

What is found is advice for plans. Before a step that counts on nodes they are called once more (`do_answer`), and the step
names their leases (`engine/moves/move_steps.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from dataclasses import field
from typing import Final

from meshnode.base.errors import PeerUnavailable
from meshnode.base.ids import NodeId
from meshnode.base.quick_dataclass import dataclass
from meshnode.ports import Clock, Peers

CALLS_AT_ONCE: Final = 16
ANSWERED_MS: Final = 10_000
"""How long an answer is good for a plan: with hundreds of nodes the calls must not be what a planner does."""
SILENT_MS: Final = 3_000
"""How long the lack of an answer is good for a plan."""
GIVE_UP_MS: Final = 600_000
"""How long moves wait for a node that is away: longer than a machine takes to restart. Copies that were half made are
dropped then."""


@dataclass(frozen=True, slots=True)
class Absent:
    """Who is not counted on."""

    away: frozenset[NodeId]
    given_up: frozenset[NodeId]
    """Nodes of `away` that have been so for too long."""


@dataclass(kw_only=True)
class AbsentNodes:
    """What one node knows of the others. Times are since this process first saw them."""

    own: NodeId
    peers: Peers
    clock: Clock
    _good_until_ms: dict[NodeId, int] = field(default_factory=dict)
    """Until when a node's last call counts, on the monotonic clock, whether it was answered or not."""
    _silent: set[NodeId] = field(default_factory=set)
    _away_since_ms: dict[NodeId, int] = field(default_factory=dict)

    async def look(self, nodes: Collection[NodeId], online: Collection[NodeId], *, is_fresh: bool = False) -> Absent:
        """Find out who of `nodes` is away; `online` have a lease and a disk that works. `is_fresh`: call everyone, whatever is known."""
        now_ms = self.clock.monotonic_ms()
        places = asyncio.Semaphore(CALLS_AT_ONCE)
        async with asyncio.TaskGroup() as group:
            for node in sorted(set(nodes) & set(online) - {self.own}):
                if is_fresh or now_ms >= self._good_until_ms.get(node, 0):
                    group.create_task(self._call(node, places), name=f"call {node}")
        away = frozenset(node for node in nodes if node not in online or node in self._silent)
        self._away_since_ms = {node: self._away_since_ms.get(node, now_ms) for node in away}
        given_up = frozenset(node for node, since_ms in self._away_since_ms.items() if now_ms - since_ms >= GIVE_UP_MS)
        return Absent(away, given_up)

    async def do_answer(self, nodes: Collection[NodeId]) -> bool:
        """Call nodes now; whether all of them answer. One that did not a moment ago is not called again."""
        now_ms = self.clock.monotonic_ms()
        if any(node in self._silent and now_ms < self._good_until_ms.get(node, 0) for node in nodes):
            return False
        places = asyncio.Semaphore(CALLS_AT_ONCE)
        async with asyncio.TaskGroup() as group:
            for node in sorted(set(nodes) - {self.own}):
                group.create_task(self._call(node, places), name=f"call {node}")
        return not self._silent.intersection(nodes)

    async def _call(self, node: NodeId, places: asyncio.Semaphore) -> None:
        async with places:
            try:
                await self.peers.ping(node)
            except PeerUnavailable:
                self._silent.add(node)
                good_ms = SILENT_MS
            else:
                self._silent.discard(node)
                good_ms = ANSWERED_MS
        self._good_until_ms[node] = self.clock.monotonic_ms() + good_ms
