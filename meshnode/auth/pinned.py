"""Opens a channel to a node that is known before any catalog says so: by its address and its public keys.

Rules: an answer is believed under the keys given here and under no other, whatever the cluster lists meanwhile. A call ends some ten
seconds after its node has fallen silent, so that most of its time is left for another one.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from functools import cached_property
from typing import Final

import grpc

from meshnode.auth.channel import HEALTH, CallFailed, SignedChannel, SignedStream, channel_options
from meshnode.auth.registry import KeyRegistry, node_issuer
from meshnode.auth.silence import SilenceWatch
from meshnode.auth.tokens import TokenSigner
from meshnode.base.ids import NodeId
from meshnode.core.nodes import Node, NodeState
from meshnode.ports import Clock

CONNECT_MS: Final = 2_000
"""A node that does not accept a connection within this is passed over, and the next one asked."""
LOOK_MS: Final = 1_500
LOOKS: Final = 5
"""So many looks may a health call stay unanswered. A node that stands still for that long has lost its lease, and others lead."""
LOOKS_AT_REST: Final = 10
"""Between the health calls for a stream that lasts, as one of events does."""
_HEALTH_MS: Final = 60_000
"""Longer than all looks: a health call must not end by itself."""


def open_pinned_channel(
    target: str,
    node: NodeId,
    public_keys: tuple[str, ...],
    *,
    signer: TokenSigner,
    credentials: grpc.ChannelCredentials | None,
    clock: Clock,
    has_sessions: bool = False,
) -> SignedChannel:
    """A channel to `node` at `target` (host:port) that believes its answers under `public_keys` (PEM) only.

    Nothing is sent yet; `credentials` None means plaintext. Must be called inside a running loop.
    """
    entry = Node(
        node=node,
        grpc_url=target,
        http_url="",
        zone="",
        weight=0,
        state=NodeState.AVAILABLE,
        public_keys=public_keys,
    )
    registry = KeyRegistry()
    registry.replace([entry], [])
    return _PinnedChannel(
        target,
        audience=node,
        signer=signer,
        registry=registry,
        expected_issuer=node_issuer(node),
        credentials=credentials,
        clock=clock,
        connect_ms=CONNECT_MS,
        has_sessions=has_sessions,
    )


class _PinnedChannel(SignedChannel):
    """Gives up its connection, with all calls on it, where the node falls silent. The next call makes another."""

    @cached_property
    def _watch(self) -> SilenceWatch:
        return SilenceWatch(
            self._trust.audience,
            ask=self._ask_health,
            look_s=lambda: LOOK_MS / 1_000,
            looks=lambda: LOOKS,
            on_silent=self._hang_up,
            looks_at_rest=LOOKS_AT_REST,
        )

    async def unary(
        self,
        method: str,
        body: bytes,
        *,
        timeout_ms: int,
        metadata: Sequence[tuple[str, str]] = (),
        is_read: bool = False,
        audiences: Sequence[str] = (),
    ) -> bytes:
        return await self._watch.unary(
            super().unary(method, body, timeout_ms=timeout_ms, metadata=metadata, is_read=is_read, audiences=audiences)
        )

    def stream(
        self,
        method: str,
        messages: AsyncIterator[bytes] | bytes,
        *,
        timeout_ms: int,
        metadata: Sequence[tuple[str, str]] = (),
        is_read: bool = False,
    ) -> SignedStream:
        return self._watch.stream(
            super().stream(method, messages, timeout_ms=timeout_ms, metadata=metadata, is_read=is_read)
        )

    async def close(self) -> None:
        await self._watch.close()
        await super().close()

    async def _ask_health(self) -> None:
        """Return when a health call ends, on the calls' connection or on another: on a thin link the first stands behind a pack."""
        calls = [asyncio.create_task(self._ask_on(self._channel)), asyncio.create_task(self._ask_apart())]
        try:
            await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for call in calls:
                call.cancel()
            await asyncio.wait(calls)

    async def _ask_apart(self) -> None:
        await asyncio.sleep(LOOK_MS / 1_000)
        async with self._dial(channel_options(_HEALTH_MS)) as apart:
            await self._ask_on(apart)

    async def _ask_on(self, connection: grpc.aio.Channel) -> None:
        with suppress(CallFailed):
            await self._ask(HEALTH, b"", _HEALTH_MS, (), is_read=False, channel=connection)

    async def _hang_up(self) -> None:
        silent = self._channel
        self._channel = self._bulk = self._dial(channel_options(CONNECT_MS))
        await silent.close()
