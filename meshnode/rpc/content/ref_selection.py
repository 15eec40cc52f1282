"""Decides which references a listing gives, and in which order: patterns, reachability, dates.

    names of the snapshot -> patterns -> filter (walks of history) -> order (dates of objects)

What a snapshot gives for one question is kept, so that later pages do not walk again.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import InvalidRequest
from meshnode.base.ids import Generation, ObjectId, RefName
from meshnode.base.lru import LruCache
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.round import ReplicaKey
from meshnode.git.read.ancestry import GitAncestry
from meshnode.git.read.tags import GitTags
from meshnode.ports import ObjectKind, RefsSnapshot
from meshnode.rpc.content.object_reads import ObjectRead
from meshnode.rpc.content.patterns import select
from meshnode.v1 import ref_pb2
from meshnode.wire.refs import resolve

KEPT_MAX: Final = 64
NAMES_KEPT_MAX: Final = 4_000_000
"""Names that are kept over all selections, about 10 bytes each: the names are the snapshot's."""
ALL: Final = "refs/"


@dataclass(frozen=True, kw_only=True, slots=True)
class RefQuery:
    """What a listing asks for."""

    prefix: str = ALL
    """Only names that begin so."""
    patterns: tuple[str, ...] = ()
    is_by_date: bool = False
    is_descending: bool = False
    merged_into: ObjectId | None = None
    not_merged_into: ObjectId | None = None
    contains: ObjectId | None = None
    not_contains: ObjectId | None = None

    @property
    def is_filtered(self) -> bool:
        """Whether references must lead to commits."""
        return any(one is not None for one in self.commits)

    @property
    def commits(self) -> tuple[ObjectId | None, ...]:
        """The ends of the walks it takes."""
        return (self.merged_into, self.not_merged_into, self.contains, self.not_contains)


class RefSelections:
    """Selections of the repositories listed lately."""

    def __init__(self, ancestry: GitAncestry, tags: GitTags) -> None:
        self._ancestry = ancestry
        self._tags = tags
        self._kept: LruCache[tuple[int, ReplicaKey, Generation, RefQuery], Sequence[RefName]] = LruCache(
            NAMES_KEPT_MAX, weigh=lambda _, names: len(names), entries_max=KEPT_MAX
        )

    async def names(self, read: ObjectRead, query: RefQuery) -> Sequence[RefName]:
        """The references of the read's snapshot that `query` asks for, in its order.

        Raises:
            InvalidRequest: a malformed pattern. DeadlineExceeded.
        """
        key = (read.era, read.key, read.view.snapshot.generation, query)
        names = self._kept.get(key)
        if names is None:
            names = await self._make(read, query)
            self._kept.put(key, names)
        return names

    async def commits_of(self, read: ObjectRead, names: Sequence[RefName]) -> dict[RefName, ObjectId | None]:
        """The commit that each reference of a page leads to; None for what leads to another object or nowhere."""
        held = _held(read.view.snapshot, names)
        commits = await self._tags.targets(read.key, [*filter(None, held)])
        return dict(zip(names, map(commits.get, held), strict=True))

    async def _make(self, read: ObjectRead, query: RefQuery) -> Sequence[RefName]:
        snapshot = read.view.snapshot
        names: Sequence[RefName] = await in_background(len(snapshot.refs), _chosen, snapshot, query)
        if query.is_filtered:
            names = await self._filtered(read, query, names)
        if query.is_by_date:
            return await self._by_date(read, query, names)
        return names[::-1] if query.is_descending else names

    async def _filtered(self, read: ObjectRead, query: RefQuery, names: Sequence[RefName]) -> Sequence[RefName]:
        held = await in_background(len(names), _held, read.view.snapshot, names)
        commits = await self._tags.targets(read.key, [*filter(None, held)])
        passing = set(commits.values())
        await read.check_excluded([query.merged_into, query.not_merged_into])
        if query.merged_into is not None:
            passing = await self._ancestry.merged(read.key, query.merged_into, passing)
        if query.not_merged_into is not None:
            passing -= await self._ancestry.merged(read.key, query.not_merged_into, passing)
        if query.contains is not None:
            passing = await self._ancestry.containing(read.key, query.contains, passing)
        if query.not_contains is not None:
            passing -= await self._ancestry.containing(read.key, query.not_contains, passing)
        return await in_background(
            len(names), lambda: [name for name, oid in zip(names, held, strict=True) if commits.get(oid) in passing]
        )

    async def _by_date(self, read: ObjectRead, query: RefQuery, names: Sequence[RefName]) -> Sequence[RefName]:
        held = await in_background(len(names), _held, read.view.snapshot, names)
        dates = await self._tags.dates(read.key, [*filter(None, held)])
        return await in_background(len(names), _sorted_by_date, names, held, dates, query.is_descending)


def _chosen(snapshot: RefsSnapshot, query: RefQuery) -> Sequence[RefName]:
    """The names that have the prefix and match the patterns."""
    everything = snapshot.names or sorted(name for name in snapshot.refs if name.startswith(ALL))
    first, end = (bisect_left(everything, text) for text in (query.prefix, f"{query.prefix}\U0010ffff"))
    within = everything[first:end]
    return [within[index] for index in select(within, query.patterns)] if query.patterns else within


def held_by(snapshot: RefsSnapshot, name: RefName) -> ObjectId:
    """The object that a reference holds, "" where it leads nowhere."""
    return ObjectId(resolve(snapshot, name) or "")


def _held(snapshot: RefsSnapshot, names: Sequence[RefName]) -> list[ObjectId]:
    return [held_by(snapshot, name) for name in names]


def _sorted_by_date(
    names: Sequence[RefName], held: Sequence[ObjectId], dates: Mapping[ObjectId, int], is_descending: bool
) -> list[RefName]:
    """References by the dates of what they hold; those of one date keep their order. A sort lets no other thread run, so it compares numbers only."""
    times = [dates.get(oid, 0) for oid in held]
    return [names[index] for index in sorted(range(len(names)), key=times.__getitem__, reverse=is_descending)]


async def query_of(
    read: ObjectRead,
    *,
    prefix: str,
    patterns: Sequence[str],
    sort: int,
    descending: bool,
    filter_: ref_pb2.RefFilter,
) -> RefQuery:
    """Read what a request asks for; its revisions stand for commits of this generation.

    Raises:
        InvalidRequest: an unknown order, and as `Revisions.resolve`. NotFound.
    """
    if sort not in {ref_pb2.REF_SORT_UNSPECIFIED, ref_pb2.REF_SORT_CREATOR_DATE}:
        raise InvalidRequest("unknown order of references", sort=sort)
    revisions = (filter_.merged_into, filter_.not_merged_into, filter_.contains, filter_.not_contains)
    ends = [(await read.resolve(one, ObjectKind.COMMIT)).oid if one else None for one in revisions]
    return RefQuery(
        prefix=prefix,
        patterns=tuple(patterns),
        is_by_date=sort == ref_pb2.REF_SORT_CREATOR_DATE,
        is_descending=descending,
        merged_into=ends[0],
        not_merged_into=ends[1],
        contains=ends[2],
        not_contains=ends[3],
    )
