"""The generation of every repository, kept current for as long as somebody follows changes.

    catalog watch --hint--> dirty keys --get, 64 at a time--> table --> followers: "look at this repository"
                   "anything may have changed", once a day --range--> table

What rests is read again only where the watch had a gap, and once a day: that is how late a lost hint may be found. A
follower is told which repositories moved, not what happened: it holds one entry a repository however slow it is.

Repositories that are deleted for good may outnumber the living by far, so the table has none: their last record goes to those who
follow just then, and to whoever asks about them later.
"""

from __future__ import annotations

import asyncio
import logging
from collections import OrderedDict
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import aclosing, contextmanager
from itertools import islice
from typing import Final

from meshnode.base.background import both
from meshnode.base.errors import CatalogUnavailable, Corrupt
from meshnode.base.ids import RepositoryId
from meshnode.core.forgetting import forgotten_up_to
from meshnode.core.keys import FORGETTING, RECORDS, record_key
from meshnode.core.record import Record, RepositoryState, decode_record, looks_deleted
from meshnode.engine.ground.entry_feed import FULL_MS, PAGE
from meshnode.engine.ground.site import Site
from meshnode.ports import Entry

log = logging.getLogger("meshnode.engine")

RETRY_MS: Final = 1_000
BATCH: Final = 64
"""Keys of one catalog get."""


class Follower:
    """One who follows: the repositories that moved since it looked."""

    def __init__(self) -> None:
        self.moved: OrderedDict[RepositoryId, None] = OrderedDict()
        """The longest waiting first. A dict finds its first entry the slower the more were taken away before it."""
        self.ended: dict[RepositoryId, Record | None] = {}
        """Those of them that are deleted for good, with their last records; None where the cluster has forgotten that."""
        self._woken = asyncio.Event()

    def note(self, repository: RepositoryId) -> None:
        """Tell it that a repository moved."""
        self.moved[repository] = None
        self._woken.set()

    def note_end(self, repository: RepositoryId, record: Record | None) -> None:
        """Tell it that a repository is deleted for good."""
        self.ended[repository] = record
        self.note(repository)

    def wake(self) -> None:
        """Have it look around."""
        self._woken.set()

    async def wait(self) -> None:
        """Wait until something moved, or was to be looked at."""
        await self._woken.wait()
        self._woken.clear()


