"""Reads what a write stands on from the packs of a replica that is rarely asked: git would be started for one question.

    ids -> the indexes of the replica's packs, then of its parents' -> entry, deltas applied -> checked against its id

The answer is the object or "ask git", never "there is none".

Source: docs/adr/0022-objects-are-read-by-git.md.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt, MeshError
from meshnode.base.ids import ObjectId
from meshnode.base.lru import LruCache
from meshnode.core.round import ReplicaKey
from meshnode.git.disk.file_bytes import FileBytes
from meshnode.git.disk.files import on_disk
from meshnode.git.disk.layout import Layout, alternates_of
from meshnode.git.disk.threads import THREADS_MAX
from meshnode.git.process.object_pool import IDLE_MAX
from meshnode.git.replica.journal import HASH_BYTES
from meshnode.git.replica.object_ids import object_id
from meshnode.git.replica.pack_directory import files_in, names_in
from meshnode.git.replica.packs import open_pack_of
from meshnode.ports import ObjectInfo, ObjectKind, RawObject

OFTEN: Final = 12
"""Questions from which on a process pays, where no more other replicas were asked between two of them than keep theirs. One push
asks for the bases of its deltas, its parent, and each level of its trees."""
OBJECTS_MAX: Final = 64
BYTES_MAX: Final = 2 << 20
"""Of one question."""
PACKS_MAX: Final = 256
"""To look into so many takes some 3 ms, where the system has them in memory."""
AT_ONCE: Final = THREADS_MAX // 2
"""Of `StoredObjects.read`: on a cold disk a question takes long, and votes need the same threads. `are_commits` is part of an apply, and does not wait here."""
_FORMATS: Final = {2 * length: name for name, length in HASH_BYTES.items()}


class StoredObjects:
    """Those of all replicas of a node."""

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self._questions: LruCache[ReplicaKey, int] = LruCache(IDLE_MAX)
        self._places = asyncio.Semaphore(AT_ONCE)

    def is_rare(self, key: ReplicaKey) -> bool:
        """Count a question; whether a process that was started for it would likely be ended before it is of use again."""
        before = self._questions.get(key) or 0
        self._questions.put(key, before + 1)
        return before < OFTEN

    async def read(self, key: ReplicaKey, oids: Sequence[ObjectId], *, bytes_max: int) -> list[RawObject | None]:
        """The objects, of so many bytes at most; None for each that git must be asked for."""
        async with self._places:
            found = await on_disk(_try_read, self._layout.repository(key), oids, min(bytes_max, BYTES_MAX))
        return [found.get(oid) for oid in oids]


def are_commits(repository: Path, oids: Collection[ObjectId]) -> bool:
    """Whether packs have all of these as commits; no: git must be asked. Waits for the disk."""
    found = _try_read(repository, [*oids], BYTES_MAX)
    return all(oid in found and found[oid].info.kind is ObjectKind.COMMIT for oid in oids)


def _try_read(repository: Path, oids: Sequence[ObjectId], room: int) -> dict[ObjectId, RawObject]:
    if 0 < len(oids) <= OBJECTS_MAX and len(oids[0]) in _FORMATS:
        with suppress(MeshError, OSError):  # damaged, too large, combined just now: git says what it is
            return _read(repository, oids, room)
    return {}


def _read(repository: Path, oids: Sequence[ObjectId], room: int) -> dict[ObjectId, RawObject]:
    object_format = _FORMATS[len(oids[0])]
    wanted = {oid: bytes.fromhex(oid) for oid in oids}
    found: dict[ObjectId, RawObject] = {}
    for path in islice(_packs_of(repository), PACKS_MAX):
        with FileBytes(f"{path}.idx") as index:
            short = index.whole()
            likely = [oid for oid, name in wanted.items() if short is None or name in short]
            if not likely:
                continue
            with (
                FileBytes(f"{path}.pack") as data,
                open_pack_of(data, short or index, HASH_BYTES[object_format]) as pack,
            ):
                for oid in likely:
                    if (read := pack.read_briefly(oid, bytes_max=room)) is not None:
                        kind, content = read
                        if object_id(object_format, kind, content) != oid:
                            raise Corrupt("pack has another object than its index says", oid=oid)
                        found[oid] = RawObject(ObjectInfo(oid, ObjectKind(kind), len(content)), content)
                        room -= len(content)
                        del wanted[oid]
        if not wanted:
            break
    return found


def _packs_of(repository: Path) -> Iterator[str]:
    """Where the packs lie, without a suffix; a fork names all of its forebears itself."""
    yield from _packs_in(f"{repository}/objects/pack")
    for objects in reversed(alternates_of(repository)):
        yield from _packs_in(f"{objects}/pack")


def _packs_in(directory: str) -> list[str]:
    return [f"{directory}/{name}" for name in names_in(files_in(directory))]
