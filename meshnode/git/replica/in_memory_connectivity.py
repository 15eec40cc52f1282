"""Checks the connectivity of a small push without a git process: what it leads to is in it, or reached by references.

    tips -> commits of the pack -> parents: in the pack too, named by a reference, or below a likely one
                                -> trees of the pack -> entries: in the pack too, or in a tree of such a parent,
                                                        or of a likely reference: a shallow clone sends nothing that one has

The trees of the parents are read level by level, each beside the new tree in its place, so little more is read than what
changed. Each link must lead to the kind of object that it claims. Whatever an entry of theirs names is reachable; an entry that is as it was there is not even taken apart.
The answer is yes or "ask git", never no: a file that came back from
long ago, or was moved far, is found by git's walk alone.

Source: git's connected.c and list-objects.c for what a walk looks at.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, filterfalse
from typing import Final

from meshnode.base.errors import Corrupt, MeshError
from meshnode.base.ids import ObjectId
from meshnode.base.structs import struct
from meshnode.git.disk.files import on_disk
from meshnode.git.replica.connectivity import NewPack
from meshnode.git.replica.object_checks import READ_BY_GIT, is_plain_file, split_tree
from meshnode.git.replica.pack_names import pack_names
from meshnode.git.replica.packs import open_pack
from meshnode.ports import ObjectKind, RawObject

OBJECTS_MAX: Final = 200
"""Most objects in a pack that is checked here; a walk over more is left to git, which finds its way in a compiled
loop."""
CONTENT_BYTES_MAX: Final = 128 << 10
"""Most bytes of a pack's commits, tags and trees together: about 3,400 entries, 1 ms."""
LEVEL_BYTES_MAX: Final = 384 << 10
"""Most bytes of the parents' trees at one level: about 10,000 entries, 3 ms."""
ANCESTORS_MAX: Final = 500
"""Most commits that are read below likely references, 2 ms where they are in memory. An amended commit's parent is the first."""

_COMMIT: Final = re.compile(rb"tree ([0-9a-f]+)\n((?:parent [0-9a-f]+\n)*)")
_TAG: Final = re.compile(rb"object ([0-9a-f]+)\ntype ([a-z]+)\n")
_TREE: Final = b"40000"
_GITLINK: Final = b"160000"

Read = Callable[[Sequence[ObjectId], int], Awaitable[list[RawObject | None]]]
"""Objects of the replica, of so many bytes at most. Raises MeshError."""

Likely = Callable[[Collection[ObjectId]], Awaitable[Iterable[ObjectId]]]
"""What those references hold that most likely lead to these parents, which none names."""

Far = Callable[[Collection[ObjectId], Collection[ObjectId]], Awaitable[bool]]
"""Whether some commits surely lie below others, however far. It takes a process, so not in the write slot. Raises MeshError."""


async def find_footing(
    read: Read, pack: NewPack, tips: Collection[ObjectId], references: Collection[str]
) -> frozenset[str] | None:
    """Those of `references` that lead to all that `tips` reach and the pack does not bring; None: git must be asked."""
    if not tips:
        return frozenset()
    try:
        brought = await on_disk(_read, pack)
    except MeshError:
        return None
    if brought is None:
        return None
    return await find_footing_of(read, brought, tips, references)


async def find_footing_of(
    read: Read,
    brought: Brought,
    tips: Collection[ObjectId],
    references: Collection[str],
    likely: Likely | None = None,
    *,
    far: Far | None = None,
) -> frozenset[str] | None:
    """`find_footing` for objects that were read already."""

    async def starts(wanted: Collection[ObjectId] = ()) -> list[ObjectId]:
        return [] if likely is None else [oid for oid in await likely(wanted) if oid in references]

    beside: list[ObjectId] | None = None
    is_thorough = False
    try:
        while True:  # three times at most
            links = _Links(brought, is_thorough, {} if beside is None else dict.fromkeys(beside, ""))
            if not links.follow(tips):
                return None
            footing = {oid for oid in links.parents if oid in references}
            if unnamed := links.parents.keys() - footing:
                if (leading := await _find_leading(read, await starts(unnamed), unnamed, far)) is None:
                    return None
                footing |= leading
            if not await links.meet(read):
                if beside is not None or links.parents.keys() >= {*(beside := await starts())}:
                    return None
            elif brought.is_checked or links.has_seen_all():
                return frozenset(footing)
            elif is_thorough:
                return None
            else:
                is_thorough = True
    except MeshError:  # damage, too large, no answer: git says what it is
        return None


