"""A simulated node's disk: the memory stores behind the process's gate, slow at times, watched by the auditor."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection, Mapping, Sequence

from meshnode.base.ids import BEGINNING, Generation, ObjectId, RefName, RefsDigest, RefValue, RoundId
from meshnode.core.round import ReplicaKey, Round
from meshnode.engine.replica.replicas import Disk
from meshnode.git.disk.threads import finish_once_begun
from meshnode.git.memory.store import open_memory_stores
from meshnode.git.replica.stores import Stores
from meshnode.ports import (
    AsideCopy,
    Built,
    CatchUp,
    Inspection,
    LastRun,
    PackIngest,
    PackReceive,
    RefsSnapshot,
    ReplicaState,
    Sender,
    SmallPush,
    StoredPack,
    WholePack,
)
from tests.sim.auditor import Auditor
from tests.sim.power import SimDisk
from tests.sim.process import Process


def open_disk(process: Process, disk: SimDisk, auditor: Auditor) -> Disk:
    """Open a node's disk for one life of its process."""
    stores = open_memory_stores(disk.memory, step=process.step)
    return Disk(
        store=_Store(process, disk, stores, auditor),
        reader=_Reader(process, disk, stores),
        packs=_Packs(process, stores),
    )


def _whole_where_it_hangs(step):
    """A step that has met a hanging disk cannot be broken off: it takes effect when the disk is back, whoever has left."""

    async def run(store, *arguments, **named):
        work = step(store, *arguments, **named)
        return await (finish_once_begun(work) if store._pace.is_hanging else work)

    return run


class _Store:
    """`ReplicaStore` behind the gate."""

    def __init__(self, process: Process, disk: SimDisk, stores: Stores, auditor: Auditor) -> None:
        self._process = process
        self._disk = disk
        self._inner = stores.store
        self._pace = disk.pace
        self._auditor = auditor

    async def last_run(self) -> LastRun:
        await self._process.gate()
        return await self._inner.last_run()

    async def note_revision(self, revision: int) -> None:
        await self._pace.pass_(self._process)
        await self._inner.note_revision(revision)

    async def list_replicas(self, homes=None, *, is_exact=True) -> list[ReplicaKey]:
        await self._process.gate()
        return await self._inner.list_replicas(homes, is_exact=is_exact)

    async def load(self, key: ReplicaKey) -> ReplicaState | None:
        await self._process.gate()
        return await self._inner.load(key)

    @_whole_where_it_hangs
    async def prepare(self, round_: Round) -> None:
        await self._pace.pass_(self._process)
        self._auditor.note_round(round_)
        if self._process.is_tearing and self._disk.tear(round_.key):
            self._auditor.note_lost(self._process.name, [round_.key], self._disk.rounds_of(round_.key))
            self._auditor.count("journal record torn")
            self._process.die()
            raise asyncio.CancelledError
        await self._inner.prepare(round_)
        self._disk.note_synced(round_.key)

    @_whole_where_it_hangs
    async def apply(self, round_: Round, *, is_published: bool = True) -> ReplicaState:
        await self._pace.pass_(self._process)
        self._auditor.check_apply(self._process.name, round_)
        with self._disk.dropping(round_.key, keeps_packs=True):
            return await self._inner.apply(round_, is_published=is_published)

    @_whole_where_it_hangs
    async def discard(self, key: ReplicaKey, round_id: RoundId) -> None:
        await self._pace.pass_(self._process)
        with self._disk.dropping(key):
            await self._inner.discard(key, round_id)
        self._auditor.check_replica(self._process.name, key, f"after discard of {round_id[:6]}")

    @_whole_where_it_hangs
    async def replace(
        self,
        state: ReplicaState,
        refs: Mapping[RefName, RefValue],
        quarantine: RoundId | None,
        *,
        history: Sequence[Round] = (),
    ) -> None:
        await self._pace.pass_(self._process)
        with self._disk.dropping(state.key):
            await self._inner.replace(state, refs, quarantine, history=history)
        self._auditor.check_replica(self._process.name, state.key, "after a sync")

    async def rebase(self, state: ReplicaState) -> None:
        await self._pace.pass_(self._process)
        await self._inner.rebase(state)

    async def set_aside(self, key: ReplicaKey, reason: str) -> str:
        await self._pace.pass_(self._process)
        self._auditor.note_set_aside(self._process.name, key, reason)
        self._disk.note_synced(key)
        return await self._inner.set_aside(key, reason)

    async def list_aside(self, key: ReplicaKey) -> list[AsideCopy]:
        await self._process.gate()
        return await self._inner.list_aside(key)

    async def put_back(self, key: ReplicaKey, copy: AsideCopy) -> None:
        await self._pace.pass_(self._process)
        await self._inner.put_back(key, copy)
        self._auditor.check_replica(self._process.name, key, "after it was put back")

    @_whole_where_it_hangs
    async def drop(self, key: ReplicaKey) -> bool:
        await self._pace.pass_(self._process)
        is_gone = await self._inner.drop(key)
        self._disk.note_synced(key)
        self._auditor.check_replica(self._process.name, key, "after a drop")
        return is_gone

    async def forget(self, keys: Sequence[ReplicaKey], *, is_look: bool) -> list[ReplicaKey]:
        await self._process.gate()
        return await self._inner.forget(keys, is_look=is_look)

    async def mend(self, key: ReplicaKey, *, may_forget: bool = False) -> list[str]:
        await self._process.gate()
        return await self._inner.mend(key, may_forget=may_forget)

    async def purge(self, key: ReplicaKey) -> None:
        await self._pace.pass_(self._process)
        await self._inner.purge(key)
        self._auditor.check_replica(self._process.name, key, "after a purge")


