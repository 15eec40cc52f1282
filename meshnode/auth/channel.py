"""Calls another node over gRPC: signs each request, believes no answer that is not signed.

    SignedChannel.unary(method, body) -> bytes
    SignedChannel.stream(method, messages) -> SignedStream, an async iterator of bytes (auth/stream.py)

Messages are raw bytes: what is signed is what travels. Rule: `CallFailed.was_answered` is True only where the
peer's own signature stands under the failure; anything else is a broken way there, and what the peer did is unknown.
gRPC's own retries are off: who may repeat what is decided above.
Source: https://grpc.github.io/grpc/core/group__grpc__arg__keys.html for the options.
"""

from __future__ import annotations

import asyncio
import os
import weakref
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import grpc

from meshnode.auth.answers import (
    CallFailed,
    SessionLost,
    Trust,
    closed_meanwhile,
    fail_call,
    trailing_of,
)
from meshnode.auth.ended_calls import let_go_of_call
from meshnode.auth.host_names import NameSearch, has_failed
from meshnode.auth.proxies import proxy_variable
from meshnode.auth.registry import KeyRegistry
from meshnode.auth.stream import SignedStream
from meshnode.auth.tokens import MessageTrace, TokenSigner
from meshnode.base.errors import InvalidRequest
from meshnode.base.waits import is_cancelled_from_outside
from meshnode.open_files import connections_max
from meshnode.ports import Clock

__all__ = ["HEALTH", "MESSAGE_BYTES_MAX", "CallFailed", "SignedChannel", "SignedStream", "server_options"]

MESSAGE_BYTES_MAX: Final = 8 << 20
"""Chunks are at most 1 MiB; pages of references may be larger."""

KEEPALIVE_MS: Final = 5_000
"""How long a connection with calls may be silent before it is probed."""

KEEPALIVE_TIMEOUT_MS: Final = 3_000
"""How long the other machine may leave bytes unacknowledged before the connection is given up. For a process that hangs: `auth/silence.py`."""

HANDSHAKE_MS: Final = 20_000
"""How long a server waits for a new connection's first words, TLS included."""

BULK_BYTES_MIN: Final = 512 << 10
"""A request of this length goes with the streams."""

BULK_WARM_MS: Final = 60_000
"""How often their connection carries a health call while the other one is in use: a firewall forgets an idle one without a word."""
BULK_PROBE_MS: Final = 2_000
"""The same while calls are open there. That the other side has given a connection up shows only when something is sent, and gRPC
sends no keep-alive for a minute while one of its pings is unanswered."""

HEALTH: Final = "/grpc.health.v1.Health/Check"
HEALTH_MS: Final = 30_000

BACKOFF_MS_MIN: Final = 100
BACKOFF_MS_MAX: Final = 1_000
"""A restarted peer must be found again within a second."""


