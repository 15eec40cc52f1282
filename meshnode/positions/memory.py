"""A position store in memory: one server, and a client for each node whose way to it can be disturbed."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

from meshnode.core.positions import Seen, entry_advanced
from meshnode.ports.positions import PositionsUnavailable

Way = Callable[[Callable[[], Any]], Awaitable[Any]]
"""Does a request at the server and gives its answer. It may do it late, or not at all, and raise PositionsUnavailable."""

Entries = Mapping[tuple[str, str], bytes]
"""Entries by epoch and key."""


async def _at_once(request: Callable[[], Any]) -> Any:
    return request()


class MemoryPositionServer:
    """What holds the entries."""

    def __init__(self) -> None:
        self._epochs: set[str] = set()
        self._entries: dict[tuple[str, str], bytes] = {}

    def client(self, way: Way = _at_once) -> MemoryPositionStore:
        """A node's end."""
        return MemoryPositionStore(self, way)

    def snapshot(self) -> Entries:
        """The entries as they are now."""
        return dict(self._entries)

    def empty(self) -> None:
        """Lose every entry and go on."""
        self._entries.clear()

    def restart(self, entries: Entries) -> None:
        """Come back as another process, with entries of some time."""
        self._epochs.clear()
        self._entries = dict(entries)

    def begin(self, epoch: str) -> None:
        """Know an epoch from now on."""
        self._epochs.add(epoch)

    def get(self, epoch: str, key: str) -> bytes | None:
        """An entry."""
        if epoch not in self._epochs:
            raise PositionsUnavailable("the store does not know the epoch")
        return self._entries.get((epoch, key))

    def advance(self, epoch: str, keys: Sequence[str], reached: Seen | None) -> list[bytes | None]:
        """Advance the last of some entries; all of them as they were."""
        found = [self.get(epoch, key) for key in keys]
        self.swap(epoch, keys[-1], found[-1], entry_advanced(found[-1], reached))
        return found

    def swap(self, epoch: str, key: str, before: bytes | None, after: bytes | None) -> bytes | None:
        """Change an entry; what is there then."""
        if self.get(epoch, key) != before:
            return self.get(epoch, key)
        if after is None:
            self._entries.pop((epoch, key), None)
        else:
            self._entries[epoch, key] = after
        return after


class MemoryPositionStore:
    """Port `PositionStore` on a server in the same process."""

    def __init__(self, server: MemoryPositionServer, way: Way) -> None:
        self._server = server
        self._way = way

    async def check(self) -> None:
        """Check that there is a way to the server."""
        await self._way(lambda: None)

    async def begin(self, epoch: str) -> None:
        """Make an epoch known. See `ports.positions`."""
        await self._way(lambda: self._server.begin(epoch))

    async def get(self, epoch: str, keys: Sequence[str], reached: Seen | None = None) -> list[bytes | None]:
        """Entries. See `ports.positions`."""
        found: list[bytes | None] = await self._way(lambda: self._server.advance(epoch, keys, reached))
        return found

    async def swap(self, epoch: str, key: str, before: bytes | None, after: bytes | None) -> bytes | None:
        """Change an entry. See `ports.positions`."""
        found: bytes | None = await self._way(lambda: self._server.swap(epoch, key, before, after))
        return found

    async def close(self) -> None:
        """Nothing is held."""
