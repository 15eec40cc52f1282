"""Knows how many active repositories each partition has, and whom their records list; follows the records.

A repository that no record lists anybody for costs 16 bytes of its id in a set, and nothing while it rests. Deleted ones that are
kept (`core/soft_delete.py`) are known, since their replicas move and are repaired as others are, and are not counted.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from contextlib import suppress
from dataclasses import field
from typing import TypeVar

from meshnode.base.errors import Corrupt
from meshnode.base.ids import NodeId, PartitionId, RepositoryId
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.keys import RECORDS
from meshnode.core.record import Record, RecordSummary, RepositoryState, decode_record, summarise_record
from meshnode.ports import Clock

log = logging.getLogger("meshnode.engine")

T = TypeVar("T")

Listed = frozenset[NodeId]
"""The nodes that a record lists as inconsistent."""
NOBODY: Listed = frozenset()


@dataclass(slots=True)
class Residents:
    """The active repositories of one partition."""

    ids: set[bytes] = field(default_factory=set)
    deleted: set[bytes] = field(default_factory=set)
    """Repositories that are deleted and kept, which are not among `ids`."""
    listed: dict[bytes, Mapping[NodeId, int]] = field(default_factory=dict)
    """Repositories whose record lists somebody: who, and since when this node has known it (wall clock)."""
    lists: Counter[Listed] = field(default_factory=Counter)
    """How many have the same list."""

    def put(self, repository: bytes, inconsistent: Listed, now_ms: int, known: Mapping[NodeId, int]) -> bool:
        """Take in what a record says; whether that is another list than before. `known`: since when, from before."""
        self.ids.add(repository)
        self.deleted.discard(repository)
        before = self.listed.get(repository, {})
        if before.keys() == inconsistent:
            return False
        self._unlist(repository)
        if inconsistent:
            known = {**known, **before}
            self.listed[repository] = {node: known.get(node, now_ms) for node in inconsistent}
            self.lists[inconsistent] += 1
        return True

    def drop(self, repository: bytes) -> bool:
        """Forget a repository; whether it was here, and not deleted."""
        self.deleted.discard(repository)
        if repository not in self.ids:
            return False
        self.ids.remove(repository)
        self._unlist(repository)
        return True

    def _unlist(self, repository: bytes) -> None:
        before = frozenset(self.listed.pop(repository, ()))
        if before:
            self.lists[before] -= 1
            if not self.lists[before]:
                del self.lists[before]


class RepositoryIndex:
    """Implements `entry_feed.Follower` for the records."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.born_ms = clock.wall_ms()
        """Since when anything is known: what the first reading finds is dated so, and may be older."""
        self._partitions: dict[PartitionId, Residents] = {}
        self._coming: dict[PartitionId, Residents] | None = None
        """What the reading that is under way has found."""
        self.is_complete = False
        """Whether all records were read once."""
        self.version = 0
        """Grows with every change."""

    def restarted(self) -> None:
        """All records come again."""
        self._coming = {}
        if not self.is_complete:
            self._partitions = self._coming

    def completed(self) -> None:
        """Every record has come."""
        if self._coming is not None:
            self._partitions, self._coming = self._coming, None
        self.is_complete = True
        self.version += 1

    def took(self, key: str, value: bytes | None) -> None:
        """A record is there, has changed, or is gone."""
        is_first = self._coming is not None
        partitions = self._partitions if self._coming is None else self._coming
        record = None if value is None else _decode(summarise_record, key, value)
        if record is not None and record.is_live:
            self._put(partitions, bytes.fromhex(record.repository), record, is_first=is_first)
            return
        with suppress(ValueError):
            repository = bytes.fromhex(key.removeprefix(RECORDS))
            if not is_first:
                self.version += sum(residents.drop(repository) for residents in partitions.values())
            if record is not None and record.state is RepositoryState.ACTIVE:
                partitions.setdefault(record.partition, Residents()).deleted.add(repository)

    @staticmethod
    def decode(key: str, value: bytes) -> Record | None:
        """The record of a repository that users have; None for others, and for what a newer version wrote."""
        record = _decode(decode_record, key, value)
        return record if record is not None and record.is_live else None

    def _put(
        self, partitions: dict[PartitionId, Residents], repository: bytes, record: RecordSummary, *, is_first: bool
    ) -> None:
        residents = partitions.get(record.partition) or partitions.setdefault(record.partition, Residents())
        is_new = repository not in residents.ids
        known: Mapping[NodeId, int] = {}
        if is_new and not is_first and record.partition != record.home:  # it may have moved here; no family moves back
            for others in partitions.values():
                if others is not residents and repository in others.ids:
                    known = others.listed.get(repository, {})
                    others.drop(repository)
        elif is_first and (before := self._partitions.get(record.partition)) is not None:
            known = before.listed.get(repository, {})
        now_ms = self._clock.wall_ms() if self.is_complete else self.born_ms
        is_changed = residents.put(repository, record.inconsistent, now_ms, known)
        self.version += is_new or is_changed

    # ------------------------------------------------------------ what is known

    def partitions(self) -> Mapping[PartitionId, Residents]:
        """Partitions that repositories live in; not to be changed."""
        return self._partitions

    def residents_of(self, partition: PartitionId) -> AbstractSet[bytes]:
        """The ids of a partition's repositories: also deleted ones that are kept, and what a reading under way has found."""
        known, coming = self._partitions.get(partition, _NONE), (self._coming or {}).get(partition, _NONE)
        return known.ids.union(known.deleted, coming.ids, coming.deleted)

    def knows(self, repository: bytes) -> bool:
        """Whether this is the id of one of them."""
        return any(repository in one.ids or repository in one.deleted for one in self._partitions.values())

    def partition_of(self, repository: RepositoryId, home: PartitionId) -> PartitionId | None:
        """Where an active repository lives; None where there is none."""
        name = bytes.fromhex(repository)
        places: Iterator[PartitionId] = iter((home, *self._partitions))
        return next((number for number in places if name in self._partitions.get(number, _NONE).ids), None)


def _decode(decode: Callable[[bytes], T], key: str, value: bytes) -> T | None:
    try:
        return decode(value)
    except Corrupt as error:
        log.warning("record_passed_over", extra={"key": key, "error": str(error)})
        return None


_NONE = Residents()
