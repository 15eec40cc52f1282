"""Reads a replica's objects for a write, and leaves the files that it has deferred so where that can be done."""

from __future__ import annotations

from collections.abc import Sequence

from meshnode.base.ids import ObjectId
from meshnode.core.round import ReplicaKey
from meshnode.git.disk.redo_files import STATE
from meshnode.git.replica.replica_files import ReplicaFiles
from meshnode.ports import Objects, RawObject


async def read_applied(
    replicas: ReplicaFiles, objects: Objects, key: ReplicaKey, oids: Sequence[ObjectId], bytes_max: int
) -> list[RawObject | None]:
    """As `Objects.read`. What is not in memory is mostly old: deferred files are written only where something is missed."""

    async def read_stored() -> list[RawObject | None]:
        found = await replicas.stored.read(key, oids, bytes_max=bytes_max)
        objects.keep(key, [raw for raw in found if raw is not None])
        return found

    is_rare = replicas.stored.is_rare(key)
    if replicas.is_deferred(key) and not replicas.redo.is_unwritten(key, STATE):
        found = await (read_stored() if is_rare else objects.read(key, oids, bytes_max=bytes_max))
        if None not in found:
            return found
    await replicas.load(key)
    if is_rare and None not in (found := await read_stored()):
        return found
    return await objects.read(key, oids, bytes_max=bytes_max)
