"""Has gRPC hand all that it has completed to the event loop in one pass.

`grpc.aio` has a thread that writes one byte to a socket for each completed operation. The loop takes all operations that are
there, but only one byte a pass. So bytes pile up on a busy node, and with some 280 the socket is full: the thread waits, and from then on
one operation a pass gets through, of all calls together, those to the catalog too. Each byte that is left also costs a pass of its own.

Rule: this rests on the inside of the pinned grpcio; `tests/adapters/test_grpc_wakeups.py` fails where a newer one differs.
Source: grpc/_cython/_cygrpc/aio/completion_queue.pyx.pxi.
"""

from __future__ import annotations

import socket
from importlib import import_module
from typing import Any, Final

_BYTES_MAX: Final = 400
"""More than the socket holds, and little enough for Python's own allocator."""


class _Emptied(socket.socket):
    """A socket of which all is read where one byte is asked for."""

    __slots__ = ()

    def recv(self, _: int, flags: int = 0, /) -> bytes:
        return super().recv(_BYTES_MAX, flags)


class _Sockets:
    """The module `socket` as gRPC is to see it."""

    def __getattr__(self, name: str) -> Any:
        return getattr(socket, name)

    def socketpair(self) -> tuple[socket.socket, socket.socket]:
        reading, writing = socket.socketpair()
        return _Emptied(fileno=reading.detach()), writing


def take_wakeups_at_once() -> None:
    """For this process, before its first channel or server is made."""
    import_module("grpc._cython.cygrpc").socket = _Sockets()  # type: ignore[attr-defined]
