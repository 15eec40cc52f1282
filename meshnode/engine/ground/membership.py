"""The cluster as this node sees it: caches that follow the catalog.

Caches are advice. Whoever writes reads the partition again together with the record and names both revisions.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import replace
from functools import partial
from typing import Final, TypeVar

from meshnode.base.errors import (
    CatalogUnavailable,
    Corrupt,
    Fenced,
    InvalidRequest,
    MeshError,
    NotFound,
)
from meshnode.base.ids import NodeId, PartitionId
from meshnode.core import keys
from meshnode.core.applications import Application, decode_application
from meshnode.core.avoided import AvoidOrder, decode_avoid_order
from meshnode.core.cluster import ClusterSettings, decode_settings
from meshnode.core.control import MoveControl, decode_control
from meshnode.core.nodes import (
    Node,
    NodeState,
    OnlineNode,
    decode_node,
    decode_online,
    encode_node,
    lagging_nodes,
    lost_links,
)
from meshnode.core.partition import Partition, decode_partition
from meshnode.core.quorum import has_quorum
from meshnode.engine.ground.ranges import read_all
from meshnode.engine.ground.site import Site
from meshnode.ports import Compare, Entry, Membership, Put

log = logging.getLogger("meshnode.engine")

SUSPECT_MS: Final = 1_000
"""How long a node that did not answer is asked last: longer than a connect time-out, shorter than a lease."""
REFRESH_MS: Final = 5_000
FOLLOWED: Final = (
    keys.CLUSTER,
    keys.NODES,
    keys.APPLICATIONS,
    keys.ONLINE,
    keys.PARTITIONS,
    keys.MOVE_CONTROL,
    keys.SETTINGS,
)
"""What the caches are made of, in the order in which it is read."""
PARTITIONS_AT_ONCE: Final = 64
"""Partitions that have changed are read by their keys, up to so many; more are read with all the others."""

T = TypeVar("T")


class ClusterMembership:
    """Implements `ports.Membership`."""

    def __init__(
        self,
        *,
        site: Site,
        on_keys: Callable[[Sequence[Node], Sequence[Application]], None],
        on_change: Callable[[], None],
        on_settings: Callable[[bytes | None], None] = lambda _: None,
        is_full: Callable[[], bool] = lambda: False,
        is_stalled: Callable[[], bool] = lambda: False,
    ) -> None:
        """`is_full`: whether this node's disk lacks room; `is_stalled`: whether it hangs or fails."""
        self.own = site.own
        self.version = 0
        """Grows with every change seen: whoever finds it unchanged need not look again."""
        self._catalog = site.catalog
        self._clock = site.clock
        self._supervisor = site.supervisor
        self._on_keys = on_keys
        self._on_change = on_change
        self._on_settings = on_settings
        self._is_full = is_full
        self._is_stalled = is_stalled
        self._stalled: frozenset[NodeId] = frozenset()
        """Other nodes that say so of their disks."""
        self._does_anybody_lag = False
        self.lost_links: Mapping[NodeId, set[NodeId]] = {}
        """As `core.nodes.lost_links`; by what all know, of this node too."""
        self._settings_entry: bytes | None = None
        self.has_position_agreement = False
        """Whether there is, or was, an agreement on positions of users."""
        self._cluster: ClusterSettings | None = None
        self._nodes: dict[NodeId, Node] = {}
        self._online: dict[NodeId, OnlineNode] = {}
        self._partitions: dict[PartitionId, Partition] = {}
        self._control = MoveControl()
        self._avoided: dict[NodeId, AvoidOrder] = {}
        self._suspects: dict[NodeId, int] = {}
        self.stragglers: frozenset[NodeId] = frozenset()
        """Peers that keep answering this node too late (`engine/write/stragglers.py`)."""
        self._heard_ms = site.clock.monotonic_ms()
        self._applications: list[Application] = []
        self._readings = 0
        """Readings that were begun."""
        self._taken: dict[str, int] = {}
        """Which of them last told of what lies below a prefix, or of one partition."""
        self._dirty: set[str] = set()
        """Followed prefixes that are to be read again."""
        self._changed: set[str] = set()
        """Keys of partitions that are to be read again."""
        self._is_dirty = asyncio.Event()

    # ------------------------------------------------------------ ports.Membership

    def settings(self) -> ClusterSettings:
        """What is fixed of the cluster."""
        if self._cluster is None:
            raise CatalogUnavailable("the cluster settings have not been read yet")
        return self._cluster

    def nodes(self) -> Mapping[NodeId, Node]:
        """Every node in the catalog."""
        return self._nodes

    def online(self) -> Mapping[NodeId, OnlineNode]:
        """Nodes whose lease is alive."""
        return self._online

    def partition(self, partition: PartitionId) -> Partition:
        """A partition's replica list. Raises NotFound."""
        found = self._partitions.get(partition)
        if found is None:
            raise NotFound("no such partition", partition=partition)
        return found

    def partitions(self) -> Mapping[PartitionId, Partition]:
        """Every partition."""
        return self._partitions

    def are_moves_paused(self) -> bool:
        """Whether an operator wants no replica moved just now."""
        return self._control.is_paused

    def avoided(self) -> Mapping[NodeId, AvoidOrder]:
        """Nodes that administrators want reads to go round."""
        return self._avoided

    def suspect(self, node: NodeId) -> None:
        """Sort a node last for a second."""
        self._suspects[node] = self._clock.monotonic_ms() + SUSPECT_MS

    def note_alive(self, node: NodeId) -> None:
        """`node` has called: it is not away, whatever was found before."""
        self._suspects.pop(node, None)

    async def set_state(self, node: NodeId, state: NodeState) -> Node:
        """Write a node's wanted state."""
        entry = (await self._catalog.get([keys.node_key(node)]))[0]
        if entry is None:
            raise NotFound("no such node", node=node)
        wanted = replace(decode_node(entry.value), state=state)
        done = await self._catalog.transact([Compare(entry.key, entry.revision)], [Put(entry.key, encode_node(wanted))])
        if done is None:
            raise Fenced("the node's entry changed meanwhile; read it again", node=node)
        await hear_of_write(self)
        return wanted

    async def refresh(self) -> None:
        """Read everything again now."""
        await self._read(FOLLOWED)

    async def refresh_keys(self) -> None:
        """Read who is known, again and now. Raises CatalogUnavailable."""
        await self._read((keys.NODES, keys.APPLICATIONS))

    async def refresh_online(self) -> None:
        """Read whose lease is alive, again and now. Raises CatalogUnavailable."""
        await self._read((keys.ONLINE,))

    async def hear_of(self, partition: PartitionId) -> None:
        """Have a partition among those known here. Raises CatalogUnavailable."""
        if partition not in self._partitions:
            await self._read((keys.PARTITIONS,))

    async def _read(self, prefixes: Collection[str]) -> None:
        """Read what lies below some of the followed prefixes again; one node more need not cost the partitions."""
        self._readings = reading = self._readings + 1
        found_at = {prefix: await read_all(self._catalog, prefix) for prefix in FOLLOWED if prefix in prefixes}
        self._heard_ms = self._clock.monotonic_ms()
        before = self._seen()
        entries = {prefix: found for prefix, found in found_at.items() if self._is_newest(prefix, reading)}
        if keys.CLUSTER in entries:
            if not entries[keys.CLUSTER]:
                raise InvalidRequest("the catalog holds no cluster; create one first (meshnode up)")
            self._cluster = decode_settings(entries[keys.CLUSTER][0].value)
        if keys.NODES in entries:
            nodes = [decode_node(entry.value) for entry in entries[keys.NODES]]
            self._nodes = {node.node: node for node in nodes}
        if keys.APPLICATIONS in entries:
            self._applications = [decode_application(entry.value) for entry in entries[keys.APPLICATIONS]]
        if keys.ONLINE in entries:
            online = [decode_online(entry.value) for entry in entries[keys.ONLINE]]
            self._online = {node.node: node for node in online}
            self._stalled = frozenset(node.node for node in online if node.is_stalled and node.node != self.own)
            self._does_anybody_lag = bool(lagging_nodes(online))
            self.lost_links = lost_links(online)
        if keys.PARTITIONS in entries:
            self._take_partitions(entries[keys.PARTITIONS], reading)
        if keys.MOVE_CONTROL in entries:
            self._control = next((decode_control(entry.value) for entry in entries[keys.MOVE_CONTROL]), MoveControl())
        self._on_keys(list(self._nodes.values()), self._applications)
        if keys.SETTINGS in entries:
            found = next((entry.value for entry in entries[keys.SETTINGS] if entry.key == keys.SETTINGS), None)
            self.has_position_agreement |= any(entry.key == keys.POSITIONS for entry in entries[keys.SETTINGS])
            self._avoided = _avoid_orders(entries[keys.SETTINGS])
            if found != self._settings_entry:
                self._settings_entry = found
                self._on_settings(found)
        self._tell_of_changes(before)

    async def _read_partitions(self, changed: Collection[str]) -> None:
        """Read some partitions again: while replicas move, one changes after the other, and all nodes follow."""
        self._readings = reading = self._readings + 1
        entries = await self._catalog.get(sorted(changed))
        self._heard_ms = self._clock.monotonic_ms()
        before = self._seen()
        if self._taken.get(keys.PARTITIONS, 0) < reading:
            self._take_partitions([entry for entry in entries if entry is not None], reading)
        self._tell_of_changes(before)

    def _is_newest(self, place: str, reading: int) -> bool:
        """Whether nothing that was begun later has told of a place: readings may end in another order than they began."""
        if self._taken.get(place, 0) > reading:
            return False
        self._taken[place] = reading
        return True

    def _take_partitions(self, entries: Sequence[Entry], reading: int) -> None:
        """None is ever removed: one that was heard of stays known."""
        partitions = [decode_partition(entry.value) for entry in entries if self._is_newest(entry.key, reading)]
        self._partitions = {**self._partitions, **{placed.partition: placed for placed in partitions}}

    def _tell_of_changes(self, before: tuple[object, ...]) -> None:
        if before != self._seen():
            self.version += 1
            self._on_change()

    def _seen(self) -> tuple[object, ...]:
        """What others are told of when it changes."""
        return (
            self._cluster,
            self._nodes,
            self._online,
            self._partitions,
            self._control,
            self._avoided,
            self._settings_entry,
        )

    # ------------------------------------------------------------ for the engine

    def silence_ms(self) -> int:
        """How long ago the catalog last answered; it is asked every five seconds."""
        return self._clock.monotonic_ms() - self._heard_ms

    def is_suspect(self, node: NodeId) -> bool:
        """Whether the node failed to answer within the last second, straggles, or its disk hangs."""
        if node in self.stragglers or self.is_stalled(node):
            return True
        until = self._suspects.get(node)
        if until is None:
            return False
        if self._clock.monotonic_ms() >= until:
            del self._suspects[node]
            return False
        return True

    def takes_work(self, node: NodeId) -> bool:
        """ONLINE and AVAILABLE."""
        entry = self._nodes.get(node)
        return entry is not None and entry.state is NodeState.AVAILABLE and node in self._online

    def is_available(self, node: NodeId) -> bool:
        """Whether nobody wants it out of service; a node that is not in the catalog is nobody's business."""
        entry = self._nodes.get(node)
        return entry is None or entry.state is NodeState.AVAILABLE

    def is_disabled(self, node: NodeId) -> bool:
        """Whether it is to get no work of any kind, writes that it would only store included."""
        entry = self._nodes.get(node)
        return entry is not None and entry.state is NodeState.DISABLED

    def is_full(self, node: NodeId) -> bool:
        """Whether its disk lacks room; of another node that is known a moment later."""
        return self._is_full() if node == self.own else node in self._online and self._online[node].is_full

    def is_stalled(self, node: NodeId) -> bool:
        """Whether its disk hangs or fails; of another node that is known a moment later."""
        return self._is_stalled() if node == self.own else node in self._stalled

    def lagging_among(self, nodes: Iterable[NodeId]) -> Collection[NodeId]:
        """Those of `nodes` that wait far longer for catalog or disk than another of them; by what all know, of this node too."""
        if not self._does_anybody_lag:
            return ()
        return lagging_nodes([self._online[node] for node in nodes if node in self._online])

    def dispensable(self, believed: Sequence[NodeId], replicas: Sequence[NodeId]) -> Collection[NodeId]:
        """Those of the `believed` whose disks are stalled, where the others are online and a quorum of `replicas`.

        Else nobody: a disk that all wait for may come back.
        """
        if not self._stalled and not self._is_stalled():
            return ()
        stalled = [node for node in believed if self.is_stalled(node)]
        well = [node for node in believed if node not in stalled and self.takes_work(node)]
        return stalled if has_quorum(well, replicas) else ()

    def ordered(self, nodes: Sequence[NodeId]) -> list[NodeId]:
        """Those that take work, suspects last, otherwise in the given order."""
        working = [node for node in nodes if self.takes_work(node)]
        return sorted(working, key=self.is_suspect)

    # ------------------------------------------------------------ life

    async def start(self) -> None:
        """Read the cluster for the first time and start following it; this node is not announced yet."""
        await self.refresh()
        self._supervisor.keep("membership-refresh", self._refresh_forever)
        for prefix in FOLLOWED:
            self._supervisor.keep(f"membership-watch-{prefix}", partial(self._watch_forever, prefix))

    async def _refresh_forever(self) -> None:
        """Read what a watch has hinted at, and from time to time everything: a hint may be late or lost.

        Hints do not put that off: what comes and goes in one place says nothing about the others.
        """
        all_due_ms = self._clock.monotonic_ms() + REFRESH_MS
        while True:
            try:
                async with asyncio.timeout(max(0, all_due_ms - self._clock.monotonic_ms()) / 1000):
                    await self._is_dirty.wait()
            except TimeoutError:
                self._dirty.update(FOLLOWED)
                all_due_ms = self._clock.monotonic_ms() + REFRESH_MS
            self._is_dirty.clear()
            changed, self._changed = self._changed, set()
            if len(changed) > PARTITIONS_AT_ONCE:
                self._dirty.add(keys.PARTITIONS)
            dirty, self._dirty = self._dirty, set()
            try:
                if changed and keys.PARTITIONS not in dirty:
                    await self._read_partitions(changed)
                if dirty:
                    await self._read(dirty)
            except (CatalogUnavailable, Corrupt, InvalidRequest) as error:
                self._dirty |= dirty
                self._changed |= changed
                log.warning("membership_not_refreshed", extra={"error": str(error)})

    async def _watch_forever(self, prefix: str) -> None:
        async with aclosing(self._catalog.watch(prefix)) as events:  # type: ignore[type-var]
            async for event in events:
                if prefix == keys.PARTITIONS and event.key:
                    self._changed.add(event.key)
                else:
                    self._dirty.add(prefix)
                self._is_dirty.set()


async def hear_of_write(membership: Membership) -> None:
    """Have this node know at once of what was just written. Whoever wrote it is told so whatever comes of this: watches tell
    the others, and this node too.
    """
    try:
        await membership.refresh()
    except MeshError as error:
        log.warning("membership_not_refreshed", extra={"error": str(error)})


def _avoid_orders(entries: Sequence[Entry]) -> dict[NodeId, AvoidOrder]:
    """Orders to avoid nodes. One that a newer program wrote is left out: nothing rests on it."""
    orders = {}
    for entry in entries:
        if entry.key.startswith(keys.AVOIDED):
            with suppress(Corrupt):
                order = decode_avoid_order(entry.value)
                orders[order.node] = order
    return orders