class _Reader:
    """`ReplicaReader` behind the gate."""

    def __init__(self, process: Process, disk: SimDisk, stores: Stores) -> None:
        self._process = process
        self._pace = disk.pace
        self._inner = stores.reader

    async def snapshot(self, key: ReplicaKey) -> RefsSnapshot:
        await self._process.gate()
        return await self._inner.snapshot(key)

    async def references(self, key: ReplicaKey) -> RefsSnapshot:
        await self._process.gate()
        return await self._inner.references(key)

    async def history(self, key: ReplicaKey, after: Generation, limit: int = 200) -> list[Round]:
        await self._process.gate()
        return await self._inner.history(key, after, limit)

    async def find_request(
        self, key: ReplicaKey, request_key: str, actor: str, after: Generation = BEGINNING
    ) -> Round | None:
        await self._pace.search(self._process)
        return await self._inner.find_request(key, request_key, actor, after)

    async def digest_on_disk(self, key: ReplicaKey) -> RefsDigest:
        await self._process.gate()
        return await self._inner.digest_on_disk(key)

    async def fsck(self, key: ReplicaKey) -> list[str]:
        await self._process.gate()
        return await self._inner.fsck(key)

    async def inspect(self, key: ReplicaKey, *, is_deep: bool) -> Inspection:
        await self._process.gate()
        return await self._inner.inspect(key, is_deep=is_deep)

    async def list_packs(self, key: ReplicaKey) -> Sequence[StoredPack]:
        return await self._inner.list_packs(key)

    async def is_pack_sound(self, pack: StoredPack) -> bool:
        return await self._inner.is_pack_sound(pack)

    async def damaged_indexes(self, key: ReplicaKey) -> Sequence[str]:
        return await self._inner.damaged_indexes(key)

    async def has_lost_commits(self, key: ReplicaKey) -> bool:
        return await self._inner.has_lost_commits(key)

    async def absent_files(self, key: ReplicaKey) -> Sequence[str]:
        await self._process.gate()
        return await self._inner.absent_files(key)

    async def size_bytes(self, key: ReplicaKey) -> int:
        await self._process.gate()
        return await self._inner.size_bytes(key)

    async def object_digest(self, key: ReplicaKey, snapshot: RefsSnapshot | None = None) -> str:
        await self._process.gate()
        return await self._inner.object_digest(key, snapshot)


class _Packs:
    """`PackStore` behind the gate."""

    def __init__(self, process: Process, stores: Stores) -> None:
        self._process = process
        self._inner = stores.packs

    async def open_ingest(
        self,
        key: ReplicaKey,
        round_id: RoundId,
        object_format: str,
        *,
        shallow: Collection[ObjectId] = (),
        sender: Sender = Sender.USER,
    ) -> PackIngest:
        await self._process.gate()
        return await self._inner.open_ingest(key, round_id, object_format, shallow=shallow, sender=sender)

    async def open_receive(self, key: ReplicaKey, round_id: RoundId, object_format: str) -> PackReceive:
        await self._process.gate()
        return await self._inner.open_receive(key, round_id, object_format)

    async def take_whole(self, key: ReplicaKey, round_id: RoundId, object_format: str, pack: WholePack) -> None:
        await self._process.gate()
        await self._inner.take_whole(key, round_id, object_format, pack)

    async def read_small(
        self,
        key: ReplicaKey,
        round_id: RoundId,
        data: bytes | Built,
        tips: Collection[ObjectId],
        *,
        commits: Collection[ObjectId] = (),
        names: Sequence[RefName] = (),
        near: Sequence[ObjectId] = (),
        catch_up: CatchUp | None = None,
    ) -> SmallPush | None:
        await self._process.gate()
        return await self._inner.read_small(
            key, round_id, data, tips, commits=commits, names=names, near=near, catch_up=catch_up
        )

    async def read_first(
        self, data: bytes, object_format: str, tips: Collection[ObjectId], *, commits: Collection[ObjectId] = ()
    ) -> SmallPush | None:
        await self._process.gate()
        return await self._inner.read_first(data, object_format, tips, commits=commits)

    def release_small(self, key: ReplicaKey, round_id: RoundId) -> None:
        self._inner.release_small(key, round_id)

    def join(self, pushes: Sequence[SmallPush], object_format: str) -> WholePack:
        return self._inner.join(pushes, object_format)

    def note_written(self, key: ReplicaKey, pushes: Sequence[SmallPush]) -> None:
        self._inner.note_written(key, pushes)

    def note_applied(self, key: ReplicaKey, round_id: RoundId) -> None:
        self._inner.note_applied(key, round_id)

    async def pack_objects(
        self, key: ReplicaKey, wants: Sequence[ObjectId], haves: Sequence[ObjectId]
    ) -> AsyncIterator[bytes]:
        await self._process.gate()
        async for chunk in self._inner.pack_objects(key, wants, haves):
            yield chunk

    async def pushed_packs(self, key: ReplicaKey, tips: Sequence[Collection[ObjectId]]) -> list[bytes]:
        await self._process.gate()
        return await self._inner.pushed_packs(key, tips)

    async def missing(self, key: ReplicaKey, oids: Sequence[ObjectId]) -> list[ObjectId]:
        await self._process.gate()
        return await self._inner.missing(key, oids)

    async def is_ancestor(
        self, key: ReplicaKey, ancestor: ObjectId, descendant: ObjectId, *, round_id: RoundId | None = None
    ) -> bool:
        await self._process.gate()
        return await self._inner.is_ancestor(key, ancestor, descendant, round_id=round_id)

    async def check_tips(
        self, key: ReplicaKey, tips: Collection[ObjectId], *, commits: Collection[ObjectId] = ()
    ) -> None:
        await self._process.gate()
        await self._inner.check_tips(key, tips, commits=commits)
