"""A way to a node that can be frozen: as to a process that was stopped, connections are taken and nothing comes back."""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

_PING_BYTES_MAX = 100


class FrozenLink:
    """Passes bytes on to `target_port` until `freeze`, and again after `thaw`."""

    def __init__(self, target_port: int) -> None:
        self._target_port = target_port
        self._is_open = asyncio.Event()
        self._is_open.set()
        self._pumps: set[asyncio.Task[None]] = set()
        self._writers: set[asyncio.StreamWriter] = set()
        self.port = 0
        self.bytes_max = math.inf
        """What one connection may carry in one direction before it hangs, as behind a long queue."""
        self.is_refusing = False
        """New connections are closed at once."""
        self.is_full = asyncio.Event()
        self.carried: Counter[asyncio.StreamReader] = Counter()
        self._sources: set[asyncio.StreamReader] = set()
        self._forgotten: dict[asyncio.StreamReader, bool] = {}

    def forget(self, *, is_ever_closed: bool = True) -> None:
        """Lose what is said on the connections that are there; each `is_ever_closed` when more than a ping comes."""
        self._forgotten = dict.fromkeys(self._sources, is_ever_closed)

    def freeze(self) -> None:
        """Let nothing through any more, in either direction."""
        self._is_open.clear()

    def thaw(self) -> None:
        """Let through what was held up, and all that follows."""
        self._is_open.set()

    async def take(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """One connection."""
        self._writers.add(writer)
        if self.is_refusing:
            writer.close()
            return
        there, back = await asyncio.open_connection("127.0.0.1", self._target_port)
        self._writers.add(back)
        for source, target in ((reader, back), (there, writer)):
            self._sources.add(source)
            pump = asyncio.create_task(self._pump(source, target))
            self._pumps.add(pump)

    async def _pump(self, source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
        with suppress(ConnectionError):
            while data := await source.read(1 << 16):
                if source in self._forgotten:
                    if self._forgotten[source] and len(data) > _PING_BYTES_MAX:
                        break
                    continue
                self.carried[source] += len(data)
                if self.carried[source] > self.bytes_max:
                    self.is_full.set()
                    await asyncio.Future()
                await self._is_open.wait()
                target.write(data)
        target.close()

    async def close(self) -> None:
        """End every connection."""
        for pump in self._pumps:
            pump.cancel()
        await asyncio.gather(*self._pumps, return_exceptions=True)
        for writer in self._writers:
            writer.close()
            with suppress(ConnectionError):
                await writer.wait_closed()


@asynccontextmanager
async def frozen_link(target_port: int) -> AsyncIterator[FrozenLink]:
    """A link that is surely closed."""
    link = FrozenLink(target_port)
    server = await asyncio.start_server(link.take, "127.0.0.1", 0)
    link.port = server.sockets[0].getsockname()[1]
    try:
        yield link
    finally:
        server.close()
        await link.close()
