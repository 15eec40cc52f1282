"""Follows all entries below a prefix of the catalog: reads them once, then only those that a watch names.

    the watch stands --> restarted() --> every entry, a page at a time --> completed()
    a hint           --> wait a moment for more --> one get for up to 64 keys --> took(key, value)
    a gap, or a day  --> from the beginning: a hint may have been lost

So what rests costs nothing, and an entry that is written ten times in that moment is read once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import aclosing
from dataclasses import field
from itertools import islice
from typing import Final, Protocol

from meshnode.base.quick_dataclass import dataclass
from meshnode.engine.ground.site import Site

PAGE: Final = 200
"""Entries read at once: decoding more would hold up the loop."""
PAGE_PAUSE_MS: Final = 40
"""Pause between pages: whoever starts has better things to do. A hundred thousand entries take half a minute."""
BUSY_PAUSE_MS: Final = 200
"""The same for the first reading on a node that is busy with writes: two minutes. Later ones keep changes waiting that are relied on."""
KEYS_AT_ONCE: Final = 64
FULL_MS: Final = 86_400_000
"""Time from one reading of everything to the next where the watch had no gap."""
GATHER_MS: Final = 200
"""Time from the first hint of a change to its reading, in which others join it."""
BUSY_GATHER_MS: Final = 1_000
"""The same on a node that is busy with writes: a repository that is written all the time would be read after each. A replica that
misses one of those hears of it from the next."""


class Follower(Protocol):
    """Who wants to know what the entries say."""

    def restarted(self) -> None:
        """All entries come again; what was known holds until `completed`."""
        ...

    def took(self, key: str, value: bytes | None) -> None:
        """An entry is there or has changed; None: it is gone."""
        ...

    def completed(self) -> None:
        """Everything that was there has come."""
        ...


@dataclass(kw_only=True)
class EntryFeed:
    """One prefix and its followers."""

    site: Site
    prefix: str
    followers: Sequence[Follower]
    """Followers in the order in which each change is told to them."""
    is_busy: Callable[[], bool] = lambda: False
    complete_since: int = field(default=0, init=False)
    """The followers know of every entry that was not written after this revision; 0: not yet."""
    _changed: dict[str, None] = field(default_factory=dict, init=False)
    _is_gap: bool = field(default=False, init=False)
    _hinted: asyncio.Event = field(default_factory=asyncio.Event, init=False)
    _full_due_ms: int = field(default=0, init=False)

    def start(self) -> None:
        """Begin to follow."""
        name = self.prefix.strip("/")
        self._full_due_ms = self.site.clock.monotonic_ms() + FULL_MS
        self.site.supervisor.keep(f"{name}-watched", self._watch_forever)
        self.site.supervisor.keep(f"{name}-followed", self._read_forever)

    async def _watch_forever(self) -> None:
        async with aclosing(self.site.catalog.watch(self.prefix)) as events:  # type: ignore[type-var]
            async for event in events:
                if event.key:
                    self._changed[event.key] = None
                else:
                    self._is_gap = True
                self._hinted.set()

    async def _read_forever(self) -> None:
        while True:
            try:
                async with asyncio.timeout(max(0, self._full_due_ms - self.site.clock.monotonic_ms()) / 1000):
                    await self._hinted.wait()
            except TimeoutError:
                self._is_gap = True
            if not self._is_gap:
                await self.site.clock.sleep(BUSY_GATHER_MS if self.is_busy() else GATHER_MS)
            self._hinted.clear()
            is_all, self._is_gap = self._is_gap, False
            try:
                if is_all:
                    self._changed.clear()
                    self._full_due_ms = self.site.clock.monotonic_ms() + FULL_MS
                    await self._read_all()
                else:
                    await self._read_changed()
            except BaseException:  # begun again, with what was not told yet
                self._is_gap |= is_all
                self._hinted.set()
                raise

    async def _read_all(self) -> None:
        began_at = await self.site.catalog.transact([], [])
        for follower in self.followers:
            follower.restarted()
        after = ""
        while True:
            page = await self.site.catalog.range(self.prefix, after=after, limit=PAGE)
            for entry in page:
                self._tell(entry.key, entry.value)
            if len(page) < PAGE:
                break
            after = page[-1].key
            await self.site.clock.sleep(BUSY_PAUSE_MS if self.is_busy() and not self.complete_since else PAGE_PAUSE_MS)
        for follower in self.followers:
            follower.completed()
        self.complete_since = began_at or 0

    async def _read_changed(self) -> None:
        while self._changed:
            keys = _take(self._changed, KEYS_AT_ONCE)
            try:
                for key, entry in zip(keys, await self.site.catalog.get(keys), strict=True):
                    self._tell(key, None if entry is None else entry.value)
            except BaseException:  # a catalog that was away for a moment is no reason to read what rests
                self._changed.update(dict.fromkeys(keys))
                raise

    def _tell(self, key: str, value: bytes | None) -> None:
        for follower in self.followers:
            follower.took(key, value)


def _take(keys: dict[str, None], count: int) -> list[str]:
    taken: Iterable[str] = islice(keys, count)
    found = list(taken)
    for key in found:
        del keys[key]
    return found
