"""A small push that never needs a process of git: its objects are read, checked and held in memory until a round takes them.

    bytes -> `pack_parser` -> `object_checks` -> `in_memory_connectivity` -> held -> one pack of all that share a round (`pack_writer`)

Each of the three may say "ask git", and the push goes the way of `ingest.py` then. So nothing comes in here that git would
refuse, and no refusal is made here.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Collection, Hashable, Iterable, Mapping, Sequence
from typing import Final, Protocol

from meshnode.base.background import in_background
from meshnode.base.errors import MeshError, TooLarge
from meshnode.base.ids import HEAD, ObjectId, RefName
from meshnode.base.structs import struct
from meshnode.core.round import ReplicaKey
from meshnode.git.protocol.advertisement import resolve
from meshnode.git.replica.applied_objects import read_applied
from meshnode.git.replica.foreign_bases import ForeignBases
from meshnode.git.replica.in_memory_connectivity import Brought, Far, find_footing_of
from meshnode.git.replica.journal import HASH_BYTES
from meshnode.git.replica.object_checks import is_plain_commit, is_plain_tag, is_plain_tree, split_tree
from meshnode.git.replica.pack_parser import CONTENT_BYTES_MAX, LONG_BYTES_MAX, SmallPack, WholeObject
from meshnode.git.replica.replica_files import ReplicaFiles
from meshnode.git.replica.small_room import SmallRoom
from meshnode.ports import Built, CatchUp, ObjectInfo, ObjectKind, Objects, RawObject

_BYTES_PER_ITEM: Final = 16
"""Bytes of a pack that `in_background` counts as one item: up to 16 KB are read on the loop, in a millisecond or
two."""
_BUILT_BYTES_PER_ITEM: Final = 32
"""The same of objects that are deflated: up to 32 KB."""
_MADE_BYTES_PER_ITEM: Final = 256
"""The same of what deltas make, which is hashed and deflated quickly: up to 256 KB."""
_CHECKED_BYTES_MAX: Final = 512 << 10
"""Most bytes of commits, tags and trees: they are checked on the loop, some 14,000 entries."""
_LIKELY_MAX: Final = 8
"""References of a push below which its parents are looked for."""
_MOVED_ON_MAX: Final = 32
"""Other branches below which they are: a round has the targets of many writes."""
_NOTHING: Final = Brought({}, {}, {}, 0, is_checked=True)
_KINDS: Final = {kind.value: kind for kind in ObjectKind}
_PARENTS: Final = re.compile(rb"tree [0-9a-f]+\n((?:parent [0-9a-f]+\n)*)")


class Surroundings(Protocol):
    """What a push may lean on, as its checks see it."""

    async def references(self) -> Collection[str] | None:
        """The ids that references hold; None where they are not settled."""
        ...

    async def likely(self, wanted: Collection[ObjectId]) -> list[ObjectId]:
        """As `in_memory_connectivity.Likely`. Raises MeshError."""
        ...

    async def read(self, oids: Sequence[ObjectId], bytes_max: int) -> list[RawObject | None]:
        """Objects, None for those that are not there. Raises MeshError."""
        ...


@struct()
class ReplicaSurroundings:
    """The replica that a push comes to."""

    key: ReplicaKey
    replicas: ReplicaFiles
    objects: Objects
    memory: Callable[[ObjectId], RawObject | None]
    """`Objects.memory`, for as long as the push takes: that an object is there is concluded from references alone."""
    foreign: ForeignBases
    names: Sequence[RefName]
    """The references that the push changes."""
    near: Sequence[ObjectId]
    """Commits that it was built of: a squash has the files of a branch that is none of its parents."""

    async def references(self) -> Collection[str] | None:
        """The ids that its references hold."""
        return await self.replicas.reference_ids(self.key, is_alone=True)

    async def likely(self, wanted: Collection[ObjectId]) -> list[ObjectId]:
        """What is amended or rewound, and branches that have moved on since another began there: the default one, and those that did lately."""
        refs = (await self.replicas.snapshot(self.key, is_alone=True)).refs
        moved_on = self.replicas.former_tips.branches_of(wanted)
        found = [resolve(refs, name)[1] for name in (*self.names[:_LIKELY_MAX], HEAD, *moved_on[:_MOVED_ON_MAX])]
        return [ObjectId(oid) for oid in (*found, *self.near) if oid]

    async def read(self, oids: Sequence[ObjectId], bytes_max: int) -> list[RawObject | None]:
        """Some of its objects. Those that the last pushes brought are in memory, and mostly no others are wanted."""
        found: dict[ObjectId, RawObject | None] = {}
        for oid in oids:
            raw = found[oid] = self.memory(oid) or self.foreign.find(self.key, oid)
            if raw is not None and (bytes_max := bytes_max - len(raw.data)) < 0:
                raise TooLarge("objects are too large to be read here")
        if None in found.values():
            others = [oid for oid, raw in found.items() if raw is None]
            read = await read_applied(self.replicas, self.objects, self.key, others, bytes_max)
            found.update(zip(others, read, strict=True))
        return [found[oid] for oid in oids]


class NoSurroundings:
    """What the first push of a repository comes to."""

    async def references(self) -> frozenset[str]:
        """None at all."""
        return frozenset()

    async def likely(self, wanted: Collection[ObjectId]) -> list[ObjectId]:
        """None at all."""
        del wanted
        return []

    async def read(self, oids: Sequence[ObjectId], bytes_max: int) -> list[RawObject | None]:
        """Nothing is there."""
        del bytes_max
        return [None] * len(oids)


class GitSmallPush:
    """`SmallPush` of a replica on disk. Made by `read`."""

    def __init__(self, around: Surroundings, pack: SmallPack, brought: Brought, tips: Collection[ObjectId]) -> None:
        self._around = around
        self._tips = tips
        self._brought = brought
        self._edited: Final[Collection[ObjectId]] = pack.edited
        self._footing: frozenset[str] = frozenset()
        self.pack_id: Final = pack.pack_id
        self.size_bytes: Final = pack.size_bytes
        self.stored_bytes: Final = sum([len(one.entry) for one in pack.objects.values()])
        self.objects: Final[Mapping[ObjectId, WholeObject]] = pack.objects

    @classmethod
    async def read(
        cls,
        around: Surroundings,
        data: bytes | Built,
        object_format: str,
        tips: Collection[ObjectId],
        commits: Collection[ObjectId],
        *,
        catch_up: CatchUp | None = None,
        room: tuple[SmallRoom, Hashable] | None = None,
        far: Far | None = None,
    ) -> GitSmallPush | None:
        """Read and check a pack; None where git must. Raises InvalidRequest as `SmallPack.parse`.

        It is taken apart before `catch_up`: the round that answered its writer is being applied meanwhile. `room`: where it takes
        memory, and as whom.
        """
        pack = await _take_apart(data, object_format)
        if pack is None or (size_bytes := pack.content_bytes) > LONG_BYTES_MAX:
            return None
        if room is not None and not room[0].take(room[1], size_bytes):
            del pack  # it waits as it came
            pack = await _take_apart(data, object_format) if await room[0].wait_for(room[1], size_bytes) else None
            if pack is None:
                return None
        if catch_up is not None:
            await catch_up()
        if not (pack.is_whole or await _complete(around, pack, size_bytes)):
            return None
        brought = _check(pack.objects, HASH_BYTES[object_format])
        if brought is None or not brought.kinds.keys() >= {*tips} or {*map(brought.kinds.get, commits)} - {"commit"}:
            return None
        push = cls(around, pack, brought, tips)
        return push if await push._find_footing(far) else None

    async def stands_firm(self) -> bool:
        """Whether references still lead to what the push leaves out."""
        footing = await _follow(self._around, self._footing)
        if footing is not None:
            self._footing = footing
        return footing is not None or await self._find_footing()

    def lead_to(self, descendant: ObjectId) -> set[ObjectId]:
        """The commits that `descendant` leads to, up to the first ones that the push does not bring."""
        seen: set[ObjectId] = set()
        waiting = [descendant]
        while waiting:
            oid = waiting.pop()
            if oid not in seen:
                seen.add(oid)
                waiting += self._parents(oid)
        return seen

    def next_bases(self) -> list[RawObject]:
        """What the next push is likely to stand on: commits and trees, and files that were edited."""
        return [
            RawObject(ObjectInfo(oid, _KINDS[one.kind], len(one.content)), one.content)
            for oid, one in self.objects.items()
            if one.kind != "blob" or oid in self._edited
        ]

    def _parents(self, oid: ObjectId) -> list[ObjectId]:
        found = self.objects.get(oid)
        links = None if found is None else _PARENTS.match(found.content)
        return [] if links is None else [ObjectId(word.decode()) for word in links[1].split()[1::2]]

    async def _find_footing(self, far: Far | None = None) -> bool:
        around = self._around
        references = await around.references()
        if references is None:
            return False
        footing = await find_footing_of(around.read, self._brought, self._tips, references, around.likely, far=far)
        if footing is not None:
            self._footing = footing
        return footing is not None


class NamedTips:
    """`SmallPush` of a write without objects: references name all that it names, or nearly. Made by `read`."""

    pack_id: Final = ""
    size_bytes: Final = 0
    stored_bytes: Final = 0

    def __init__(self, around: Surroundings, tips: Collection[ObjectId], footing: frozenset[str]) -> None:
        self._around = around
        self._tips = frozenset(tips)
        self._footing = footing

    @classmethod
    async def read(
        cls, around: Surroundings, tips: Collection[ObjectId], commits: Collection[ObjectId], *, far: Far | None = None
    ) -> NamedTips | None:
        """Check what a write names; None where git must."""
        footing = await _follow(around, frozenset(tips), far) if tips else frozenset()
        if footing is None:
            return None
        push = cls(around, tips, footing)
        try:
            found = await around.read(sorted(commits), CONTENT_BYTES_MAX)
        except MeshError:
            return None
        return push if all(raw is not None and raw.info.kind is ObjectKind.COMMIT for raw in found) else None

    async def stands_firm(self) -> bool:
        """Whether references name all of it now, or likely ones still lead there."""
        if not self._tips:
            return True
        footing = await _follow(self._around, self._footing) or await _follow(self._around, self._tips)
        self._footing = footing or self._footing
        return footing is not None


async def _follow(around: Surroundings, oids: frozenset[str], far: Far | None = None) -> frozenset[str] | None:
    """What references hold that are these or lead to them; None where none are found. Mostly branches have only moved on a little."""
    references = await around.references()
    if references is None:
        return None
    if all(oid in references for oid in oids):
        return oids
    return await find_footing_of(around.read, _NOTHING, [*map(ObjectId, oids)], references, around.likely, far=far)


def _take_apart(data: bytes | Built, object_format: str) -> Awaitable[SmallPack | None]:
    if isinstance(data, bytes):
        return in_background(len(data) // _BYTES_PER_ITEM, SmallPack.parse, data, object_format)
    size_bytes = sum([len(one.content) for one in data.values()])
    return in_background(size_bytes // _BUILT_BYTES_PER_ITEM, SmallPack.of, data, object_format)


async def _complete(around: Surroundings, pack: SmallPack, size_bytes: int) -> bool:
    """Get what deltas of the pack stand on from the replica; whether all objects are whole then."""
    wanted = pack.bases
    if not wanted:
        return False
    try:
        found = await around.read(wanted, size_bytes + CONTENT_BYTES_MAX)
    except MeshError:  # too large, damaged, no answer: git says what it is
        return False
    bases = {raw.info.oid: (raw.info.kind.value, raw.data) for raw in found if raw is not None}
    return await in_background(size_bytes // _MADE_BYTES_PER_ITEM, pack.resolve, bases)


def _check(objects: Mapping[ObjectId, WholeObject], hash_bytes: int) -> Brought | None:
    """The objects taken apart; None unless all of them are plain."""
    if sum([len(one.content) for one in objects.values() if one.kind != "blob"]) > _CHECKED_BYTES_MAX:
        return None
    kinds: dict[ObjectId, str] = {}
    contents: dict[ObjectId, bytes] = {}
    trees: dict[ObjectId, list[bytes]] = {}
    for oid, one in objects.items():
        kind = kinds[oid] = one.kind
        content = contents[oid] = one.content
        if kind == "tree":
            entries = trees[oid] = split_tree(content, hash_bytes)
            if not is_plain_tree(entries, hash_bytes):
                return None
        elif kind != "blob" and not (is_plain_commit if kind == "commit" else is_plain_tag)(content, hash_bytes):
            return None
    return Brought(kinds, contents, trees, hash_bytes, is_checked=False)


def held_of(objects: Iterable[GitSmallPush]) -> dict[ObjectId, bytes]:
    """What several pushes bring, each object once, as packs hold it."""
    return {oid: one.entry for push in objects for oid, one in push.objects.items()}
