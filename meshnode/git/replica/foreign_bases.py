"""Keeps the packs of the last small rounds that other nodes have led: this node may check the next push.

A small push is checked against the trees of the last ones (`in_memory_connectivity.py`), and its deltas need the files as they
were. Behind a proxy those came through other nodes; to have git read them would cost a process, and what the replica has deferred.
A pack is not looked into before a push wants something of its replica.
"""

from __future__ import annotations

from collections import defaultdict, deque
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

UNOPENED_MAX: Final = 32
"""Packs of one replica that stay while no push wants anything: the next one opens them all."""
HELD_MAX: Final = 256
"""Packs that wait for their round's end; those of rounds that came to nothing stay until others take their room."""
PACK_BYTES_MAX: Final = 128 << 10
GENERATION_BYTES_MAX: Final = 16 << 20
"""Packs of applied rounds go together, when so many have come after the last of them."""
_NAME_BYTES: Final = 200
_KINDS: Final = {kind.value: kind for kind in ObjectKind}


class _Packs:
    """Those of one replica."""

    __slots__ = ("_places", "unopened")

    def __init__(self) -> None:
        self.unopened: deque[WholePack] = deque(maxlen=UNOPENED_MAX)
        self._places: dict[bytes, tuple[PackFile, int]] = {}

    def place_of(self, name: bytes) -> tuple[PackFile, int] | None:
        """Where the object of a raw id begins."""
        while self.unopened:
            pack = self.unopened.pop()
            with suppress(MeshError), open_pack_of(pack.data, pack.index, len(name)) as opened:
                self._places.update(zip(opened.names(), zip(repeat(opened), opened.starts()), strict=True))
        return self._places.get(name)


class ForeignBases:
    """Those of all replicas of a node."""

    def __init__(self) -> None:
        self._held: LruCache[tuple[ReplicaKey, RoundId], WholePack] = LruCache(HELD_MAX)
        self._young: defaultdict[ReplicaKey, _Packs] = defaultdict(_Packs)
        self._old: dict[ReplicaKey, _Packs] = {}
        self._young_bytes = 0

    def offer(self, key: ReplicaKey, round_id: RoundId, pack: WholePack) -> None:
        """Hold the pack of a round that is voted on, unless it is larger than that of one small push."""
        if len(pack.data) <= PACK_BYTES_MAX and _count_of(pack) <= OBJECTS_MAX:
            self._held.put((key, round_id), pack)

    def note_applied(self, key: ReplicaKey, round_id: RoundId) -> None:
        """Let pushes find the objects of a round from now on."""
        pack = self._held.peek((key, round_id))
        if pack is None:
            return
        self._held.drop((key, round_id))
        if self._young_bytes > GENERATION_BYTES_MAX:
            self._young, self._old, self._young_bytes = defaultdict(_Packs), self._young, 0
        self._young[key].unopened.append(pack)
        self._young_bytes += len(pack.data) + len(pack.index) + _NAME_BYTES * _count_of(pack)

    def find(self, key: ReplicaKey, oid: ObjectId) -> RawObject | None:
        """An object of such a round; None too where it is large, or unreadable."""
        for generation in (self._young, self._old):
            if key in generation and (place := generation[key].place_of(bytes.fromhex(oid))) is not None:
                try:
                    kind, content = place[0].read_whole(place[1], bytes_max=CONTENT_BYTES_MAX)
                except MeshError:
                    return None
                return RawObject(ObjectInfo(oid, _KINDS[kind], len(content)), content)
        return None


def _count_of(pack: WholePack) -> int:
    return int.from_bytes(pack.data[8:12], "big")
