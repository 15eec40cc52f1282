"""Ends the calls to a node that says nothing any more: one that hangs or was stopped still accepts connections and bytes.

    a call is open for a while --> health call --> answered: look again later
                                               +-> no answer, and the node's lease has run out:
                                                   the channel is closed, and with it every call on it

So a call waits for a silent node no longer than the node's lease lives (`replication.lease_ms`), whatever its own deadline is. A
node that keeps its lease is slow, not silent, and is waited for twice as long: the catalog may be away.
Looks are counted, not time: a node that stood still itself does not blame its peers.
"""

from __future__ import annotations

import asyncio
import logging
import weakref
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from typing import Final, Protocol

from meshnode.auth.answers import CallFailed
from meshnode.auth.channel import HEALTH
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
        self._is_online = is_online
        self._on_silent = on_silent
        self._unary = 0
        self._streams: weakref.WeakSet[SignedStream] = weakref.WeakSet()
        self._answers = 0
        self._watch: asyncio.Task[None] | None = None

    @property
    def is_broken(self) -> bool:
        """Whether there is no connection, and the last attempt to make one failed."""
        return self._channel.is_broken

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
        self._unary += 1
        self._keep_watch()
        try:
            answer = await self._channel.unary(
                method, body, timeout_ms=timeout_ms, metadata=metadata, audiences=audiences
            )
        finally:
            self._unary -= 1
        self._note_answer()
        return answer

    def stream(
        self,
        method: str,
        messages: AsyncIterator[bytes] | bytes,
        *,
        timeout_ms: int,
        metadata: Sequence[tuple[str, str]] = (),
    ) -> SignedStream:
        """Prepare a call with streams; it raises CallFailed where the node falls silent."""
        stream = self._channel.stream(method, messages, timeout_ms=timeout_ms, metadata=metadata)
        stream.on_answered = self._note_answer
        self._streams.add(stream)
        self._keep_watch()
        return stream

    async def close(self) -> None:
        """Break off what is running and close the connection."""
        watch, self._watch = self._watch, None
        if watch is not None and watch is not asyncio.current_task():
            watch.cancel()
            await asyncio.wait({watch})
        await self._channel.close()

    def _note_answer(self) -> None:
        self._answers += 1

    def _keep_watch(self) -> None:
        if self._watch is None or self._watch.done():
            self._watch = asyncio.create_task(self._watch_calls(), name=f"liveness {self._node}")

    async def _watch_calls(self) -> None:
        """Look at the node for as long as calls are open."""
        while self._has_calls():
            answers = self._answers
            await asyncio.sleep(self._look_s())
            if self._has_calls() and self._answers == answers and await self._is_silent():
                log.warning("peer_silent", extra={"peer": self._node, "calls": self._unary + len(self._streams)})
                self._on_silent()
                await self.close()
                return

    def _has_calls(self) -> bool:
        return self._unary > 0 or any(not stream.is_over for stream in self._streams)

    async def _is_silent(self) -> bool:
        """Whether a health call stays without any end, be it an error: a broken connection ends its calls by itself.

        An answer to any other call does as well: on a full link the health call stands behind them.
        """
        call = asyncio.create_task(self._ask(), name=f"liveness call {self._node}")
        looks, answers = 0, self._answers
        try:
            while looks < (LOOKS_ONLINE if self._is_online() else LOOKS_OFFLINE):
                done, _ = await asyncio.wait({call}, timeout=self._look_s())
                if done or not self._has_calls() or self._answers != answers:
                    return False
                looks += 1
            return True
        finally:
            call.cancel()
            await asyncio.wait({call})

    async def _ask(self) -> None:
        with suppress(CallFailed):
            await self._channel.unary(HEALTH, b"", timeout_ms=3 * self._lease_ms())

    def _look_s(self) -> float:
        return self._lease_ms() / LOOKS_PER_LEASE / 1_000
