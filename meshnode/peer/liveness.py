"""Ends the calls to a node that says nothing any more (`auth/silence.py`): the channel is closed, and with it every call on it.

A call waits for a silent node no longer than the node's lease lives (`replication.lease_ms`), whatever its own deadline is. A
node that keeps its lease is slow, not silent, and is waited for twice as long: the catalog may be away.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from typing import Final, Protocol

from meshnode.auth.answers import CallFailed
from meshnode.auth.channel import HEALTH
from meshnode.auth.silence import SilenceWatch
from meshnode.auth.stream import SignedStream
from meshnode.base.ids import NodeId

log = logging.getLogger("meshnode.peer")

LOOKS_PER_LEASE: Final = 6
"""A lease is so many looks long."""
LOOKS_OFFLINE: Final = 2
"""Looks at a health call of a node without a lease before it counts as unanswered."""
LOOKS_ONLINE: Final = 2 * LOOKS_PER_LEASE
"""The same of a node that has its lease, as far as this one has heard."""


class Channel(Protocol):
    """`auth.channel.SignedChannel`."""

    @property
    def is_broken(self) -> bool:
        """Whether there is no connection, and the last attempt to make one failed."""
        ...

    async def redial(self) -> None:
        """Have the next call try to connect, whatever the last attempt found."""
        ...

    async def unary(
        self,
        method: str,
        body: bytes,
        *,
        timeout_ms: int,
        metadata: Sequence[tuple[str, str]] = (),
        audiences: Sequence[str] = (),
    ) -> bytes:
        """Call with one message. Raises CallFailed."""
        ...

    def stream(
        self,
        method: str,
        messages: AsyncIterator[bytes] | bytes,
        *,
        timeout_ms: int,
        metadata: Sequence[tuple[str, str]] = (),
    ) -> SignedStream:
        """Prepare a call with streams."""
        ...

    async def close(self) -> None:
        """Break off what is running and close the connection."""
        ...


class WatchedChannel:
    """A channel to one node whose calls end when the node falls silent. Implements `Channel`."""

    def __init__(
        self,
        channel: Channel,
        node: NodeId,
        *,
        lease_ms: Callable[[], int],
        is_online: Callable[[], bool],
        on_silent: Callable[[], None],
    ) -> None:
        """`is_online` tells whether the node has its lease; `on_silent` is called once, before the calls end."""
        self._channel = channel
        self._node = node
        self._lease_ms = lease_ms
        self._on_silent = on_silent
        self._watch = SilenceWatch(
            node,
            ask=self._ask,
            look_s=lambda: lease_ms() / LOOKS_PER_LEASE / 1_000,
            looks=lambda: LOOKS_ONLINE if is_online() else LOOKS_OFFLINE,
            on_silent=self._give_up,
        )

    @property
    def is_broken(self) -> bool:
        """Whether there is no connection, and the last attempt to make one failed."""
        return self._channel.is_broken

    async def redial(self) -> None:
        """Have the next call try to connect, whatever the last attempt found."""
        await self._channel.redial()

    async def unary(
        self,
        method: str,
        body: bytes,
        *,
        timeout_ms: int,
        metadata: Sequence[tuple[str, str]] = (),
        audiences: Sequence[str] = (),
    ) -> bytes:
        """Call with one message. Raises CallFailed, also where the node falls silent."""
        return await self._watch.unary(
            self._channel.unary(method, body, timeout_ms=timeout_ms, metadata=metadata, audiences=audiences)
        )

    def stream(
        self,
        method: str,
        messages: AsyncIterator[bytes] | bytes,
        *,
        timeout_ms: int,
        metadata: Sequence[tuple[str, str]] = (),
    ) -> SignedStream:
        """Prepare a call with streams; it raises CallFailed where the node falls silent."""
        return self._watch.stream(self._channel.stream(method, messages, timeout_ms=timeout_ms, metadata=metadata))

    async def close(self) -> None:
        """Break off what is running and close the connection."""
        await self._watch.close()
        await self._channel.close()

    async def _ask(self) -> None:
        with suppress(CallFailed):
            await self._channel.unary(HEALTH, b"", timeout_ms=3 * self._lease_ms())

    async def _give_up(self) -> None:
        log.warning("peer_silent", extra={"peer": self._node, "calls": self._watch.calls})
        self._on_silent()
        await self.close()
