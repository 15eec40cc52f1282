"""Lists every repository as the catalog has it: record, configuration and replication factor, for whoever keeps a backup.

Records are read page by page, so a long list takes little memory, and each is as new as its page.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import Corrupt, NotFound
from meshnode.base.ids import PartitionId
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.keys import CONFIGS, RECORDS
from meshnode.core.record import Record, decode_record
from meshnode.core.repository_config import NO_CONFIG, decode_repository_config, texts_of
from meshnode.ports import Catalog, Entry, Membership

log = logging.getLogger("meshnode.engine")

PAGE: Final = 1_000
WORK: Final = 10
"""What one record is worth, in the items of `in_background`."""


@dataclass(frozen=True, kw_only=True, slots=True)
class ListedRepository:
    """A repository without its content."""

    record: Record
    replication_factor: int
    """Replicas that its partition is to have; 0: as many as the cluster's setting says."""
    config: Mapping[str, str] | Corrupt
    """What is configured and not the default, or why that cannot be read."""


@dataclass(frozen=True, slots=True)
class UnreadableRecord:
    """A repository of which only the id is known: its record is damaged, or a newer program wrote it."""

    repository: str
    error: Corrupt


@dataclass(frozen=True, kw_only=True)
class RepositoryListing:
    """Reads the whole list."""

    catalog: Catalog
    membership: Membership

    async def pages(self) -> AsyncIterator[Sequence[ListedRepository | UnreadableRecord]]:
        """All active repositories, and all that may be, by id. Raises CatalogUnavailable."""
        configs: dict[str, Mapping[str, str] | Corrupt] = {}
        async for page in self._entries(CONFIGS):
            configs.update((entry.key.removeprefix(CONFIGS), _changed(entry)) for entry in page)
        async for page in self._entries(RECORDS):
            yield await in_background(WORK * len(page), self._list, page, configs)

    def _list(
        self, page: Sequence[Entry], configs: Mapping[str, Mapping[str, str] | Corrupt]
    ) -> list[ListedRepository | UnreadableRecord]:
        listed: list[ListedRepository | UnreadableRecord] = []
        for record in map(_record, page):
            if isinstance(record, UnreadableRecord):
                listed.append(record)
            elif record.is_live:
                config = configs.get(record.repository, {})
                listed.append(
                    ListedRepository(record=record, replication_factor=self._factor(record.partition), config=config)
                )
        return listed

    def _factor(self, partition: PartitionId) -> int:
        try:
            return self.membership.partition(partition).factor or 0
        except NotFound:  # made a moment ago
            return 0

    async def _entries(self, prefix: str) -> AsyncIterator[Sequence[Entry]]:
        last = ""
        while page := await self.catalog.range(prefix, after=last, limit=PAGE):
            yield page
            if len(page) < PAGE:
                return
            last = page[-1].key


def _record(entry: Entry) -> Record | UnreadableRecord:
    try:
        return decode_record(entry.value)
    except Corrupt as error:
        log.error("record_unreadable", extra={"key": entry.key, "error": str(error)})  # noqa: TRY400 - a fact
        return UnreadableRecord(entry.key.removeprefix(RECORDS), error)


def _changed(entry: Entry) -> Mapping[str, str] | Corrupt:
    try:
        config = decode_repository_config(entry.value)
    except Corrupt as error:
        log.error("configuration_unreadable", extra={"key": entry.key, "error": str(error)})  # noqa: TRY400 - a fact
        return error
    defaults = texts_of(NO_CONFIG)
    return {key: value for key, value in texts_of(config).items() if value != defaults[key]}
