"""Reads what the next push stands on out of rounds that other nodes lead, where this node is likely to check that push.

A small push is checked against the trees of the last ones (`in_memory_connectivity.py`), and its deltas need the files as they
were. Behind a proxy those came through other nodes; to have git read them would cost a process, and what the replica has deferred.
"""

from __future__ import annotations

from typing import Final

from meshnode.base.errors import MeshError
from meshnode.base.ids import RoundId
from meshnode.base.lru import LruCache
from meshnode.core.round import ReplicaKey
from meshnode.git.replica.pack_parser import CONTENT_BYTES_MAX, OBJECTS_MAX
from meshnode.git.replica.packs import open_pack_of
from meshnode.ports import ObjectInfo, ObjectKind, RawObject, WholePack

ROUNDS: Final = 16
"""Rounds that are read after the last push that came through this node."""
REPLICAS_MAX: Final = 1_000
HELD_BYTES_MAX: Final = 16 << 20
"""Packs that wait for their round's end; those of rounds that came to nothing stay until others take their room."""
_LINKS: Final = frozenset({"commit", "tree"})
_KINDS: Final = {kind.value: kind for kind in ObjectKind}


class ForeignBases:
    """Those of all replicas of a node."""

    def __init__(self) -> None:
        self._rounds_left: LruCache[ReplicaKey, int] = LruCache(REPLICAS_MAX)
        self._edited: LruCache[ReplicaKey, bool] = LruCache(REPLICAS_MAX)
        self._held: LruCache[tuple[ReplicaKey, RoundId], WholePack] = LruCache(
            HELD_BYTES_MAX, weigh=lambda _, pack: min(len(pack.data) + len(pack.index), HELD_BYTES_MAX)
        )

    def expect_pushes(self, key: ReplicaKey) -> None:
        """Have the replica's next rounds read."""
        self._rounds_left.put(key, ROUNDS)

    def expect_deltas(self, key: ReplicaKey) -> None:
        """Have files read as well: some clients never send a delta."""
        self._edited.put(key, value=True)

    def offer(self, key: ReplicaKey, round_id: RoundId, pack: WholePack) -> None:
        """Hold the pack of a round that is voted on, if it is to be read."""
        if left := self._rounds_left.peek(key):
            self._rounds_left.put(key, left - 1)
            self._held.put((key, round_id), pack)

    def take(self, key: ReplicaKey, round_id: RoundId) -> list[RawObject]:
        """The wanted objects of a round that was applied; none where they are too many, or unreadable."""
        pack = self._held.peek((key, round_id))
        if pack is None:
            return []
        self._held.drop((key, round_id))
        kinds = _KINDS if self._edited.peek(key) else _LINKS
        try:
            with open_pack_of(pack.data, pack.index, len(pack.fix.pack_id) // 2) as opened:
                found = opened.whole_objects(kinds, bytes_max=CONTENT_BYTES_MAX) if opened.count <= OBJECTS_MAX else []
        except MeshError:
            return []
        return [RawObject(ObjectInfo(oid, _KINDS[kind], len(content)), content) for oid, kind, content in found]