async def _find_leading(
    read: Read, starts: Iterable[ObjectId], wanted: set[ObjectId], far: Far | None
) -> set[ObjectId] | None:
    """Some of `starts` that lead to all `wanted` commits; None where one of these is not found."""
    start_of = {oid: oid for oid in starts}
    level = list(start_of)
    while not wanted <= start_of.keys():
        if not level:
            return None
        if len(start_of) > ANCESTORS_MAX:
            left = sorted(wanted - start_of.keys())
            leading = {start_of[oid] for oid in (*level, *wanted.difference(left))}
            is_found = far is not None and await _are_commits(read, left) and await far(left, leading)
            return leading if is_found else None
        commits, level = await read(level, LEVEL_BYTES_MAX), []
        for raw in commits:
            if raw is not None and raw.info.kind is ObjectKind.COMMIT and (found := _COMMIT.match(raw.data)):
                for parent in _parents_in(found):
                    if parent not in start_of:
                        start_of[parent] = start_of[raw.info.oid]
                        level.append(parent)
    return {start_of[oid] for oid in wanted}


async def _are_commits(read: Read, oids: Sequence[ObjectId]) -> bool:
    return all(raw is not None and raw.info.kind is ObjectKind.COMMIT for raw in await read(oids, LEVEL_BYTES_MAX))


def _parents_in(commit: re.Match[bytes]) -> list[ObjectId]:
    return [ObjectId(word.decode()) for word in commit[2].split()[1::2]]


@struct()
class Brought:
    """What a pack brings."""

    kinds: Mapping[ObjectId, str]
    contents: Mapping[ObjectId, bytes]
    """Contents of the pack's commits and tags, and of blobs where git has not looked at them."""
    trees: Mapping[ObjectId, Sequence[bytes]]
    """As `split_tree` gives them."""
    hash_bytes: int
    is_checked: bool
    """Whether git has looked at what the objects say, files that it reads itself included."""


def _read(pack: NewPack) -> Brought | None:
    names: list[ObjectId] = []
    for name in pack_names(pack.index, pack.hash_bytes):
        if len(names) == OBJECTS_MAX:
            return None
        names.append(ObjectId(name.hex()))
    with open_pack(pack.index.with_suffix(".pack"), pack.index, pack.hash_bytes) as opened:
        kinds = {oid: opened.kind_of(oid) or "" for oid in names}
        contents: dict[ObjectId, bytes] = {}
        room = CONTENT_BYTES_MAX
        for oid, kind in kinds.items():
            if kind != "blob":
                contents[oid] = opened.read(oid, bytes_max=room)
                room -= len(contents[oid])
    trees = {oid: split_tree(contents[oid], pack.hash_bytes) for oid, kind in kinds.items() if kind == "tree"}
    return Brought(kinds, contents, trees, pack.hash_bytes, is_checked=True)


_Level = dict[ObjectId, list[ObjectId]]
"""Trees of the pack at one depth, each with the trees in its place below the parents."""


