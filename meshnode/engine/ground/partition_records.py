"""Reads the records of some partitions, and none of the others, which may be a hundred thousand.

    whom the index knows there, from its last reading of everything --+
    whom earlier calls have found there, written since that reading --+--> read now, at or after the call
    what was written since the last call began -----------------------+

Nothing is missed: a record is as the reading found it, or it was written since. So a call costs what the partitions hold, however
much a long move has written elsewhere. Until there was a reading everything is read.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Collection
from dataclasses import field

from meshnode.base.ids import NodeId, PartitionId, RepositoryId
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.keys import RECORDS, record_key
from meshnode.core.moves import Tally
from meshnode.core.record import Record, decode_record
from meshnode.engine.ground.entry_feed import KEYS_AT_ONCE, EntryFeed
from meshnode.engine.ground.ranges import read_pages
from meshnode.engine.ground.repository_index import RepositoryIndex
from meshnode.engine.ground.survey import inhabited_partitions, read_records
from meshnode.ports import Catalog


@dataclass(slots=True)
class _Written:
    """Repositories whose records were written after a reading began and up to a revision, by every partition that they named."""

    since: int
    until: int
    ids: defaultdict[PartitionId, set[bytes]] = field(default_factory=lambda: defaultdict(set))


@dataclass(kw_only=True)
class PartitionRecords:
    """Records by partition."""

    catalog: Catalog
    index: RepositoryIndex
    feed: EntryFeed
    """What the index follows."""
    _written: _Written = field(default_factory=lambda: _Written(0, 0), init=False)

    async def of(self, partitions: Collection[PartitionId]) -> AsyncIterator[Record]:
        """Every record of these partitions, and perhaps others. Raises CatalogUnavailable, Corrupt."""
        since = self.feed.complete_since
        if not since:
            async for record in read_records(self.catalog):
                yield record
            return
        revision = await self.catalog.transact([], []) or 0
        written = self._written
        if written.since != since or written.until > revision:
            written = self._written = _Written(since, since)
        known = {one.hex() for number in partitions for one in (*self.index.residents_of(number), *written.ids[number])}
        async for entry in read_pages(self.catalog, RECORDS, since=written.until):
            record = decode_record(entry.value)
            written.ids[record.partition].add(bytes.fromhex(record.repository))
            known.discard(record.repository)
            yield record
        written.until = max(written.until, revision)
        waiting = sorted(known)
        for start in range(0, len(waiting), KEYS_AT_ONCE):
            some = [record_key(RepositoryId(name)) for name in waiting[start : start + KEYS_AT_ONCE]]
            for found in await self.catalog.get(some):
                if found is not None:
                    yield decode_record(found.value)

    def count(self, partition: PartitionId) -> int:
        """How many repositories live in a partition, as far as is known here."""
        residents = self.index.partitions().get(partition)
        return 0 if residents is None else len(residents.ids) + len(residents.deleted)

    def tally(self, partition: PartitionId) -> Tally:
        """What a partition's records say, as far as is known here: good for waiting, never for a step."""
        residents = self.index.partitions().get(partition)
        listings: Counter[NodeId] = Counter()
        for nodes, count in () if residents is None else residents.lists.items():
            listings.update(dict.fromkeys(nodes, count))
        return Tally(records=self.count(partition), listings=listings)

    async def inhabited(self) -> set[PartitionId]:
        """Partitions that active repositories live in, as far as is known here."""
        if not self.feed.complete_since:
            return await inhabited_partitions(self.catalog)
        return {number for number, one in self.index.partitions().items() if one.ids or one.deleted}
