"""Keeps one signed channel to each node, dialled again when the catalog gives the node another address.

A channel connects by itself and again after a break; it is made on first use and closed with this. While a node is down,
gRPC pauses up to a second between attempts and fails every call meanwhile by what the last one found. So a node that has
called is dialled anew: it is there, whatever was found before. A node that falls silent loses its channel with all calls on
it (`peer/liveness.py`).

A channel shows the certificate that it was made with. When this node's is renewed, the next call dials anew; what runs on the
old channel goes on there, and it is closed at the renewal after.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from meshnode.base.errors import PeerUnavailable
from meshnode.base.ids import NodeId
from meshnode.config import ReplicationSettings
from meshnode.core.nodes import Node
from meshnode.peer.liveness import Channel, WatchedChannel
from meshnode.ports import Membership

ChannelFactory = Callable[[Node], Channel]
"""Makes a channel to a node's `grpc_url` that believes that node's answers only."""


@dataclass(slots=True)
class _Dialled:
    url: str
    channel: WatchedChannel
    certificate: int
    """Version of the certificate that it shows."""
    has_called: bool = False
    """The node has called since its channel was last used."""


class Channels:
    """Channels by node."""

    def __init__(
        self,
        membership: Membership,
        factory: ChannelFactory,
        replication: ReplicationSettings | None = None,
        certificate_version: Callable[[], int] = lambda: 0,
    ) -> None:
        """`replication.lease_ms` is how long a node may be silent; `certificate_version` grows when new channels show another
        certificate.
        """
        self._membership = membership
        self._factory = factory
        self._replication = replication or ReplicationSettings()
        self._certificate_version = certificate_version
        self._dialled: dict[NodeId, _Dialled] = {}
        self._outdated: dict[NodeId, Channel] = {}
        """Channels with the last certificate, for what still runs there."""
        self._is_closed = False

    async def to(self, node: NodeId) -> Channel:
        """The channel to `node`.

        Raises:
            PeerUnavailable: the catalog does not list the node, or this is closed; nothing was sent.
        """
        entry = self._membership.nodes().get(node)
        if entry is None or self._is_closed:
            await self._drop(node)
            raise PeerUnavailable("node cannot be called", node=node, is_listed=entry is not None, is_untouched=True)
        certificate = self._certificate_version()
        dialled = self._dialled.get(node)
        if dialled is not None and dialled.url == entry.grpc_url:
            if dialled.certificate != certificate:
                return await self._renew(node, _Dialled(entry.grpc_url, self._dial(entry), certificate))
            has_called, dialled.has_called = dialled.has_called, False
            if has_called and dialled.channel.is_broken:
                await dialled.channel.redial()
            return dialled.channel
        fresh = _Dialled(entry.grpc_url, self._dial(entry), certificate)
        await self._drop(node, successor=fresh)
        return fresh.channel

    def note_alive(self, node: NodeId) -> None:
        """`node` has called, so it can be called."""
        dialled = self._dialled.get(node)
        if dialled is not None:
            dialled.has_called = True

    async def close(self) -> None:
        """Close every channel. Idempotent."""
        self._is_closed = True
        for node in list(self._dialled):
            await self._drop(node)

    async def _renew(self, node: NodeId, successor: _Dialled) -> Channel:
        """Leave the old channel to what runs there, and close the one before."""
        older, self._outdated[node] = self._outdated.get(node), self._dialled[node].channel
        self._dialled[node] = successor
        if older is not None:
            await older.close()
        return successor.channel

    def _dial(self, entry: Node) -> WatchedChannel:
        node = entry.node

        def forget() -> None:
            dialled = self._dialled.get(node)
            if dialled is not None and dialled.channel is channel:
                del self._dialled[node]

        channel = WatchedChannel(
            self._factory(entry),
            node,
            lease_ms=lambda: self._replication.lease_ms,
            is_online=lambda: node in self._membership.online(),
            on_silent=forget,
        )
        return channel

    async def _drop(self, node: NodeId, successor: _Dialled | None = None) -> None:
        old = self._dialled.pop(node, None)
        if successor is not None:
            self._dialled[node] = successor
        outdated = self._outdated.pop(node, None)
        if old is not None:
            await old.channel.close()
        if outdated is not None:
            await outdated.close()
