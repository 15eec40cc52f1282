"""Tells a request for what is nowhere from one for what only this node's replica has lost.

    not found, or not whole --> are all files and the newest commits there, all indexes sound?
                                yes: so it is, whoever is asked        no: Corrupt; others have it, and this one is looked at

A replica that lacks a file of a pack finds neither what a request names nor what a push builds on, and git then speaks of it as
of the request's own fault.
"""

from __future__ import annotations

from typing import Final

from meshnode.base.errors import Corrupt, InvalidRequest, MeshError, NotFound, ReplicaBehind, is_disk_full
from meshnode.base.ids import parse_repository_id
from meshnode.core.round import ReplicaKey
from meshnode.engine.replica.replicas import Replicas
from meshnode.ports import GIT_REFUSED_PACK, OBJECTS_MISSING, Trouble

_NAMED_MAX: Final = 5
"""Files that the error names."""


async def check_files(replicas: Replicas, key: ReplicaKey, refusal: MeshError | None = None) -> None:
    """Raises Corrupt where a file or a commit is gone or an index damaged, also of a replica that this one shares objects with; it is looked at then.

    Where a write's `refusal` may be for want of an object, no earlier finding counts. Else a deleted parent's faults, which stay for
    ever, count unless the fork was lately found whole. Raises ReplicaBehind where the replica was taken out of use meanwhile.
    """
    misses_objects = refusal is not None and refusal.message.startswith((OBJECTS_MISSING, GIT_REFUSED_PACK))
    place: ReplicaKey | None = key
    while place is not None:
        absent = await replicas.disk.reader.absent_files(place)
        damaged = await replicas.findings.damage(place, is_fresh=misses_objects)
        state = await replicas.disk.store.load(place)
        reason = "; ".join([*absent, *damaged][:_NAMED_MAX])
        is_deleted = state is not None and state.is_deleted
        if reason and (misses_objects or not is_deleted or not replicas.findings.is_harmless(key, reason)):
            replicas.on_doubt(key if is_deleted else place, reason)
            what = "gone" if absent else "damaged"
            raise Corrupt(f"files of this node's replica are {what}", repository=place.repository, detail=reason)
        parent = None if state is None else state.fork_parent
        place = None if parent is None else ReplicaKey(key.home, parse_repository_id(parent))
    if await _is_out_of_use(replicas, key):
        raise ReplicaBehind("this replica is damaged and being replaced", repository=key.repository)


async def _is_out_of_use(replicas: Replicas, key: ReplicaKey) -> bool:
    """Whether it is about to be set aside, or was and is not filled yet."""
    if replicas.activity.is_damaged(key):
        return True
    state = await replicas.disk.store.load(key)
    return (state is None or not state.generation) and replicas.activity.trouble_of(key, Trouble.LISTED) is not None


class own_faults_first:  # noqa: N801 - used as a function is, for each push
    """Let a refusal of what is inside stand only where the replica's files are all there, and have the replica looked at where
    they cannot be read; where there is no room, let others lead for a while. Nothing inside comes before the first look. Raises Corrupt.
    """

    def __init__(self, replicas: Replicas, key: ReplicaKey) -> None:
        self._replicas = replicas
        self._key = key

    async def __aenter__(self) -> None:
        await self._replicas.ready(self._key)

    async def __aexit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if isinstance(error, Corrupt):
            self._replicas.on_doubt(self._key, str(error))
        elif isinstance(error, (InvalidRequest, NotFound)):
            await check_files(self._replicas, self._key, error)
        elif is_disk_full(error):
            self._replicas.activity.note_full()