@dataclass(slots=True)
class _Links:
    """The walk over one push."""

    brought: Brought
    is_thorough: bool
    """Whether entries that have not changed are looked at too: few packs bring a tree that the parents have in its place."""
    parents: dict[ObjectId, str] = field(default_factory=dict)
    """What the pack stands on, and which kind each is said to be: commits, but for what tags name; "" for a tip."""
    _roots: list[ObjectId] = field(default_factory=list)
    """Trees of the pack's commits, whether the pack brings them or not."""
    _reached: set[tuple[bool, bytes]] = field(default_factory=set)
    """What the parents' trees name: whether it is a directory, and which."""
    _unlisted: list[set[bytes]] = field(default_factory=list)
    """Entries of such trees that are not in `_reached` yet: most pushes move nothing, and never ask."""
    _owed: set[tuple[bool, bytes]] = field(default_factory=set)
    """What new entries name and the pack does not bring; a tree further down may have it."""
    _seen: set[ObjectId] = field(default_factory=set)

    def follow(self, tips: Iterable[ObjectId]) -> bool:
        """Go from the tips to the first objects that the pack does not bring; False where one is not what it is said to be."""
        waiting = [(tip, "") for tip in tips]
        while waiting:
            oid, said = waiting.pop()
            kind = self.brought.kinds.get(oid)
            if kind is None:
                self.parents[oid] = self.parents.get(oid) or said
            if said and said != (kind or self.parents[oid]):
                return False
            if oid in self._seen:
                continue
            self._seen.add(oid)
            if kind == "commit":
                found = _COMMIT.match(self.brought.contents[oid])
                if found is None:
                    return False
                self._roots.append(ObjectId(found[1].decode()))
                waiting += [(parent, "commit") for parent in _parents_in(found)]
            elif kind == "tag":
                found = _TAG.match(self.brought.contents[oid])
                if found is None:
                    return False
                waiting.append((ObjectId(found[1].decode()), found[2].decode()))
            elif kind == "tree":
                self._roots.append(oid)
        return True

    def has_seen_all(self) -> bool:
        """Whether the tips lead to all commits and trees of the pack. One that nobody looked at could be named later on, and
        would have come in unchecked.
        """
        return self._seen.issuperset([oid for oid, kind in self.brought.kinds.items() if kind != "blob"])

    async def meet(self, read: Read) -> bool:
        """Go down the new trees beside the parents' until all is found; False where something is not."""
        if not self._roots and not any(self.parents.values()):
            return True
        beside = await self._parent_trees(read)
        if beside is None:
            return False
        self._reached |= {(True, bytes.fromhex(oid)) for oid in beside}
        level: _Level = {}
        for root in self._roots:
            if root in self.brought.kinds:
                self._seen.add(root)
                level[root] = beside
            elif root not in beside:
                return False
        while level:
            wanted = list(dict.fromkeys(chain.from_iterable(level.values())))
            known = dict(zip(wanted, await self._trees(read, wanted), strict=True))
            below: _Level = {}
            for tree, beside in level.items():
                before = known[beside[0]] if len(beside) == 1 else set[bytes]().union(*map(known.__getitem__, beside))
                if not self._look_into(tree, before, below):
                    return False
            level = below
        return all(self._is_reached(*one) for one in self._owed)

    def _look_into(self, tree: ObjectId, before: set[bytes], below: _Level) -> bool:
        """Look at the entries of a tree that are not among those `before`; `below` gains the directories that the pack brings."""
        brought = self.brought
        rows = brought.trees.get(tree)
        if rows is None or (rows and not rows[-1]):
            return False
        length, kinds = brought.hash_bytes, brought.kinds
        directories: dict[bytes, list[ObjectId]] = {}
        for row in rows if self.is_thorough else filterfalse(before.__contains__, rows):
            oid = ObjectId(row[-length:].hex())
            kind = kinds.get(oid)
            if kind == "blob" and row.startswith(b"100") and row.find(b" .git") < 0:
                continue  # most are such
            mode, _, name = row[: -length - 1].partition(b" ")
            if name in READ_BY_GIT and not (brought.is_checked or row in before or self._is_plain(name, oid)):
                return False
            if mode == _GITLINK:
                continue
            if kind is None:
                if row not in before:
                    self._owed.add((mode == _TREE, row[-length:]))
            elif kind != ("tree" if mode == _TREE else "blob"):
                return False
            elif kind == "tree" and oid not in self._seen:
                self._seen.add(oid)
                below[oid] = directories[row[:-length]] = []
        if directories:
            for row in before if self.is_thorough else before.difference(rows):
                if (beside := directories.get(row[:-length])) is not None:
                    beside.append(ObjectId(row[-length:].hex()))
        return True

    def _is_reached(self, is_directory: bool, raw_oid: bytes) -> bool:
        while self._unlisted:
            entries = [(row.partition(b" ")[0], row[-len(raw_oid) :]) for row in self._unlisted.pop()]
            self._reached |= {(mode == _TREE, oid) for mode, oid in entries if mode != _GITLINK}
        return (is_directory, raw_oid) in self._reached

    def _is_plain(self, name: bytes, oid: ObjectId) -> bool:
        content = self.brought.contents.get(oid)
        return content is not None and is_plain_file(name, content)

    async def _parent_trees(self, read: Read) -> list[ObjectId] | None:
        """Trees of the commits among the parents; None where one of these is not what it is said to be."""
        parents = await read(list(self.parents), LEVEL_BYTES_MAX)
        for raw, said in zip(parents, self.parents.values(), strict=True):
            if said and (raw is None or raw.info.kind.value != said):
                return None
        commits = [raw.data for raw in parents if raw is not None and raw.info.kind is ObjectKind.COMMIT]
        trees = [ObjectId(found[1].decode()) for found in map(_COMMIT.match, commits) if found]
        return [oid for oid in trees if len(oid) == 2 * self.brought.hash_bytes]

    async def _trees(self, read: Read, oids: Sequence[ObjectId]) -> list[set[bytes]]:
        """Entries of trees of the replica; what they name is reached."""
        length = self.brought.hash_bytes
        found = [
            set(split_tree(raw.data, length) if raw is not None and raw.info.kind is ObjectKind.TREE else ())
            for raw in await read(oids, LEVEL_BYTES_MAX)
        ]
        for rows in found:
            if b"" in rows:
                raise Corrupt("malformed tree object")
        self._unlisted += found
        return found
