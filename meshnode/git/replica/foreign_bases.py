"""Keeps the packs of rounds that other nodes lead, where this node is likely to check the next push.

A small push is checked against the trees of the last ones (`in_memory_connectivity.py`), and its deltas need the files as they
were. Behind a proxy those came through other nodes; to have git read them would cost a process, and what the replica has deferred.
An object is inflated when a push wants it: most are replaced by a push that another node checks.
"""

from __future__ import annotations

from contextlib import suppress
from itertools import repeat
from typing import Final

from meshnode.base.errors import MeshError
from meshnode.base.ids import ObjectId, RoundId
from meshnode.base.lru import LruCache
from meshnode.core.round import ReplicaKey
from meshnode.git.replica.pack_parser import CONTENT_BYTES_MAX, OBJECTS_MAX
from meshnode.git.replica.packs import PackFile, open_pack_of
from meshnode.ports import ObjectInfo, ObjectKind, RawObject, WholePack

ROUNDS: Final = 16
"""Rounds that are kept after the last push that came through this node."""
REPLICAS_MAX: Final = 1_000
HELD_BYTES_MAX: Final = 16 << 20
"""Packs that wait for their round's end; those of rounds that came to nothing stay until others take their room."""
GENERATION_BYTES_MAX: Final = 16 << 20
"""Packs of applied rounds go together, when so many have come after the last of them."""
_NAME_BYTES: Final = 200
_KINDS: Final = {kind.value: kind for kind in ObjectKind}

_Generation = dict[ReplicaKey, dict[bytes, tuple[PackFile, int]]]
"""Where each object lies, by its raw id."""


class ForeignBases:
    """Those of all replicas of a node."""

    def __init__(self) -> None:
        self._rounds_left: LruCache[ReplicaKey, int] = LruCache(REPLICAS_MAX)
        self._held: LruCache[tuple[ReplicaKey, RoundId], WholePack] = LruCache(
            HELD_BYTES_MAX, weigh=lambda _, pack: min(len(pack.data) + len(pack.index), HELD_BYTES_MAX)
        )
        self._generations: tuple[_Generation, _Generation] = {}, {}
        self._young_bytes = 0

    def expect_pushes(self, key: ReplicaKey) -> None:
        """Have the replica's next rounds kept."""
        self._rounds_left.put(key, ROUNDS)

    def offer(self, key: ReplicaKey, round_id: RoundId, pack: WholePack) -> None:
        """Hold the pack of a round that is voted on, if it is to be kept."""
        if left := self._rounds_left.peek(key):
            self._rounds_left.put(key, left - 1)
            self._held.put((key, round_id), pack)

    def note_applied(self, key: ReplicaKey, round_id: RoundId) -> None:
        """Let pushes find the objects of a round from now on, unless they are too many."""
        pack = self._held.peek((key, round_id))
        if pack is None:
            return
        self._held.drop((key, round_id))
        if self._young_bytes > GENERATION_BYTES_MAX:
            self._generations, self._young_bytes = ({}, self._generations[0]), 0
        with suppress(MeshError), open_pack_of(pack.data, pack.index, len(pack.fix.pack_id) // 2) as opened:
            if opened.count <= OBJECTS_MAX:
                places = zip(opened.names(), zip(repeat(opened), opened.starts()), strict=True)
                self._generations[0].setdefault(key, {}).update(places)
                self._young_bytes += len(pack.data) + len(pack.index) + _NAME_BYTES * opened.count

    def find(self, key: ReplicaKey, oid: ObjectId) -> RawObject | None:
        """An object of such a round; None too where it is large, or unreadable."""
        for generation in self._generations:
            if key in generation and (place := generation[key].get(bytes.fromhex(oid))) is not None:
                try:
                    kind, content = place[0].read_whole(place[1], bytes_max=CONTENT_BYTES_MAX)
                except MeshError:
                    return None
                return RawObject(ObjectInfo(oid, _KINDS[kind], len(content)), content)
        return None
