"""The nodes a client may ask: their addresses, the keys their answers must be signed with, channels to them."""

from __future__ import annotations

import json
import random
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import grpc

from meshnode.auth.channel import SignedChannel
from meshnode.auth.keys import PublicKey
from meshnode.auth.pinned import open_pinned_channel
from meshnode.auth.tokens import TokenSigner
from meshnode.base.errors import InvalidRequest
from meshnode.base.ids import NodeId, parse_node_id
from meshnode.base.quick_dataclass import dataclass
from meshnode.base.texts import read_text
from meshnode.core.decoding import Fields
from meshnode.core.formats import check_level
from meshnode.core.placement import leader_rank
from meshnode.engine.ground.system import SystemClock

FAILED_MS: Final = 60_000
"""How long a node that failed is asked last, whatever its rank."""


@dataclass(frozen=True, kw_only=True, slots=True)
class NodeAddress:
    """One node: where it listens and whose key its answers are believed under."""

    node: str
    url: str
    """gRPC: `http://host:port` (loopback, or a network you trust) or `https://host:port`."""
    public_key: str
    """PEM."""
    other_keys: tuple[str, ...] = ()
    """PEM of other keys that will do, while the node's key is being replaced."""


def read_cluster_file(path: Path, *, is_tls: bool = False) -> list[NodeAddress]:
    """The nodes in a `cluster.json` (`meshnode up`, `meshnode init-cluster`), which does not say whether they speak TLS.

    Raises:
        InvalidRequest: it is none. NewerFormat: a newer program wrote it.
    """
    try:
        fields = Fields(json.loads(read_text(path)))
        if fields.has("format"):
            check_level(fields.number("format"), "cluster file", file=str(path))
        entries = map(Fields, fields.items("nodes"))
        return [
            NodeAddress(
                node=entry.parsed("node", parse_node_id),
                url=f"{'https' if is_tls else 'http'}://{entry.text('grpc')}",
                public_key=entry.text("public_key"),
                other_keys=entry.optional_texts("other_keys"),
            )
            for entry in entries
        ]
    except (OSError, ValueError, KeyError, TypeError, RecursionError, InvalidRequest) as error:
        raise InvalidRequest("not a cluster file", file=str(path), cause=str(error)) from error


class Nodes:
    """Channels to nodes, opened when needed, asked in an order that avoids the ones that failed last."""

    def __init__(
        self,
        addresses: Sequence[NodeAddress],
        signer: TokenSigner,
        credentials: grpc.ChannelCredentials | None = None,
        *,
        has_sessions: bool = False,
    ) -> None:
        """`credentials` are for `https://` addresses, `has_sessions` as in `SignedChannel`. Raises InvalidRequest."""
        if not addresses:
            raise InvalidRequest("a client needs the address of at least one node")
        self._signer = signer
        self._credentials = credentials
        self._has_sessions = has_sessions
        self._clock = SystemClock()
        checked = [(_target(address, credentials), _checked(address)) for address in addresses]
        random.shuffle(checked)  # spreads clients over nodes, and over the addresses of one
        self._addresses = {NodeId(address.node): (target, address) for target, address in checked}
        self._order = list(self._addresses)
        self._channels: dict[NodeId, SignedChannel] = {}
        self._failed_ms: dict[str, int] = {}

    def in_order(self) -> Iterator[SignedChannel]:
        """Every node's channel, those that failed last at the end."""
        for node in list(self._order):
            yield self.channel_to(node)

    def by_rank(self, name: str, *, is_write: bool) -> Iterator[SignedChannel]:
        """Every node's channel, in the order of `ranked`."""
        for node in self.ranked(name, is_write=is_write):
            yield self.channel_to(node)

    def ranked(self, name: str, *, is_write: bool) -> list[NodeId]:
        """Every node: whoever most likely leads the repository first for a write, last for a read. Those that failed
        lately come behind all others.
        """
        since_ms = self._clock.monotonic_ms() - FAILED_MS
        ranked = sorted(self._order, key=lambda node: leader_rank(name, node), reverse=not is_write)
        return sorted(ranked, key=lambda node: self._failed_ms.get(node, since_ms) > since_ms)

    def put_last(self, channel: SignedChannel) -> None:
        """Ask this one after all others next time."""
        self.note_failed(self.node_of(channel))

    def note_failed(self, node: NodeId) -> None:
        """The same by its id."""
        self._failed_ms[node] = self._clock.monotonic_ms()
        self._order.sort(key=lambda other: other == node)

    def node_of(self, channel: SignedChannel) -> NodeId:
        """Whose channel it is."""
        return next(node for node, known in self._channels.items() if known is channel)

    async def close(self) -> None:
        """Close all channels. Idempotent."""
        channels, self._channels = list(self._channels.values()), {}
        for channel in channels:
            await channel.close()

    def channel_to(self, node: NodeId) -> SignedChannel:
        """The channel to one of the nodes."""
        channel = self._channels.get(node)
        if channel is None:
            target, address = self._addresses[node]
            channel = self._channels[node] = open_pinned_channel(
                target,
                node,
                (address.public_key, *address.other_keys),
                signer=self._signer,
                credentials=self._credentials if address.url.startswith("https://") else None,
                clock=self._clock,
                has_sessions=self._has_sessions,
            )
        return channel


def _target(address: NodeAddress, credentials: grpc.ChannelCredentials | None) -> str:
    not_an_address = InvalidRequest("address must be http://host:port or https://host:port", url=address.url)
    try:
        parts = urlsplit(address.url)
        port = parts.port
    except ValueError as error:  # brackets without an end, or a port that is no number below 65536
        raise not_an_address from error
    if parts.scheme not in {"http", "https"} or not parts.hostname or not port or parts.path not in {"", "/"}:
        raise not_an_address
    if parts.scheme == "https" and credentials is None:
        raise InvalidRequest("an https address needs credentials", url=address.url)
    host = f"[{parts.hostname}]" if ":" in parts.hostname else parts.hostname
    return f"{host}:{port}"


def _checked(address: NodeAddress) -> NodeAddress:
    parse_node_id(address.node)
    for key in (address.public_key, *address.other_keys):
        PublicKey.parse(key)
    return address
