"""The least that a checked push to three disks can cost on one machine: a server that does nothing else.

    stock git --HTTP--> index-pack --strict, and two sockets --> a file each, synced

It has no references, no catalog, no signatures and no hashes, and takes only the first push of a pack that git sends in chunks.
"""

from __future__ import annotations

import fcntl
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from itertools import chain
from pathlib import Path
from typing import Final

from tests.e2e.raw import pkt

COPIES: Final = 2
BUFFER_BYTES: Final = 1 << 20
PIECE_BYTES: Final = 256 << 10
DRAIN_S: Final = 0.003
"""Git takes 4 KiB at a time from its pipe; a writer that blocks there would be woken for each."""


@contextmanager
def running_least_server(directory: Path) -> Iterator[str]:
    """Its URL; `URL/NAME` takes a push to the empty bare repository `directory/NAME`."""
    with HTTPServer(("127.0.0.1", 0), _Handler) as server, ThreadPoolExecutor(1 + COPIES) as threads:
        server.directory, server.threads = directory, threads
        threads.submit(server.serve_forever)
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    rbufsize = BUFFER_BYTES
    disable_nagle_algorithm = True

    def log_message(self, *_arguments: object) -> None:
        """Say nothing."""

    def do_GET(self) -> None:
        """No references."""
        none = pkt(f"{'0' * 40} capabilities^{{}}\0report-status ofs-delta\n")
        self._answer("advertisement", pkt("# service=git-receive-pack\n") + b"0000" + none + b"0000")

    def do_POST(self) -> None:
        """Git's probe, or the push."""
        if length := self.headers["Content-Length"]:
            assert self.rfile.read(int(length)) == b"0000"
            self._answer("result", b"")
            return
        pieces = self._pieces()
        first, said = next(pieces), [pkt("unpack ok\n")]
        while length := int(first[:4], 16):
            said.append(pkt(f"ok {first[4:length].decode().partition(chr(0))[0].split()[2]}\n"))
            first = first[length:]
        self._keep(self.server.directory / self.path.split("/")[1], chain([first[4:]], pieces))
        self._answer("result", b"".join(said) + b"0000")

    def _keep(self, repository: Path, pack: Iterator[bytes]) -> None:
        check = ["git", "index-pack", "--stdin", "--strict"]
        with ExitStack() as held:
            git = subprocess.Popen(check, cwd=repository, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
            pipe = held.enter_context(git).stdin.fileno()
            fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, BUFFER_BYTES)
            os.set_blocking(pipe, False)
            listener = held.enter_context(socket.create_server(("127.0.0.1", 0)))
            peers = [held.enter_context(socket.create_connection(listener.getsockname())) for _ in range(COPIES)]
            copies = [self.server.threads.submit(_copy, listener.accept()[0], repository) for _ in peers]
            for piece in pack:
                for peer in peers:
                    peer.sendall(piece)
                _write(pipe, piece)
        assert git.returncode == 0
        assert {copy.result() for copy in copies} == {next(repository.glob("objects/pack/*.pack")).stat().st_size}

    def _pieces(self) -> Iterator[bytes]:
        gathered = bytearray()
        while size := int(self.rfile.readline(), 16):
            gathered += self.rfile.read(size)
            self.rfile.readline()
            if len(gathered) >= PIECE_BYTES:
                yield gathered
                gathered = bytearray()
        self.rfile.readline()
        yield gathered

    def _answer(self, kind: str, body: bytes) -> None:
        self.send_response(200)
        self.send_header("Content-Type", f"application/x-git-receive-pack-{kind}")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def _write(pipe: int, piece: bytes) -> None:
    rest = memoryview(piece)
    while rest:
        try:
            rest = rest[os.write(pipe, rest) :]
        except BlockingIOError:
            time.sleep(DRAIN_S)


def _copy(connection: socket.socket, directory: Path) -> int:
    """Put what comes into a new file, durably; its size."""
    buffer = memoryview(bytearray(BUFFER_BYTES))
    with connection, tempfile.NamedTemporaryFile(dir=directory, buffering=0, delete=False) as file:
        while count := connection.recv_into(buffer, 0, socket.MSG_WAITALL):
            file.write(buffer[:count])
        os.fsync(file.fileno())
        return file.tell()
