"""Listens so that connections that came together are accepted together.

Uvloop accepts one connection of a socket in each turn of the loop, and git opens one for each push. So a socket is watched under several
descriptors, each of which accepts one.
"""

from __future__ import annotations

import asyncio
import os
import select
import socket
import ssl
from collections.abc import Callable, Sequence
from typing import Final

ACCEPTS: Final = 16
"""Connections to one address that are accepted in one turn."""
_BACKLOG: Final = 512
"""Connections the kernel holds for us while a storm of clones arrives."""
_LAST_TURNS: Final = 2 * _BACKLOG // ACCEPTS


async def listen(
    protocol: Callable[[], asyncio.BaseProtocol], host: str, port: int, tls: ssl.SSLContext | None
) -> list[asyncio.Server]:
    """Accept connections until all of these are closed. Raises OSError, with none left open."""
    loop = asyncio.get_running_loop()
    servers = [await loop.create_server(protocol, host, port, backlog=_BACKLOG, ssl=tls)]
    try:
        for bound in [*servers[0].sockets] * (ACCEPTS - 1):
            same = socket.socket(fileno=os.dup(bound.fileno()))
            servers.append(await loop.create_server(protocol, sock=same, backlog=_BACKLOG, ssl=tls))
    except BaseException:
        for server in servers:
            server.close()
        raise
    return servers


async def stop_listening(servers: Sequence[asyncio.Server]) -> None:
    """Close them in a turn in which no connection waits to be accepted: the kernel would reset it, with its request sent."""
    waiting = select.poll()
    for server in servers:
        for bound in server.sockets:
            waiting.register(bound, select.POLLIN)
    try:
        for _ in range(_LAST_TURNS):
            if not waiting.poll(0):
                break
            await asyncio.sleep(0)
    finally:
        for server in servers:
            server.close()
