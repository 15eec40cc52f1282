"""What the libraries of a node need for a small push to three disks, with nothing of a node around them.

    aiohttp -> objects inflated and hashed -> all that wait: a signed gRPC call to both others, a synced file at each of the three
            -> one transaction of SQLite -> answers

It looks into no object, checks no connectivity, has no references, writes no repository and no log, and survives no fault. Each
node leads what comes to it, and waits until all of its writers are back.

usage: python -m tests.bench.least_cluster DIRECTORY BASE_PORT NUMBER
"""

from __future__ import annotations

import asyncio
import os
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

import grpc
import uvloop
from aiohttp import web

from meshnode.auth.jwt import JwtEncoder, digest, parse_token
from meshnode.auth.keys import load_or_create_private_key, load_private_key
from meshnode.git.replica.pack_parser import SmallPack
from meshnode.git.replica.pack_writer import write_pack
from tests.e2e.cluster import find_base_port
from tests.e2e.raw import pkt

NODES: Final = range(3)
WAIT_S: Final = 0.02
"""How long a writer that does not come back is waited for."""
KEY: Final = "key.pem"
CATALOG: Final = "catalog.db"


@contextmanager
def running_least_cluster(directory: Path) -> Iterator[tuple[list[int], list[int]]]:
    """HTTP ports and pids of three nodes. They take the packs of `PushLoad` that have no deltas."""
    directory.mkdir()
    load_or_create_private_key(directory / KEY)
    catalog = sqlite3.connect(directory / CATALOG)
    catalog.executescript("PRAGMA journal_mode = WAL; CREATE TABLE records (name TEXT PRIMARY KEY, command BLOB)")
    catalog.close()
    base_port, nodes = find_base_port(), []
    with ExitStack() as held:
        for number in NODES:
            command = [sys.executable, "-m", __name__, str(directory), str(base_port), str(number)]
            nodes.append(held.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE)))
            held.callback(nodes[-1].kill)
        assert all(node.stdout.readline() for node in nodes), "a node of the least cluster did not start"
        yield [base_port + 10 * number + 3 for number in NODES], [node.pid for node in nodes]


class _Node:
    def __init__(self, directory: Path, base_port: int, number: int) -> None:
        self._port = base_port + 10 * number
        key = load_private_key(directory / KEY)
        self._encoder, self._public = JwtEncoder(key), key.public_key()
        self._file = os.open(directory / f"{number}.log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        self._catalog = sqlite3.connect(directory / CATALOG, timeout=60)
        channels = [grpc.aio.insecure_channel(f"127.0.0.1:{base_port + 10 * one}") for one in NODES if one != number]
        self._peers = [channel.unary_unary("/least/Vote") for channel in channels]
        self._waiting: asyncio.Queue[tuple[str, bytes, bytes, asyncio.Future[None]]] = asyncio.Queue()

    async def run(self) -> None:
        votes = {"Vote": grpc.unary_unary_rpc_method_handler(self._vote)}
        server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("least", votes)])
        server.add_insecure_port(f"127.0.0.1:{self._port}")
        await server.start()
        await asyncio.get_running_loop().create_server(
            web.Server(self._push, access_log=None), "127.0.0.1", self._port + 3
        )
        print("ready", flush=True)
        expected = 1
        while True:
            together = [await self._waiting.get()]
            with suppress(TimeoutError):
                async with asyncio.timeout(WAIT_S):
                    while len(together) < expected or not self._waiting.empty():
                        together.append(await self._waiting.get())
            await self._lead(together)
            expected = len(together) + self._waiting.qsize()

    async def _push(self, request: web.BaseRequest) -> web.Response:
        body = await request.content.read()
        end = int(body[:4], 16)
        pack = SmallPack.parse(body[end + 4 :], "sha1")
        assert pack.is_whole
        whole = write_pack({oid: one.entry for oid, one in pack.objects.items()}, "sha1")
        command, published = body[4:end].partition(b"\0")[0], asyncio.get_running_loop().create_future()
        self._waiting.put_nowait((request.path, command, whole.data + whole.index, published))
        await published
        return web.Response(body=pkt("unpack ok\n") + pkt(f"ok {command.split()[2].decode()}\n") + b"0000")

    async def _lead(self, together: list[tuple[str, bytes, bytes, asyncio.Future[None]]]) -> None:
        message = b"".join([command + objects for _, command, objects, _ in together])
        token = self._sign(message)
        calls = [peer(message, metadata=(("token", token),)) for peer in self._peers]
        await asyncio.sleep(0)
        self._keep(message)
        for vote in await asyncio.gather(*calls):
            self._verify(vote.decode(), token.encode())
        with self._catalog:
            self._catalog.executemany("REPLACE INTO records VALUES (?, ?)", [one[:2] for one in together])
        for *_, published in together:
            published.set_result(None)

    async def _vote(self, message: bytes, context: grpc.aio.ServicerContext) -> bytes:
        token = dict(context.invocation_metadata())["token"]
        self._verify(token, message)
        self._keep(message)
        return self._sign(token.encode()).encode()

    def _keep(self, message: bytes) -> None:
        os.write(self._file, message)
        os.fdatasync(self._file)

    def _sign(self, message: bytes) -> str:
        return self._encoder.encode({"body": digest(message)})

    def _verify(self, token: str, message: bytes) -> None:
        parsed = parse_token(token)
        parsed.verify(self._public)
        assert parsed.text("body") == digest(message)


async def _serve(directory: str, base_port: str, number: str) -> None:
    await _Node(Path(directory), int(base_port), int(number)).run()


if __name__ == "__main__":
    uvloop.run(_serve(*sys.argv[1:]))
