"""Bounds how many connections the HTTP server has, and how much those may bring of whom nobody knows who they are.

A connection is *at work* from the moment that its request is let in, by its token or as anonymous, until that is answered. All others are
*spare*: in a handshake, in a header, being refused, or at rest. Where a bound is reached, the one that has been spare the longest is closed.

Rule: none is closed that is at work, whose client still fetches the end of its answer, or before it has had `grace_ms`.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections import OrderedDict
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final, cast

from aiohttp import web

from meshnode.http.bounds import HttpBounds
from meshnode.http.reply import pending_bytes
from meshnode.open_files import connections_max

CONNECTIONS_LIMIT: Final = "http_connections"
"""Label of connections that were closed for others."""


class Connection(web.RequestHandler):
    """One of `Connections`, from before its handshake."""

    __slots__ = ("_accepted", "_all", "_wire", "has_worked", "spare_bytes")

    def __init__(
        self, among: Connections, accepted: socket.socket, server: web.Server, options: Mapping[str, Any]
    ) -> None:
        super().__init__(server, **options)
        self._all = among
        self._accepted = accepted
        self._wire: asyncio.Transport | None = None
        """Aiohttp forgets its transport before that has sent all."""
        self.has_worked = False
        self.spare_bytes = 0
        """What it has brought since it was last at work."""

    @property
    def is_delivering(self) -> bool:
        """Whether an answer to somebody who was let in may still be on its way."""
        return self.has_worked and pending_bytes(self._wire) > 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Begin to serve."""
        self._wire = cast("asyncio.Transport", transport)
        super().connection_made(transport)

    def data_received(self, data: bytes) -> None:
        """Parse and count."""
        super().data_received(data)
        self._all.note_bytes(self, len(data))

    def connection_lost(self, exc: BaseException | None) -> None:
        """Leave its place."""
        self._wire = None
        self._all.forget(self)
        super().connection_lost(exc)

    def begin_work(self) -> None:
        """Its request was let in."""
        self.has_worked = True
        self._all.unlist(self)

    def cut(self) -> None:
        """Close it without a word."""
        self._all.forget(self)
        if self._wire is not None:
            self._wire.abort()
        else:
            with suppress(OSError):  # it has ended already
                self._accepted.shutdown(socket.SHUT_RDWR)


def connection_of(request: web.BaseRequest) -> Connection:
    """The one that a request came by."""
    return cast("Connection", request.protocol)


class Connections:
    """All that are open. `options` are those of aiohttp's `RequestHandler`."""

    def __init__(
        self,
        server: web.Server,
        options: Mapping[str, Any],
        *,
        bounds: HttpBounds,
        tls: ssl.SSLContext | None,
        count_refused: Callable[[str], None],
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._server = server
        self._options = {**options, "loop": self._loop}
        self._bounds = bounds
        self._tls = tls
        self._count_refused = count_refused
        self._most = min(bounds.connections_max, connections_max())
        self._open: set[Connection] = set()
        self._beginning: dict[Connection, asyncio.Task[None]] = {}
        self._spare: OrderedDict[Connection, float] = OrderedDict()
        """Since when each is, the oldest first."""
        self._heavy: OrderedDict[Connection, float] = OrderedDict()
        """The same of spare ones that have brought more than a usual header."""
        self._heavy_bytes = 0

    @property
    def has_newcomers(self) -> bool:
        """Whether one was accepted that could not ask anything yet."""
        return bool(self._beginning)

    def is_last(self, connection: Connection, *, is_spare: bool) -> bool:
        """Whether an answer is to end its connection, in good order: others wait for its place, or it would be cut for its bytes one day."""
        return len(self._open) >= self._most or (is_spare and connection in self._heavy)

    def make_room(self) -> bool:
        """Whether one more may come."""
        return len(self._open) < self._most or self._has_cut_oldest(self._spare)

    def take(self, accepted: socket.socket) -> None:
        """Serve a new one."""
        connection = Connection(self, accepted, self._server, self._options)
        self._open.add(connection)
        self.rest(connection)
        self._beginning[connection] = self._loop.create_task(self._begin(connection, accepted))

    def rest(self, connection: Connection) -> None:
        """It is spare, from now on unless it was."""
        if connection in self._open:
            self._spare.setdefault(connection, self._loop.time())

    def note_bytes(self, connection: Connection, count: int) -> None:
        """It has brought so many."""
        if connection not in self._spare:
            return
        connection.spare_bytes += count
        if connection.spare_bytes > self._bounds.light_bytes:
            self._heavy_bytes += count if connection in self._heavy else connection.spare_bytes
            self._heavy.setdefault(connection, self._loop.time())
            while self._heavy_bytes > self._bounds.spare_bytes_max and self._has_cut_oldest(self._heavy):
                pass

    def unlist(self, connection: Connection) -> None:
        """It is not spare."""
        self._spare.pop(connection, None)
        if self._heavy.pop(connection, None) is not None:
            self._heavy_bytes -= connection.spare_bytes
        connection.spare_bytes = 0

    def forget(self, connection: Connection) -> None:
        """It is not open."""
        self._open.discard(connection)
        self.unlist(connection)

    async def end_handshakes(self) -> None:
        """Close those that aiohttp does not know yet."""
        for connection in self._beginning:
            connection.cut()
        if self._beginning:
            await asyncio.wait(self._beginning.values(), timeout=self._bounds.close_ms / 1_000)

    async def _begin(self, connection: Connection, accepted: socket.socket) -> None:
        time_s = None if self._tls is None else self._bounds.header_ms / 1_000
        try:
            await self._loop.connect_accepted_socket(
                lambda: connection, accepted, ssl=self._tls, ssl_handshake_timeout=time_s
            )
        except OSError:  # of the handshake; the loop has closed the socket
            self.forget(connection)
        finally:
            del self._beginning[connection]

    def _has_cut_oldest(self, listed: OrderedDict[Connection, float]) -> bool:
        now = self._loop.time()
        for _ in range(len(listed)):
            connection, since = next(iter(listed.items()))
            if now - since < self._bounds.grace_ms / 1_000:
                break
            if not connection.is_delivering:
                connection.cut()
                self._count_refused(CONNECTIONS_LIMIT)
                return True
            listed[connection] = now
            listed.move_to_end(connection)
        return False
