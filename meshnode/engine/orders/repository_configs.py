"""Reads and changes what is configured for repositories, with the strength of a write.

A change is a compare-and-set on the repository's entry and its name: it cannot come to a repository that is being deleted
or renamed, and as every publish names the entry's revision, no write that was checked before it is published after it.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence

from meshnode.base.errors import Fenced, InvalidRequest, RepositoryNotFound
from meshnode.base.ids import RepositoryName, parse_repository_id
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.keys import CONFIGS, config_key, mirror_key, name_key, record_key
from meshnode.core.mirrors import MirrorState, decode_mirror_state
from meshnode.core.record import Record, decode_record
from meshnode.core.repository_config import (
    NO_CONFIG,
    RepositoryConfig,
    decode_repository_config,
    detached,
    encode_repository_config,
    plan_config,
    texts_of,
)
from meshnode.engine.ground.records import Records
from meshnode.ports import Catalog, Compare, Delete, Put

log = logging.getLogger("meshnode.engine")


@dataclass(frozen=True, slots=True)
class Mirror:
    """A repository that follows another server."""

    name: RepositoryName
    url: str
    state: MirrorState | None
    """None: nobody has looked there since it was imported."""


@dataclass(frozen=True, kw_only=True)
class RepositoryConfigs:
    """What may be asked of repositories' configurations."""

    catalog: Catalog
    records: Records

    async def read(self, name: RepositoryName) -> tuple[Record, RepositoryConfig]:
        """The active record behind a name and what is configured. Raises RepositoryNotFound, Corrupt."""
        record, config, _ = await self._read(name)
        return record, config

    async def update(
        self,
        name: RepositoryName,
        changes: Mapping[str, str],
        unset: Sequence[str],
        *,
        expected_version: int | None,
        actor: str,
    ) -> tuple[Record, RepositoryConfig]:
        """Configure a repository; with `expected_version`, only where nobody changed anything since.

        Raises:
            InvalidRequest: with every reason; nothing is changed.
            Fenced: somebody else was faster, or the repository is being renamed; read again.
            OutcomeUnknown: the change may have been stored; it can be asked for again.
        """
        record, before, compares = await self._read(name)
        if expected_version is not None and expected_version != before.version:
            raise Fenced(
                "the configuration has another version by now", expected=expected_version, version=before.version
            )
        after = plan_config(before, changes, unset)
        if after is before:
            return record, before
        key = config_key(record.repository)
        if await self.catalog.transact(compares, [Put(key, encode_repository_config(after))]) is None:
            raise Fenced("the repository or its configuration changed just now; read it again", name=name)
        old, new = texts_of(before), texts_of(after)
        log.info(
            "repository_configured",
            extra={
                "repository": record.repository,
                "version": after.version,
                "changed_by": actor,
                "changes": [f"{one}: {old[one]} -> {new[one]}" for one in new if old[one] != new[one]],
            },
        )
        return record, after

    async def detach(self, name: RepositoryName) -> Record:
        """End that a repository follows another server: from then on it takes writes as others do.

        Raises:
            InvalidRequest: it follows none. Fenced, OutcomeUnknown: as `update`.
        """
        record, before, compares = await self._read(name)
        if not before.mirror_of:
            raise InvalidRequest("the repository follows no other server", name=name)
        key = config_key(record.repository)
        write = Put(key, encode_repository_config(detached(before)))
        if await self.catalog.transact(compares, [write, Delete(mirror_key(record.repository))]) is None:
            raise Fenced("the repository or its configuration changed just now; read it again", name=name)
        return record

    async def mirrors(self, after: str, limit: int) -> tuple[list[Mirror], str]:
        """Repositories that follow another server, of up to `limit` configured ones behind the id `after`; and the last id
        that was looked at, "" where it was the last of all.
        """
        entries = await self.catalog.range(CONFIGS, after=CONFIGS + after if after else "", limit=limit)
        found: list[Mirror] = []
        for entry in entries:
            config = decode_repository_config(entry.value)
            if not config.mirror_of:
                continue
            repository = parse_repository_id(entry.key.removeprefix(CONFIGS))
            record, state = await self.records.get([record_key(repository), mirror_key(repository)])
            if record is not None:
                told = None if state is None else decode_mirror_state(state.value)
                found.append(Mirror(decode_record(record.value).name, config.mirror_of, told))
        return found, entries[-1].key.removeprefix(CONFIGS) if len(entries) == limit else ""

    async def _read(self, name: RepositoryName) -> tuple[Record, RepositoryConfig, list[Compare]]:
        record = await self.records.find(name)
        key = config_key(record.repository)
        named, entry = await self.records.get([name_key(name), key])
        if named is None or named.value.decode("ascii", "replace") != record.repository:
            raise RepositoryNotFound("the repository is being renamed or deleted; try again", name=name)
        config = NO_CONFIG if entry is None else decode_repository_config(entry.value)
        return (
            record,
            config,
            [Compare(named.key, named.revision), Compare(key, 0 if entry is None else entry.revision)],
        )
