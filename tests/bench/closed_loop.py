"""Sends prepared HTTP requests over many connections, each connection one after the other.

One thread and no parser of headers: the client shares its processors with the server that it measures.
"""

from __future__ import annotations

import re
import selectors
import socket
import time
from collections.abc import Callable, Iterable, Sequence
from itertools import cycle
from typing import Final

TIMEOUT_S: Final = 120
_PIECE_BYTES: Final = 120 << 10
_LENGTH: Final = re.compile(rb"\r\ncontent-length: *(\d+)")

OnAnswer = Callable[[bytes | OSError, float], None]
"""Told the body of an answer, or why there is none, and the seconds since its request."""


def get(path: str) -> bytes:
    """A whole request."""
    return f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode()


def post(path: str, content_type: str, body: bytes) -> bytes:
    """A whole request."""
    head = f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: {content_type}\r\nContent-Length: {len(body)}"
    return f"{head}\r\n\r\n".encode() + body


def send_all(clients: Iterable[tuple[Sequence[int], Iterable[bytes]]], on_answer: OnAnswer) -> None:
    """Have each client, ports and its requests, send the next one when the one before is answered, to its ports by turns."""
    with selectors.DefaultSelector() as selector:
        for ports, requests in clients:
            _Client(selector, ports, requests, on_answer).send_next()
        while selector.get_map():
            ready = selector.select(TIMEOUT_S)
            assert ready, "nobody is answered"
            for key, _ in ready:
                key.data.read(key.fileobj)


class _Client:
    def __init__(
        self, selector: selectors.BaseSelector, ports: Sequence[int], requests: Iterable[bytes], on_answer: OnAnswer
    ):
        self._selector, self._requests, self._on_answer = selector, zip(cycle(ports), requests), on_answer
        self._sockets: dict[int, socket.socket] = {}
        self._port, self._answer, self._began = 0, bytearray(), 0.0

    def send_next(self) -> None:
        for port, request in self._requests:
            self._port, self._answer, self._began = port, bytearray(), time.perf_counter()
            try:
                (self._sockets.get(port) or self._connect()).sendall(request)
                return
            except OSError as error:
                self._end(error)
        for port in list(self._sockets):
            self._close(port)

    def read(self, ready: socket.socket) -> None:
        if ready is not self._sockets.get(self._port):  # one that waits for its turn was closed by the server
            for port in [port for port, one in self._sockets.items() if one is ready]:
                self._close(port)
            return
        try:
            piece = ready.recv(_PIECE_BYTES)
        except OSError:
            piece = b""
        self._answer += piece
        end = self._answer.find(b"\r\n\r\n")
        head = bytes(self._answer[: max(end, 0)]).lower()
        body = _body_of(head, self._answer, end + 4) if head else None
        if body is None and piece:
            return
        if b"\r\nconnection: close" in head:
            self._close(self._port)
        self._end(ConnectionError(f"the answer broke off: {self._answer[:300]!r}") if body is None else body)
        self.send_next()

    def _end(self, result: bytes | OSError) -> None:
        self._on_answer(result, time.perf_counter() - self._began)
        if isinstance(result, OSError):
            self._close(self._port)

    def _connect(self) -> socket.socket:
        made = self._sockets[self._port] = socket.create_connection(("127.0.0.1", self._port))
        made.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._selector.register(made, selectors.EVENT_READ, self)
        return made

    def _close(self, port: int) -> None:
        if (one := self._sockets.pop(port, None)) is not None:
            self._selector.unregister(one)
            one.close()


def _body_of(head: bytes, answer: bytearray, start: int) -> bytes | None:
    """The body, which begins at `start`, with a length or in chunks; None until all of it has come."""
    if length := _LENGTH.search(head):
        return bytes(answer[start:]) if len(answer) - start >= int(length[1]) else None
    if not answer.endswith(b"0\r\n\r\n"):
        return None
    chunks = []
    with memoryview(answer) as view:
        while (end := answer.find(b"\r\n", start)) >= 0:
            if not (size := int(answer[start:end], 16)):
                return b"".join(chunks)
            chunks.append(view[end + 2 : end + 2 + size])
            start = end + size + 4
    return None
