"""The embedded catalog: a file that all nodes of one machine share.

    get, watch        --> the loop      --> CatalogFile      at once, or, where that cannot be, as a range
    range             --> reader thread --> CatalogFile      a read never waits for another process's write
    transact, leases  --> writer thread --> CatalogFile      writes queue here, and those that wait together share a sync

A get finds a few keys in pages that the machine has in memory, where reads never wait for writes: 10 microseconds,
where a thread's turn costs 180 (docs/adr/0003). It is what every verified read waits for.

Rule: a request ends within the deadline (`sqlite_worker.py`). Two processes on two machines must never
share the file: the write-ahead log needs one memory.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import field
from pathlib import Path
from typing import Final

from meshnode.base.errors import CatalogUnavailable, InvalidRequest, MeshError
from meshnode.base.quick_dataclass import dataclass
from meshnode.catalog.checks import check_keys, check_range, check_transaction, check_ttl
from meshnode.catalog.sqlite_file import CatalogFile, Changes, boottime_ms
from meshnode.catalog.sqlite_worker import Worker
from meshnode.ports import CatalogRoom, Compare, Delete, Entry, Put, WatchEvent

POLL_MS: Final = 50
"""How often it is looked for all watches together: one read of 10 microseconds where nothing changed, and a hint soon enough
for a person."""
FULL: Final = (
    "the disk of the catalog's file is full, so nothing is written and nodes may count as offline: make room there"
)


class SqliteCatalog:
    """Port `Catalog` on an SQLite file."""

    def __init__(self, at_once: CatalogFile, reader: Worker, writer: Worker) -> None:
        self._at_once = at_once
        self._reader = reader
        self._writer = writer
        self._closing = asyncio.Event()
        self._resting: set[_Watch] = set()
        """Watches that have told all there was."""
        self._looking: asyncio.Task[None] | None = None

    @classmethod
    async def open(
        cls, path: Path, *, deadline_ms: int = 2_000, now_ms: Callable[[], int] = boottime_ms
    ) -> SqliteCatalog:
        """Open the file, making it where it does not exist.

        Args:
            path: the file; its directory must exist, on a local filesystem.
            deadline_ms: longest time of one request, waiting for other processes included.
            now_ms: what leases are measured by; the same in every process that has the file open.

        Raises:
            InvalidRequest, Corrupt, CatalogUnavailable: as `CatalogFile.open` says.
        """
        if not path.is_absolute():
            raise InvalidRequest("the catalog's path must be absolute", path=str(path))
        workers = [Worker(name, path, deadline_ms, now_ms) for name in ("catalog-reader", "catalog-writer")]
        try:
            for worker in workers:
                await worker.open(is_known_sound=worker is not workers[0])
            at_once = await workers[0].ask(lambda _: CatalogFile.open(path, deadline_ms, now_ms, is_known_sound=True))
        except BaseException:
            for worker in workers:
                await worker.close()
            raise
        return cls(at_once, *workers)

    async def get(self, keys: Sequence[str]) -> list[Entry | None]:
        """Read up to 64 keys at one revision. See `ports.Catalog`."""
        check_keys(keys)
        await asyncio.sleep(0)  # who asks again and again must not keep the loop
        if not self._closing.is_set():
            with contextlib.suppress(
                CatalogUnavailable
            ):  # locked for a moment; or the reader finds the same, and says it
                return self._at_once.read(keys)
        return await self._reader.ask(lambda file: file.read(keys))

    async def range(self, prefix: str, *, after: str = "", limit: int = 1000, since: int = 0) -> list[Entry]:
        """Read a page of entries in key order. See `ports.Catalog`."""
        check_range(limit)
        return await self._reader.ask(lambda file: file.range(prefix, after, limit, since))

    async def transact(self, compares: Sequence[Compare], writes: Sequence[Put | Delete]) -> int | None:
        """Apply all writes if all compares hold. See `ports.Catalog`."""
        check_transaction(compares, writes)
        return await self._writer.transact((compares, writes))

    async def watch(self, prefix: str) -> AsyncIterator[WatchEvent]:
        """Yield hints, the first one "" as soon as the watch stands. See `ports.Catalog`.

        While the file cannot be read the watch keeps its place and waits.
        """
        watch = _Watch(prefix, await self._reader.ask(lambda file: file.revision()))
        if self._looking is None:
            self._looking = asyncio.create_task(self._look_forever())
        yield WatchEvent("", watch.revision)
        while not self._closing.is_set():
            try:
                changes, watch.found = watch.found or await self._changes(watch.revision), None
            except CatalogUnavailable:
                await self._pause()
                continue
            told, watch.revision = watch.revision, changes.revision
            if changes.is_gap:
                yield WatchEvent("", changes.revision)
            for changed_at, key in changes.keys:
                if changed_at > told and key.startswith(prefix):
                    yield WatchEvent(key, changed_at)
            if changes.is_whole:
                await self._rest(watch)

    async def open_lease(self, ttl_ms: int) -> int:
        """Start a lease. See `ports.Catalog`."""
        check_ttl(ttl_ms)
        return await self._writer.ask(lambda file: file.open_lease(ttl_ms))

    async def keep_lease(self, lease: int) -> bool:
        """Prolong a lease; False where it has ended."""
        return await self._writer.ask(lambda file: file.keep_lease(lease))

    async def close_lease(self, lease: int) -> None:
        """End a lease and remove its keys."""
        await self._writer.ask(lambda file: file.close_lease(lease))

    async def room(self) -> CatalogRoom:
        """By this process's last write."""
        is_full = await self._writer.ask(lambda file: file.is_full)
        return CatalogRoom(is_full, (FULL,) if is_full else ())

    async def close(self) -> None:
        """End watches, take back what waits, and close the file."""
        self._closing.set()
        if self._looking is not None:
            self._looking.cancel()
            await asyncio.wait({self._looking})
        self._at_once.close()  # before the others: the last one to close writes to the disk
        await self._reader.close()
        await self._writer.close()

    async def _rest(self, watch: _Watch) -> None:
        """Return when there may be something for a watch to tell."""
        if self._closing.is_set():
            return
        watch.is_woken.clear()
        self._resting.add(watch)
        try:
            await watch.is_woken.wait()
        finally:
            self._resting.discard(watch)

    async def _changes(self, after_revision: int) -> Changes:
        """What changed; leases that are over end first, so that a watch sees it when nobody writes."""
        if not self._closing.is_set():
            with contextlib.suppress(CatalogUnavailable):  # as in `get`
                changes = self._at_once.changes(after_revision)
                if not changes.has_ended_lease:
                    return changes
        changes = await self._reader.ask(lambda file: file.changes(after_revision))
        if not changes.has_ended_lease:
            return changes
        await self._writer.ask(lambda file: file.expire())
        return await self._reader.ask(lambda file: file.changes(after_revision))

    async def _look_forever(self) -> None:
        try:
            while True:
                for watch in self._find_concerned():
                    watch.is_woken.set()
                await asyncio.sleep(POLL_MS / 1_000)
        finally:
            for watch in self._resting:
                watch.is_woken.set()

    def _find_concerned(self) -> list[_Watch]:
        """The resting watches below whose prefix something may have changed; all where that cannot be told. The others move on."""
        watches = [watch for watch in self._resting if not watch.is_woken.is_set()]
        try:
            changes = self._at_once.changes(min(watch.revision for watch in watches)) if watches else None
        except MeshError:  # they find the same, and say it
            return watches
        if changes is None or changes.is_gap or changes.has_ended_lease or not changes.is_whole:
            return watches
        concerned, keys = [], "".join([f"\0{key}" for _, key in changes.keys])
        for watch in watches:
            if watch.revision > changes.revision:
                concerned.append(watch)
            elif watch.revision < changes.revision and f"\0{watch.prefix}" in keys:
                watch.found = changes
                concerned.append(watch)
            else:
                watch.revision = changes.revision
        return concerned

    async def _pause(self) -> None:
        try:
            async with asyncio.timeout(POLL_MS / 1_000):
                await self._closing.wait()
        except TimeoutError:
            return


@dataclass(eq=False, slots=True)
class _Watch:
    """One watch, and the revision up to which it has nothing more to tell."""

    prefix: str
    revision: int
    found: Changes | None = None
    """What it was woken for, since that revision or an earlier one."""
    is_woken: asyncio.Event = field(default_factory=asyncio.Event)
