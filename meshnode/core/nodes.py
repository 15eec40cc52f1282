"""What the catalog keeps of a node: how it is reached and believed, what is wanted of it, and that it is up.

    nodes/<node>    Node          from its joining to its removal
    online/<node>   OnlineNode    as long as the node's lease

What is wanted of a node (`state`) is the operators' word, that it is up its own; neither says anything of the other.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import field
from enum import Enum
from functools import lru_cache
from typing import Final

from meshnode.base.ids import NodeId, PartitionId, parse_node_id, parse_partition_id
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.decoding import decode
from meshnode.core.formats import LEVEL_FIRST
from meshnode.core.keys import DECODED_MAX, encode_json

LAG_TIMES: Final = 3
LAG_MS: Final = 40
"""A node lags where it waits so many times as long as the quickest one, and so much more."""


class NodeState(Enum):
    """What the operator wants of a node."""

    AVAILABLE = "available"
    DRAINING = "draining"
    DISABLED = "disabled"
    DELETING = "deleting"


@dataclass(frozen=True, kw_only=True, slots=True)
class Node:
    """A node as the catalog lists it."""

    node: NodeId
    grpc_url: str
    """host:port that peers dial."""
    http_url: str
    zone: str
    weight: int
    state: NodeState
    public_keys: tuple[str, ...]
    """PEM, the current one first; more than one while a rotation overlaps."""


@dataclass(frozen=True, kw_only=True, slots=True)
class OnlineNode:
    """That a node is up; goes away with its lease."""

    node: NodeId
    version: str
    started_at_ms: int
    format_level: int = LEVEL_FIRST
    """The newest that its program knows; the first release does not tell."""
    is_looking: bool = False
    """Whether it still looks at its replicas after its start: nobody may take a copy away because it has one."""
    looked_at: frozenset[PartitionId] = frozenset()
    """Partitions of which that does not hold any more. An older program knows of none, and waits for all."""
    is_full: bool = False
    """Whether its disk lacks room, so that others had better lead writes. Advice, which an older program does without."""
    is_stalled: bool = False
    """Whether its disk hangs or fails, so that others had better not wait for it. Advice as well."""
    waits_ms: int | None = field(default=None, compare=False)
    """The way to the catalog and a small write to its disk; None: it does not tell. Advice on who leads, and no change of the cluster."""
    unreached: frozenset[NodeId] = field(default=frozenset(), compare=False)
    """Peers that keep their leases and do not answer this node. Advice of the same kind."""

    def is_looking_in(self, partition: PartitionId) -> bool:
        """Whether what records say of its replicas there is not sure yet."""
        return self.is_looking and partition not in self.looked_at


def lagging_nodes(nodes: Collection[OnlineNode]) -> list[NodeId]:
    """Those that had better leave it to the others to lead writes.

    Nobody where one does not tell: an older program would go on sending writes to a leader that the others avoid.
    """
    told = {node.node: node.waits_ms for node in nodes if node.waits_ms is not None}
    if not told or len(told) < len(nodes):
        return []
    lag_ms = LAG_TIMES * min(told.values()) + LAG_MS
    return [node for node, waits_ms in told.items() if waits_ms >= lag_ms]


def lost_links(nodes: Collection[OnlineNode]) -> dict[NodeId, set[NodeId]]:
    """For each of `nodes` that has any, the others that it cannot call or be called by: what it leads would go without those."""
    online = {node.node for node in nodes}
    lost: dict[NodeId, set[NodeId]] = {}
    for node in nodes:
        for peer in node.unreached & online:
            lost.setdefault(node.node, set()).add(peer)
            lost.setdefault(peer, set()).add(node.node)
    return lost


def encode_node(node: Node) -> bytes:
    """The node as JSON."""
    return encode_json(
        {
            "v": LEVEL_FIRST,
            "node": node.node,
            "grpc_url": node.grpc_url,
            "http_url": node.http_url,
            "zone": node.zone,
            "weight": node.weight,
            "state": node.state.value,
            "public_keys": list(node.public_keys),
        }
    )


@lru_cache(DECODED_MAX)
def decode_node(value: bytes) -> Node:
    """The node of its JSON. Raises Corrupt."""
    return decode(
        value,
        "node",
        lambda fields: Node(
            node=fields.parsed("node", parse_node_id),
            grpc_url=fields.text("grpc_url"),
            http_url=fields.text("http_url"),
            zone=fields.text("zone"),
            weight=fields.number("weight"),
            state=NodeState(fields.text("state")),
            public_keys=fields.texts("public_keys"),
        ),
    )


def encode_online(online: OnlineNode) -> bytes:
    """The liveness entry as JSON."""
    told = {
        "v": LEVEL_FIRST,
        "node": online.node,
        "version": online.version,
        "started_at_ms": online.started_at_ms,
        "format_level": online.format_level,
    }
    if online.waits_ms is not None:
        told["waits_ms"] = online.waits_ms
    if online.unreached:
        told["unreached"] = sorted(online.unreached)
    looking = {"is_looking": True, "looked_at": sorted(online.looked_at)} if online.is_looking else {}
    disk = {"is_full": online.is_full, "is_stalled": online.is_stalled}
    return encode_json({**told, **looking, **{name: True for name, is_so in disk.items() if is_so}})


@lru_cache(DECODED_MAX)
def decode_online(value: bytes) -> OnlineNode:
    """The liveness entry of its JSON. Raises Corrupt."""
    return decode(
        value,
        "online node",
        lambda fields: OnlineNode(
            node=fields.parsed("node", parse_node_id),
            version=fields.text("version"),
            started_at_ms=fields.number("started_at_ms"),
            format_level=fields.number("format_level") if fields.has("format_level") else LEVEL_FIRST,
            is_looking=fields.has("is_looking") and fields.truth("is_looking"),
            looked_at=frozenset(map(parse_partition_id, fields.optional_numbers("looked_at"))),
            is_full=fields.has("is_full") and fields.truth("is_full"),
            is_stalled=fields.has("is_stalled") and fields.truth("is_stalled"),
            waits_ms=fields.number("waits_ms") if fields.has("waits_ms") else None,
            unreached=frozenset(fields.all_parsed("unreached", parse_node_id) if fields.has("unreached") else ()),
        ),
    )