def server_options() -> list[tuple[str, int]]:
    """Options for a gRPC server that `SignedChannel` calls: the same limits, and its keep-alives are welcome."""
    return [
        ("grpc.max_send_message_length", MESSAGE_BYTES_MAX),
        ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
        ("grpc.so_reuseport", 0),
        ("grpc.http2.min_ping_interval_without_data_ms", KEEPALIVE_MS // 2),
        ("grpc.max_allowed_incoming_connections", connections_max()),
        ("grpc.server_handshake_timeout_ms", HANDSHAKE_MS),
        # Else the connection of a machine that vanished between two calls would keep its place for ever.
        ("grpc.keepalive_permit_without_calls", 1),
        ("grpc.keepalive_time_ms", 4 * KEEPALIVE_MS),
        ("grpc.keepalive_timeout_ms", KEEPALIVE_TIMEOUT_MS),
        ("grpc.http2.max_pings_without_data", 0),
    ]


def channel_options(connect_ms: int) -> list[tuple[str, int]]:
    """Options of a channel to a peer."""
    return [
        ("grpc.max_send_message_length", MESSAGE_BYTES_MAX),
        ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
        ("grpc.enable_retries", 0),
        ("grpc.service_config_disable_resolution", 1),
        ("grpc.use_local_subchannel_pool", 1),
        ("grpc.keepalive_time_ms", KEEPALIVE_MS),
        ("grpc.keepalive_timeout_ms", KEEPALIVE_TIMEOUT_MS),
        ("grpc.http2.max_pings_without_data", 0),
        ("grpc.initial_reconnect_backoff_ms", BACKOFF_MS_MIN),
        # The name misleads: this is how long one attempt to connect may take.
        ("grpc.min_reconnect_backoff_ms", connect_ms),
        ("grpc.max_reconnect_backoff_ms", BACKOFF_MS_MAX),
        # A container that starts again may have another address; gRPC would ask for it only every 30 s.
        ("grpc.dns_min_time_between_resolutions_ms", BACKOFF_MS_MAX),
    ]


class SignedChannel:
    """A connection to one node. It connects by itself, again and again, whenever there is a call to make."""

    def __init__(
        self,
        target: str,
        *,
        audience: str,
        signer: TokenSigner,
        registry: KeyRegistry,
        expected_issuer: str,
        credentials: grpc.ChannelCredentials | None,
        clock: Clock,
        connect_ms: int,
        has_sessions: bool = False,
        has_bulk_apart: bool = False,
    ) -> None:
        """Prepare calls to `target` (host:port); nothing is sent yet. Must be called inside a running loop.

        `audience` goes into requests (the node's id or the cluster's), `expected_issuer` must sign the answers
        (`node:<id>`). `credentials` None means plaintext. A connection not accepted within `connect_ms` fails
        the calls that wait for it. `has_sessions`: reads are signed until the node has agreed on a session, then sealed
        (`auth/sessions.py`); for applications. `has_bulk_apart`: streams and long requests have a second connection, so that on
        a full link no vote or health call waits behind a pack; for nodes.
        """
        self._dial = partial(dial, target, credentials)
        self._options = channel_options(connect_ms)
        self._clock = clock
        self._search = NameSearch(
            target,
            dial=partial(self._dial, self._options),
            channels=lambda: {self._channel, self._bulk},
            ask=self._ask_health_on,
            replace=self._replace,
        )
        self._trust = Trust(
            audience=audience,
            signer=signer,
            registry=registry,
            expected_issuer=expected_issuer,
            clock=clock,
            has_sessions=has_sessions,
            on_unanswered=self._search.note_unanswered,
        )
        self._channel = self._bulk = self._dial(self._options)
        if has_bulk_apart:
            self._bulk = self._dial(self._options)
        self._warmed_ms = clock.monotonic_ms()
        self._warming: set[asyncio.Task[None]] = set()
        self._streams: weakref.WeakSet[SignedStream] = weakref.WeakSet()
        self._long_requests = 0
        self.target = target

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
        """Call `method` ("/mesh.v1.RefService/ListRefs") with one message; its answer.

        `is_read` says that the method changes nothing, so that it may go under a session. `audiences`: all nodes that this node
        calls with the same `body` just now; one token does for them.

        Raises:
            CallFailed: an error status, no way there, deadline over, or an answer that is not the peer's.
        """
        check_timeout(timeout_ms)
        if not is_read:
            return await self._ask(method, body, timeout_ms, metadata, is_read=False, audiences=audiences)
        expires_ms = self._clock.monotonic_ms() + timeout_ms
        try:
            return await self._ask(method, body, timeout_ms, metadata, is_read=True)
        except SessionLost:
            left_ms = max(1, expires_ms - self._clock.monotonic_ms())
            return await self._ask(method, body, left_ms, metadata, is_read=False)

    async def _ask(
        self,
        method: str,
        body: bytes,
        timeout_ms: int,
        metadata: Sequence[tuple[str, str]],
        *,
        is_read: bool,
        audiences: Sequence[str] = (),
        channel: grpc.aio.Channel | None = None,
    ) -> bytes:
        signed, all_metadata = await self._trust.sign(method, body, metadata, is_read=is_read, audiences=audiences)
        is_long = len(body) >= BULK_BYTES_MIN
        channel = channel or self._choose(is_bulk=is_long)
        open_call: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(method)
        try:
            call = open_call(body, timeout=timeout_ms / 1000, metadata=all_metadata)
        except grpc.aio.UsageError:  # the channel is closed
            raise closed_meanwhile() from None
        sent = MessageTrace.of(body)
        self._long_requests += is_long
        try:
            answer = await call
            trailing = trailing_of(await call.trailing_metadata())
            detail = await call.details() or ""
        except grpc.aio.AioRpcError as error:
            raise fail_call(self._trust, signed, error, request=sent, response=MessageTrace()) from error
        except asyncio.CancelledError as error:
            let_go_of_call(error)
            if is_cancelled_from_outside():
                raise
            raise closed_meanwhile() from None
        finally:
            self._long_requests -= is_long
            del call  # whoever keeps a failure keeps this frame
        self._trust.check_ok(signed, detail, trailing, request=sent, response=MessageTrace.of(answer))
        return answer

    def stream(
        self,
        method: str,
        messages: AsyncIterator[bytes] | bytes,
        *,
        timeout_ms: int,
        metadata: Sequence[tuple[str, str]] = (),
        is_read: bool = False,
    ) -> SignedStream:
        """Prepare a call with a stream in at least one direction; see SignedStream for when it begins.

        `messages` is the single request message, or all of them (at least one); the stream closes it.
        `timeout_ms` counts from now on. `is_read` as in `unary`; it matters where there is a single request message.
        """
        check_timeout(timeout_ms)
        stream = SignedStream(
            self._choose(is_bulk=True),
            self._trust,
            method,
            messages,
            timeout_ms=timeout_ms,
            metadata=tuple(metadata),
            clock=self._clock,
            is_read=is_read,
        )
        if self._bulk is not self._channel:
            self._streams.add(stream)
        return stream

    def _choose(self, *, is_bulk: bool) -> grpc.aio.Channel:
        """The connection for a call. Each call has the second one made, and none waits for that or fails by it.

        It does not stand in for a first one that has failed: while it is idle, it seems ready though the machine is gone.
        """
        self._search.look()
        if self._bulk is self._channel:
            return self._channel
        is_ready = self._bulk.get_state(try_to_connect=True) is grpc.ChannelConnectivity.READY
        if is_ready and self._is_warming_due():
            self._warmed_ms = self._clock.monotonic_ms()
            warming = asyncio.create_task(self._warm(), name="bulk-health")
            self._warming.add(warming)
            warming.add_done_callback(self._warming.discard)
        return self._bulk if is_bulk and is_ready and not has_failed(self._channel) else self._channel

    def _is_warming_due(self) -> bool:
        since_ms = self._clock.monotonic_ms() - self._warmed_ms
        if since_ms < BULK_PROBE_MS:
            return False
        return since_ms >= BULK_WARM_MS or self._long_requests > 0 or any(not one.is_over for one in self._streams)

    async def _warm(self) -> None:
        with suppress(CallFailed):
            await self._ask_health_on(self._bulk)

    async def _ask_health_on(self, channel: grpc.aio.Channel) -> None:
        await self._ask(HEALTH, b"", HEALTH_MS, (), is_read=False, channel=channel)

    @property
    def is_broken(self) -> bool:
        """Whether there is no connection, and the last attempt to make one failed: calls fail until the next one."""
        return has_failed(self._channel)

    async def redial(self) -> None:
        """Replace each connection whose last attempt failed: gRPC would pause before the next. What runs on the other goes on."""
        await self._replace(set(filter(has_failed, (self._channel, self._bulk))))

    async def _replace(self, useless: set[grpc.aio.Channel]) -> None:
        fresh = {one: self._dial(self._options) for one in useless & {self._channel, self._bulk}}
        self._channel, self._bulk = fresh.get(self._channel, self._channel), fresh.get(self._bulk, self._bulk)
        for failed in fresh:
            await failed.close()

    async def close(self) -> None:
        """Break off what is running and close the connection. Idempotent."""
        self._search.stop()
        await self._channel.close()
        await self._bulk.close()
        await self._search.ended()
        if self._warming:
            await asyncio.wait(self._warming)  # their calls have ended with the connection


def dial(target: str, credentials: grpc.ChannelCredentials | None, options: list[tuple[str, int]]) -> grpc.aio.Channel:
    """A plain channel to a node at host:port; `credentials` None means plaintext."""
    options = [*options, ("grpc.enable_http_proxy", int(bool(proxy_variable(target, os.environ))))]
    if credentials is None:
        return grpc.aio.insecure_channel(target, options=options)
    return grpc.aio.secure_channel(target, credentials, options=options)


def check_timeout(timeout_ms: int) -> None:
    """Check that a call has an end. Raises InvalidRequest."""
    if timeout_ms <= 0:
        raise InvalidRequest("call needs a timeout above zero", timeout_ms=timeout_ms)
