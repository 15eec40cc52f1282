"""Sends answers: whole ones at once, git's in pieces, each at the pace of its reader.

An answer whose body breaks off is never ended properly: the connection is aborted, so that no client takes the
first half for the whole. Where only the end of the connection would end the body (HTTP/1.0), it is reset.

A reader is slow for as long as it takes bytes; one that takes none for `idle_ms` is given up. What the kernel
still holds counts as not taken, otherwise its buffer of some megabytes would hide both.

Source: RFC 9112 section 8; http-backend.c (hdr_nocache); tcp(7) (SIOCOUTQ).
"""

from __future__ import annotations

import asyncio
import fcntl
import socket
import struct
import termios
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, nullcontext
from typing import Final

from aiohttp import web

from meshnode.base.errors import DeadlineExceeded
from meshnode.base.ids import NodeId
from meshnode.http.bounds import HttpBounds
from meshnode.http.request_body import discard, is_read
from meshnode.http.status import Answer

NO_CACHE: Final[Mapping[str, str]] = {
    "Expires": "Fri, 01 Jan 1980 00:00:00 GMT",
    "Pragma": "no-cache",
    "Cache-Control": "no-cache, max-age=0, must-revalidate",
}

SERVER: Final = "meshnode"

_SMALL_BODY_BYTES: Final = 1 << 20
"""A refused body of a known length up to this is read first, so that the connection can be used again."""

_SHORT_BYTES: Final = 4 << 10
"""Far less than a transport holds before it has its writer wait."""

_LOOKS: Final = 4
"""How often in `idle_ms` a waiting writer looks whether the reader took something."""

_RESET: Final = struct.pack("ii", 1, 0)
"""SO_LINGER for 0 seconds: closing drops what is not sent and resets the connection."""


class ReplyWriter:
    """The answer to one request."""

    def __init__(self, request: web.BaseRequest, *, own: NodeId, bounds: HttpBounds, is_last: bool) -> None:
        """`is_last`: the answer says that no request may follow on its connection."""
        self._request = request
        self._is_last = is_last
        self._own = own
        self._bounds = bounds
        self.response: web.StreamResponse = web.StreamResponse()
        self.bytes_out = 0
        self.is_started = False
        self.is_aborted = False

    @property
    def is_client_gone(self) -> bool:
        """Whether nobody is left to answer."""
        transport = self._request.transport
        return transport is None or transport.is_closing()

    async def start(self, headers: Mapping[str, str], first: bytes, *, is_all: bool = False) -> None:
        """Begin an answer with status 200. One that `is_all` and short goes with `finish`, in one piece. Raises as `write`."""
        headers = {**NO_CACHE, "Server": SERVER, **headers}
        is_one_piece = is_all and len(first) <= self._bounds.piece_bytes
        self.response = (
            web.Response(body=first, headers=headers) if is_one_piece else web.StreamResponse(headers=headers)
        )
        if self._is_last or self._request.version < (1, 1):
            self.response.force_close()
        self.is_started = True
        await self.response.prepare(self._request)
        if is_one_piece:
            self.bytes_out += len(first)
        else:
            await self.write(first)

    async def write(self, chunk: bytes) -> None:
        """Send a chunk; returns when the reader has room for more.

        Raises:
            DeadlineExceeded: the reader took nothing for `idle_ms`.
            ConnectionError: the reader is gone.
        """
        size = self._bounds.piece_bytes
        view = memoryview(chunk)
        for offset in range(0, len(chunk), size):
            piece = view[offset : offset + size]
            async with self._retry():
                await self.response.write(piece)
            self.bytes_out += len(piece)

    async def finish(self) -> None:
        """End an answer that was started; then read away what is left of the request, or close. Raises as `write`."""
        async with nullcontext() if self._is_taken_at_once() else self._retry():
            await self.response.write_eof()
        if not is_read(self._request) and not await discard(self._request, self._bounds):
            self.response.force_close()

    async def send_whole(self, answer: Answer) -> None:
        """Send a text answer, in such a way that a client that is still sending gets to see it.

        Raises:
            ConnectionError, DeadlineExceeded: as `write`.
        """
        request = self._request
        if not is_read(request) and self._is_worth_reading():
            await discard(request, self._bounds)
        headers = {**NO_CACHE, "Server": SERVER, "Mesh-Node": self._own, **answer.headers}
        self.response = web.Response(status=answer.status, text=answer.text, headers=headers, content_type=answer.kind)
        if self._is_last or not is_read(request):
            self.response.force_close()
        self.is_started = True
        async with self._retry():
            await self.response.prepare(request)
            await self.response.write_eof()
        self.bytes_out += len(answer.text.encode())
        if not is_read(request):
            await discard(request, self._bounds)

    def abort(self) -> None:
        """Break the connection off, so that what was sent does not look complete."""
        self.is_aborted = True
        transport = self._request.transport
        if transport is None:
            return
        if self._request.version < (1, 1):
            _socket_of(transport).setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
        transport.abort()

    def _is_taken_at_once(self) -> bool:
        """Whether the rest of the answer fits the connection's buffer, so that nobody waits for the reader."""
        transport = self._request.transport
        return self.bytes_out <= _SHORT_BYTES and transport is not None and not transport.get_write_buffer_size()

    def _is_worth_reading(self) -> bool:
        length = self._request.content_length
        return length is not None and length <= _SMALL_BODY_BYTES and "Expect" not in self._request.headers

    @asynccontextmanager
    async def _retry(self) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout(None) as deadline:
                with _StallTimeout(self._request, deadline, self._bounds):
                    yield
        except TimeoutError as error:
            raise DeadlineExceeded("the client takes no byte", idle_ms=self._bounds.idle_ms) from error


class _StallTimeout:
    """Lets a deadline pass once the reader has taken nothing of what waits for it from look to look.

    Looks are counted, not time: a node that stood still itself does not blame its readers.
    """

    def __init__(self, request: web.BaseRequest, deadline: asyncio.Timeout, bounds: HttpBounds) -> None:
        self._request = request
        self._deadline = deadline
        self._pause_s = bounds.idle_ms / 1_000 / _LOOKS
        self._loop = asyncio.get_running_loop()
        self._pending = 0
        self._looks_in_vain = 0

    def __enter__(self) -> None:
        self._timer = self._loop.call_later(self._pause_s, self._look)

    def __exit__(self, *_: object) -> None:
        self._timer.cancel()

    def _look(self) -> None:
        pending = pending_bytes(self._request.transport)
        self._looks_in_vain = 0 if pending < self._pending else self._looks_in_vain + 1
        self._pending = pending
        if self._looks_in_vain == _LOOKS:
            self._deadline.reschedule(self._loop.time())
        else:
            self._timer = self._loop.call_later(self._pause_s, self._look)


def pending_bytes(transport: asyncio.Transport | None) -> int:
    """Bytes that were written and that the other side has not acknowledged; of a connection that is closing too."""
    if transport is None:
        return 0
    try:
        held = fcntl.ioctl(transport.get_extra_info("socket").fileno(), termios.TIOCOUTQ, bytes(4))
        return transport.get_write_buffer_size() + int(struct.unpack("i", held)[0])
    except (AttributeError, OSError, ValueError):  # it is closed; each kind of transport says so in its own way
        return 0


def _socket_of(transport: asyncio.Transport) -> socket.socket:
    found: socket.socket = transport.get_extra_info("socket")
    return found