class PositionsTable:
    """Records of all active repositories by id, while somebody follows."""

    def __init__(self, site: Site) -> None:
        self._catalog = site.catalog
        self._clock = site.clock
        self._supervisor = site.supervisor
        self.records: dict[RepositoryId, Record] = {}
        self._followers: set[Follower] = set()
        self._task: asyncio.Task[None] | None = None
        self._complete: asyncio.Future[None] | None = None
        self._hinted: dict[str, None] = {}
        self._asked: dict[Follower, list[RepositoryId]] = {}
        self._is_all_hinted = False
        self._hint = asyncio.Event()

    @property
    def follower_count(self) -> int:
        """How many follow."""
        return len(self._followers)

    @contextmanager
    def following(self, follower: Follower) -> Iterator[None]:
        """Keep the table current, and `follower` told, inside the block."""
        self._followers.add(follower)
        if self._task is None:
            self._complete = asyncio.get_running_loop().create_future()
            self._task = self._supervisor.spawn_apart("repository-positions", self._run())
            self._task.add_done_callback(lambda _: self._wake_all())
        try:
            yield
        finally:
            self._followers.discard(follower)
            self._asked.pop(follower, None)
            if not self._followers:
                self._task.cancel()
                self._task = None
                self.records.clear()

    async def until_complete(self) -> None:
        """Wait for the first full look. Raises CatalogUnavailable where it fails, or nobody looks any more."""
        complete, task = self._complete, self._task
        assert complete is not None
        assert task is not None
        await asyncio.wait({complete, task}, return_when=asyncio.FIRST_COMPLETED)
        if not complete.done():
            raise CatalogUnavailable("this node cannot follow the catalog; ask another one")
        complete.result()

    def check_current(self) -> None:
        """Check that the table still follows the catalog. Raises CatalogUnavailable."""
        if self._task is None or self._task.done():
            raise CatalogUnavailable("this node follows the catalog no longer; ask another one")

    def ask_about(self, follower: Follower, repositories: Sequence[RepositoryId]) -> None:
        """Have a follower told what became of repositories that it knows and the table does not."""
        if repositories:
            self._asked[follower] = list(repositories)
            self._hint.set()

    def _wake_all(self) -> None:
        for follower in self._followers:
            follower.wake()

    async def _run(self) -> None:
        await both(self._listen(), both(self._follow(), self._rescan()))

    async def _listen(self) -> None:
        async with aclosing(self._catalog.watch(RECORDS)) as hints:  # type: ignore[type-var]
            async for hint in hints:
                if hint.key:
                    self._hinted[hint.key] = None
                else:
                    self._is_all_hinted = True
                self._hint.set()

    async def _rescan(self) -> None:
        while True:
            await self._clock.sleep(FULL_MS)
            self._is_all_hinted = True
            self._hint.set()

    async def _follow(self) -> None:
        while True:
            await self._hint.wait()
            self._hint.clear()
            try:
                if self._is_all_hinted:
                    self._is_all_hinted = False
                    self._hinted.clear()
                    async for entry in self._all():
                        self._take(entry)
                    if self._complete is not None and not self._complete.done():
                        self._complete.set_result(None)
                while self._hinted or self._asked:
                    await self._read_hinted()
                    await self._read_asked()
            except CatalogUnavailable as error:
                if self._complete is not None and not self._complete.done():
                    self._complete.set_exception(error)
                    self._complete.exception()  # whoever waits hears it; nobody has to
                    self._complete = asyncio.get_running_loop().create_future()
                self._is_all_hinted = True
                self._hint.set()
                await self._clock.sleep(RETRY_MS)

    async def _read_hinted(self) -> None:
        keys = list(islice(self._hinted, BATCH))
        for key in keys:  # before they are read: a hint that comes meanwhile may be newer than the answer
            del self._hinted[key]
        for found in await self._catalog.get(keys) if keys else ():
            if found is not None:
                self._take(found)

    async def _read_asked(self) -> None:
        """Look up some of one follower's. By turns with hints and never beside them, so that no older record follows a newer one."""
        if not self._asked:
            return
        follower, repositories = next(iter(self._asked.items()))
        some = repositories[1 - BATCH :]
        *entries, note = await self._catalog.get([*map(record_key, some), FORGETTING])
        del repositories[1 - BATCH :]
        if self._asked.pop(follower, None):
            self._asked[follower] = repositories
        for repository, entry in zip(some, entries, strict=True):
            if entry is not None:
                self._take(entry, asker=follower)
            elif note is not None and forgotten_up_to(note.value, note.revision):
                follower.note_end(repository, None)

    async def _all(self) -> AsyncIterator[Entry]:
        last = ""
        while True:
            page = await self._catalog.range(RECORDS, after=last, limit=PAGE)
            for entry in page:
                yield entry
            if len(page) < PAGE:
                return
            last = page[-1].key

    def _take(self, entry: Entry, asker: Follower | None = None) -> None:
        repository = RepositoryId(entry.key.removeprefix(RECORDS))
        known = self.records.get(repository)
        if known is None and asker is None and looks_deleted(entry.value):
            return
        try:
            record = decode_record(entry.value)
        except Corrupt as error:
            log.error("record_unreadable", extra={"key": entry.key, "error": str(error)})  # noqa: TRY400 - a fact
            return
        if record.state is RepositoryState.ACTIVE:
            self.records[repository] = record
            if known is None or known.generation != record.generation:
                for follower in self._followers:
                    follower.note(repository)
        elif record.state is RepositoryState.DELETED:
            if self.records.pop(repository, None) is not None:
                for follower in self._followers:
                    follower.note_end(repository, record)
            elif asker is not None:
                asker.note_end(repository, record)
