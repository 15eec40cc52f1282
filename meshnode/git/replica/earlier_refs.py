"""Gives the references of a generation that a replica has left behind: kept in memory, or made by taking back the rounds since.

Rule: none is given whose objects may be missing. A replica that was repaired has the history of rounds whose objects it never got.
"""

from __future__ import annotations

import asyncio
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.ids import Generation, ObjectId
from meshnode.base.keyed_locks import KeyedLocks
from meshnode.base.lru import LruCache
from meshnode.core.inheritance import plan_undo
from meshnode.core.repair import oids_among
from meshnode.core.round import ReplicaKey
from meshnode.git.replica.snapshot import snapshot_after
from meshnode.ports import Objects, RefsSnapshot, ReplicaReader

REFS_KEPT_MAX: Final = 1_000_000
"""Over all kept generations: some 60 bytes each, while the newest one has the same names."""
GENERATIONS_KEPT_MAX: Final = 1_000
ROUNDS_MAX: Final = 5_000
EDITS_MAX: Final = 50_000
"""No more of either is taken back."""
PORTION: Final = 1_000
"""Objects looked up before the loop runs again."""


class EarlierRefs:
    """Earlier generations of one node's replicas."""

    def __init__(self, replicas: ReplicaReader, objects: Objects) -> None:
        self._replicas = replicas
        self._objects = objects
        self._kept: LruCache[tuple[ReplicaKey, Generation], RefsSnapshot] = LruCache(
            REFS_KEPT_MAX, weigh=lambda _, one: min(len(one.refs), REFS_KEPT_MAX), entries_max=GENERATIONS_KEPT_MAX
        )
        self._making = KeyedLocks()

    def keep(self, key: ReplicaKey, snapshot: RefsSnapshot) -> None:
        """Note that a generation may be asked for again."""
        self._kept.put((key, snapshot.generation), snapshot)

    async def find(self, key: ReplicaKey, now: RefsSnapshot, generation: Generation) -> RefsSnapshot | None:
        """The references at a generation before `now`; None where this replica cannot tell. Raises RepositoryNotFound, Corrupt."""
        if found := self._known(key, now, generation):
            return found
        async with self._making.hold(key):
            if found := self._known(key, now, generation) or await self._take_back(key, now, generation):
                self.keep(key, found)
            return found

    def _known(self, key: ReplicaKey, now: RefsSnapshot, generation: Generation) -> RefsSnapshot | None:
        kept = self._kept.get((key, generation))
        return kept if kept is not None and kept.origin is now.origin else None

    async def _take_back(self, key: ReplicaKey, now: RefsSnapshot, generation: Generation) -> RefsSnapshot | None:
        count = now.generation - generation
        if not generation or count > ROUNDS_MAX:
            return None
        rounds = await self._replicas.history(key, generation, count)
        size = sum(len(one.edits) for one in rounds)
        if len(rounds) != count or size > EDITS_MAX:
            return None
        edits = await in_background(size, plan_undo, rounds)
        oids = await in_background(len(edits), oids_among, [edit.new for edit in edits if edit.new])
        tagged: dict[str | None, ObjectId] = {}
        for start in range(0, len(oids), PORTION):
            portion = oids[start : start + PORTION]
            infos = await self._objects.look_up(key, [f"{oid}^{{}}" for oid in portion])
            for oid, info in zip(portion, infos, strict=True):
                if info is None:
                    return None
                if info.oid != oid:
                    tagged[oid] = info.oid
            await asyncio.sleep(0)
        peeled = {edit.name: tagged[edit.new] for edit in edits if edit.new in tagged}
        return await in_background(len(now.refs) + len(edits), snapshot_after, now, generation, edits, peeled)
