"""Reads tag objects and dates through the object pool; the date of an object, and the commit that it leads to, never change and are kept."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Final, TypeVar

from meshnode.base.errors import Corrupt, TooLarge
from meshnode.base.ids import ObjectId
from meshnode.base.lru import LruCache
from meshnode.core.round import ReplicaKey
from meshnode.git.read.commit_object import split_object
from meshnode.git.read.commits import GitCommits
from meshnode.git.read.tag_object import parse_tag, tagger_of
from meshnode.ports import ObjectInfo, ObjectKind, Objects, TagObject

T = TypeVar("T")

TAGS_BYTES_MAX: Final = 16 << 20
DATES_KEPT_MAX: Final = 500_000
"""Dates that are remembered over all repositories, about 200 bytes each; and as many commits that objects lead to."""
PORTION: Final = 1_000
"""Objects asked for in one go."""
SLICE: Final = 5_000
"""Objects looked for in memory before the loop runs again: a few milliseconds."""
TAG_HEAD_BYTES: Final = 8 << 10
"""How much of a tag is read for its headers."""


class GitTags:
    """Reads tags. Raises Corrupt where an object cannot be parsed."""

    def __init__(self, objects: Objects, commits: GitCommits, *, dates_kept_max: int = DATES_KEPT_MAX) -> None:
        self._objects = objects
        self._commits = commits
        self._dates: LruCache[ObjectId, int] = LruCache(dates_kept_max)
        self._targets: LruCache[ObjectId, ObjectId] = LruCache(dates_kept_max)

    async def read(self, key: ReplicaKey, oids: Sequence[ObjectId]) -> list[TagObject]:
        """The tag objects, in order.

        Raises:
            TooLarge: together they hold more than 16 MiB.
        """
        found = []
        for oid, raw in zip(oids, await self._objects.read(key, oids, bytes_max=TAGS_BYTES_MAX), strict=True):
            if raw is None or raw.info.kind is not ObjectKind.TAG:
                raise Corrupt("a tag's object is missing or something else", oid=oid)
            found.append(parse_tag(oid, raw.data))
        return found

    async def dates(self, key: ReplicaKey, oids: Sequence[ObjectId]) -> Mapping[ObjectId, int]:
        """When each object was made, in seconds since 1970: by the tagger or committer, 0 for other objects."""
        return await _remembered(self._dates, oids, partial(self._fresh_dates, key))

    async def targets(self, key: ReplicaKey, oids: Sequence[ObjectId]) -> Mapping[ObjectId, ObjectId]:
        """The commit that each object is or leads to, where there is one. For what references hold: it does not prove that an object is here."""
        return await _remembered(self._targets, oids, partial(self._fresh_targets, key))

    async def _fresh_targets(self, key: ReplicaKey, oids: Sequence[ObjectId]) -> dict[ObjectId, ObjectId]:
        infos = await self._objects.look_up(key, [f"{oid}^{{commit}}" for oid in oids])
        return {oid: info.oid for oid, info in zip(oids, infos, strict=True) if info is not None}

    async def _fresh_dates(self, key: ReplicaKey, oids: Sequence[ObjectId]) -> dict[ObjectId, int]:
        infos = [info for info in await self._objects.look_up(key, oids) if info is not None]
        dates: dict[ObjectId, int] = dict.fromkeys(oids, 0)
        commits = [info.oid for info in infos if info.kind is ObjectKind.COMMIT]
        while commits:
            read = await self._commits.read(key, commits, message_bytes_max=0, bytes_max=TAGS_BYTES_MAX)
            dates.update((commit.oid, commit.committer.time_s) for commit in read)
            commits = commits[len(read) :]
        tags = [info for info in infos if info.kind is ObjectKind.TAG]
        try:
            raws = await self._objects.read(key, [info.oid for info in tags], bytes_max=len(tags) * TAG_HEAD_BYTES)
        except TooLarge:
            for info in tags:
                dates[info.oid] = _date_of(await self._head(key, info))
        else:
            dates.update((raw.info.oid, _date_of(raw.data)) for raw in raws if raw is not None)
        return dates

    async def _head(self, key: ReplicaKey, info: ObjectInfo) -> bytes:
        return b"".join([piece async for piece in self._objects.stream(key, info.oid, length=TAG_HEAD_BYTES)])


async def _remembered(
    kept: LruCache[ObjectId, T], oids: Sequence[ObjectId], ask: Callable[[list[ObjectId]], Awaitable[dict[ObjectId, T]]]
) -> dict[ObjectId, T]:
    """What is kept of each object, or else told by `ask`; the loop runs between portions."""
    found: dict[ObjectId, T] = {}
    missing: dict[ObjectId, None] = {}
    for start in range(0, len(oids), SLICE):
        if start:
            await asyncio.sleep(0)
        for oid in oids[start : start + SLICE]:
            if (fact := kept.peek(oid)) is None:
                missing[oid] = None
            else:
                found[oid] = fact
    unknown = list(missing)
    for start in range(0, len(unknown), PORTION):
        for oid, fact in (await ask(unknown[start : start + PORTION])).items():
            found[oid] = fact
            kept.put(oid, fact)
        await asyncio.sleep(0)
    return found


def _date_of(data: bytes) -> int:
    tagger = tagger_of(split_object(data)[0])
    return 0 if tagger is None else tagger.time_s
