"""Tells a path that a tree does not have from one whose object this replica has lost: git says "missing" of both.

tag -> commit -> tree -> each entry on the way: what one object names must be there
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress

from meshnode.base.errors import Corrupt, InvalidRequest
from meshnode.base.ids import ObjectId
from meshnode.core.round import ReplicaKey
from meshnode.git.read.tree_walk import DEPTH_MAX, PORTION_BYTES_MAX, find_entries
from meshnode.ports import EntryKind, ObjectKind, Objects


async def check_paths(objects: Objects, key: ReplicaKey, start: ObjectId, paths: Iterable[bytes] = ()) -> None:
    """Follow an object that is there to its tree, and that along `paths` as far as it has them.

    Reads `DEPTH_MAX` levels and `PORTION_BYTES_MAX` of trees at most; what lies beyond is taken to be there.

    Raises:
        Corrupt: an object on the way is missing.
    """
    peeled, root = await objects.look_up(key, [f"{start}^{{}}", f"{start}^{{tree}}"])
    if peeled is None or (root is None and peeled.kind is ObjectKind.COMMIT):
        raise Corrupt("what a commit or tag names is missing", oid=start)
    level = {} if root is None else {root.oid: set(paths)}
    room = PORTION_BYTES_MAX
    for _ in range(DEPTH_MAX):
        if not level:
            return
        trees: list[ObjectId] = []
        for oid, info in zip(level, await objects.look_up(key, [*level]), strict=True):
            if info is None:
                raise Corrupt("the object of a file or directory is missing", oid=oid)
            if info.kind is ObjectKind.TREE and any(level[oid]) and info.size <= room:
                room -= info.size
                trees.append(oid)
        level = await _descend(objects, key, {oid: level[oid] for oid in trees})


async def _descend(
    objects: Objects, key: ReplicaKey, trees: Mapping[ObjectId, set[bytes]]
) -> dict[ObjectId, set[bytes]]:
    """The objects that the first parts of each tree's paths name, with the rest of those paths."""
    below: dict[ObjectId, set[bytes]] = {}
    for raw in filter(None, await objects.read(key, [*trees], bytes_max=PORTION_BYTES_MAX)):
        rests: dict[bytes, set[bytes]] = {}
        for path in trees[raw.info.oid]:
            name, _, rest = path.partition(b"/")
            rests.setdefault(name, set()).add(rest)
        with suppress(InvalidRequest):  # malformed, on every replica
            for entry in await find_entries(raw.data, rests, b"", len(raw.info.oid) // 2):
                if entry.kind is not EntryKind.SUBMODULE:
                    below.setdefault(entry.oid, set()).update(rests[entry.path])
        await asyncio.sleep(0)
    return below
