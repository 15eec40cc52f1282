"""Accepts connections while there is room for them; the others wait in the kernel.

The loop's own server takes whatever comes, and tells of a TLS connection only after its handshake. Uvloop's also accepts just one in
each turn, and git opens one for each push.

Source: accept(2); tcp(7), TCP_USER_TIMEOUT.
"""

from __future__ import annotations

import asyncio
import os
import select
import socket
from collections.abc import Callable
from typing import Final

ACCEPTS: Final = 16
"""Connections to one address that are accepted in one turn."""
_BACKLOG: Final = 4_096
"""Connections the kernel holds for us, as far as `net.core.somaxconn` allows."""
_PAUSE_S: Final = 0.01


class Listener:
    """Hands each connection to `take`, which closes it. `make_room` is asked when one waits; False: it has to go on waiting."""

    def __init__(self, make_room: Callable[[], bool], take: Callable[[socket.socket], None]) -> None:
        self._make_room = make_room
        self._take = take
        self._loop = asyncio.get_running_loop()
        self._sockets: list[socket.socket] = []

    async def listen(self, host: str, port: int, *, unread_ms: int) -> int:
        """The port. The kernel ends a connection whose client takes no byte for `unread_ms`. Raises OSError, with nothing left open."""
        try:
            async with await self._loop.create_server(asyncio.Protocol, host, port, start_serving=False) as server:
                self._sockets.extend(socket.socket(fileno=os.dup(bound.fileno())) for bound in server.sockets)
            for listening in self._sockets:
                listening.setblocking(False)
                listening.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, unread_ms)
                listening.listen(_BACKLOG)
                self._watch(listening)
        except BaseException:
            self._close()
            raise
        return int(self._sockets[0].getsockname()[1])

    def stop(self) -> None:
        """Accept those that wait, and no more: the kernel would reset them, with their requests sent."""
        for listening in self._sockets:
            self._accept(listening, _BACKLOG)
        self._close()

    def _watch(self, listening: socket.socket) -> None:
        if listening in self._sockets:
            self._loop.add_reader(listening.fileno(), self._accept, listening, ACCEPTS)

    def _accept(self, listening: socket.socket, most: int) -> None:
        waiting = select.poll()
        waiting.register(listening, select.POLLIN)
        for _ in range(most):
            if not waiting.poll(0):
                return
            if not (self._make_room() and self._has_accepted(listening)):
                self._loop.remove_reader(listening.fileno())
                self._loop.call_later(_PAUSE_S, self._watch, listening)
                return

    def _has_accepted(self, listening: socket.socket) -> bool:
        try:
            accepted, _ = listening.accept()
        except OSError:  # no descriptor or memory just now, or the connection has broken already
            return False
        self._take(accepted)
        return True

    def _close(self) -> None:
        while self._sockets:
            with self._sockets.pop() as listening:
                self._loop.remove_reader(listening.fileno())
