"""What can be asked of a replica in memory, and objects going out of one."""

from __future__ import annotations

import hashlib
import sys
from collections.abc import AsyncIterator, Collection, Sequence
from typing import Final

from meshnode.base.errors import Corrupt, InvalidRequest, NotFound, ReplicaBehind, RepositoryNotFound
from meshnode.base.ids import BEGINNING, Generation, ObjectId, RefName, RefsDigest, RoundId, symbolic_target
from meshnode.core.refs import digest_of
from meshnode.core.round import ReplicaKey, Round
from meshnode.git.memory.disk import MemoryDisk, MemoryReplica
from meshnode.git.memory.packs import (
    MemoryIngest,
    MemoryNamedTips,
    MemoryPack,
    MemoryQuarantines,
    MemoryReceive,
    MemorySmallPush,
    join,
)
from meshnode.git.replica.snapshot import SnapshotCache, snapshot_of
from meshnode.ports import (
    JOINED_BYTES_MAX,
    OBJECTS_MISSING,
    Built,
    CatchUp,
    Inspection,
    PackIngest,
    PackReceive,
    RefsSnapshot,
    Sender,
    SmallPush,
    StoredPack,
    WholePack,
)

_CHUNK_BYTES: Final = 512 << 10


class MemoryReplicaReader:
    """`ReplicaReader` in memory."""

    def __init__(self, disk: MemoryDisk, snapshots: SnapshotCache) -> None:
        self._disk = disk
        self._snapshots = snapshots

    async def snapshot(self, key: ReplicaKey) -> RefsSnapshot:
        """The references at the applied generation. Raises RepositoryNotFound, ReplicaBehind, Corrupt."""
        replica = self._replica(key)
        snapshot = self._snapshots.get(key)
        state = replica.state
        if snapshot is None or snapshot.generation != state.generation:
            if not state.is_deleted and digest_of(replica.refs) != state.refs_digest:
                if state.prepared or state.generation == 0:
                    raise ReplicaBehind("replica is between two generations", generation=state.generation)
                raise Corrupt("references on disk do not have the replica's digest", repository=key.repository)
            snapshot = snapshot_of(replica.state.generation, dict(replica.refs), {}, replica.state.object_format)
            self._snapshots.put(key, snapshot)
        return snapshot

    async def references(self, key: ReplicaKey) -> RefsSnapshot:
        """The same as `snapshot`."""
        return await self.snapshot(key)

    async def history(self, key: ReplicaKey, after: Generation, limit: int = 200) -> list[Round]:
        """Applied rounds after a generation."""
        rounds = self._replica(key).history
        if not rounds or rounds[0].generation > after + 1:
            return []
        return [one for one in rounds if one.generation > after][:limit]

    async def find_request(
        self, key: ReplicaKey, request_key: str, actor: str, after: Generation = BEGINNING
    ) -> Round | None:
        """The newest applied write with this request key of this actor; none has the key ""."""
        replica = self._disk.replicas.get(key)
        if replica is None or not request_key:
            return None
        writes = (one for round_ in reversed(replica.history) if round_.generation > after for one in round_.writes())
        return next((one for one in writes if (one.request_key, one.actor) == (request_key, actor)), None)

    async def digest_on_disk(self, key: ReplicaKey) -> RefsDigest:
        """The digest of the references as they are."""
        return digest_of(self._replica(key).refs)

    async def fsck(self, key: ReplicaKey) -> list[str]:
        """What a test wrote into `problems`, and references to objects that are not here."""
        replica = self._replica(key)
        objects = self._disk.objects_of(key)
        return replica.problems + [
            f"error: {name}: invalid sha1 pointer {value}"
            for name, value in sorted(replica.refs.items())
            if symbolic_target(value) is None and ObjectId(value) not in objects
        ]

    async def inspect(self, key: ReplicaKey, *, is_deep: bool) -> Inspection:
        """The replica as it is, and what `fsck` says of it. Raises Corrupt where a test made it unreadable."""
        replica = self._disk.replicas.get(key)
        if replica is None:
            return Inspection(state=None, refs_digest=None)
        if replica.is_unreadable:
            raise Corrupt("replica state cannot be decoded", repository=key.repository)
        problems = await self.fsck(key) if is_deep else []
        return Inspection(
            state=replica.state,
            refs_digest=digest_of(replica.refs),
            problems=tuple(problems),
            absent=tuple(replica.absent),
        )

    async def list_packs(self, key: ReplicaKey) -> Sequence[StoredPack]:
        """Objects in memory lie in no pack."""
        del key
        return ()

    async def is_pack_sound(self, pack: StoredPack) -> bool:
        """None is there."""
        del pack
        return True

    async def damaged_indexes(self, key: ReplicaKey) -> Sequence[str]:
        """Objects in memory have no index."""
        del key
        return ()

    async def has_lost_commits(self, key: ReplicaKey) -> bool:
        """Whether a reference names what is not here."""
        replica = self._disk.replicas.get(key)
        if replica is None or replica.state.is_deleted:
            return False
        objects = self._disk.objects_of(key)
        return any(symbolic_target(value) is None and ObjectId(value) not in objects for value in replica.refs.values())

    async def absent_files(self, key: ReplicaKey) -> Sequence[str]:
        """What a test took away."""
        replica = self._disk.replicas.get(key)
        return () if replica is None else tuple(replica.absent)

    async def size_bytes(self, key: ReplicaKey) -> int:
        """A figure that grows with references and objects."""
        replica = self._replica(key)
        return 100 * (len(replica.refs) + len(replica.objects)) + 1

    async def object_digest(self, key: ReplicaKey, snapshot: RefsSnapshot | None = None) -> str:
        """Hash over the objects that references name."""
        oids = {value for value in (snapshot or self._replica(key)).refs.values() if symbolic_target(value) is None}
        return f"{sum(int(hashlib.sha256(oid.encode()).hexdigest(), 16) for oid in oids) % (1 << 256):064x}"

    def _replica(self, key: ReplicaKey) -> MemoryReplica:
        replica = self._disk.replicas.get(key)
        if replica is None:
            raise RepositoryNotFound("replica is not on this node", repository=key.repository)
        return replica


class MemoryPackStore:
    """`PackStore` in memory."""

    def __init__(self, disk: MemoryDisk, quarantines: MemoryQuarantines, pack_bytes_max: int) -> None:
        self._disk = disk
        self._quarantines = quarantines
        self._pack_bytes_max = pack_bytes_max

    async def open_ingest(
        self,
        key: ReplicaKey,
        round_id: RoundId,
        object_format: str,
        *,
        shallow: Collection[ObjectId] = (),
        sender: Sender = Sender.USER,
    ) -> PackIngest:
        """Start a quarantine at the coordinator. Raises Overloaded where the disk is full."""
        del shallow  # objects lead nowhere here
        self._disk.check_space()
        return MemoryIngest(
            self._quarantines,
            (key, round_id),
            objects_here=lambda: self._disk.objects_of(key),
            check_space=self._disk.check_space,
            pack_bytes_max=sys.maxsize if sender is Sender.PEER else self._pack_bytes_max,
            object_format=object_format,
        )

    async def open_receive(self, key: ReplicaKey, round_id: RoundId, object_format: str) -> PackReceive:
        """Start a quarantine at a participant. Raises Overloaded where the disk is full."""
        self._disk.check_space()
        return MemoryReceive(
            self._quarantines,
            (key, round_id),
            check_space=self._disk.check_space,
            pack_bytes_max=max(self._pack_bytes_max, JOINED_BYTES_MAX),
            object_format=object_format,
        )

    async def take_whole(self, key: ReplicaKey, round_id: RoundId, object_format: str, pack: WholePack) -> None:
        """Keep a round's objects. Raises Corrupt, Overloaded."""
        receive = await self.open_receive(key, round_id, object_format)
        await receive.write(pack.data)
        await receive.finish(pack.fix)
        await receive.write_index(pack.index)
        await receive.finish_index()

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
        """Take a pack that brings all tips; of others `open_ingest` has the last word."""
        del round_id, commits, names, near
        if catch_up is not None:
            await catch_up()
        if key not in self._disk.replicas or not isinstance(data, bytes) or len(data) > self._pack_bytes_max:
            return None
        if not data:
            push = MemoryNamedTips(lambda: set(self._disk.replicas[key].refs.values()).issuperset(tips))
            return push if push.are_named() else None
        pack = MemoryPack(data)
        return MemorySmallPush(pack) if pack.objects.issuperset(tips) else None

    async def read_first(
        self, data: bytes, object_format: str, tips: Collection[ObjectId], *, commits: Collection[ObjectId] = ()
    ) -> SmallPush | None:
        """Take a pack that brings all tips."""
        del object_format, commits
        pack = MemoryPack(data)
        is_taken = len(data) <= self._pack_bytes_max and tips and pack.objects.issuperset(tips)
        return MemorySmallPush(pack) if is_taken else None

    def release_small(self, key: ReplicaKey, round_id: RoundId) -> None:
        """Nothing: parents are the disk's to know here."""

    def join(self, pushes: Sequence[SmallPush], object_format: str) -> WholePack:
        """One pack of what several pushes bring."""
        del object_format
        return join(pushes)

    def note_written(self, key: ReplicaKey, pushes: Sequence[SmallPush]) -> None:
        """Nothing: all is in memory."""

    def note_applied(self, key: ReplicaKey, round_id: RoundId) -> None:
        """Nothing: all is in memory."""

    async def pack_objects(
        self, key: ReplicaKey, wants: Sequence[ObjectId], haves: Sequence[ObjectId]
    ) -> AsyncIterator[bytes]:
        """Every object of the replica that is not in `haves`, a line each. Raises NotFound, RepositoryNotFound."""
        if key not in self._disk.replicas:
            raise RepositoryNotFound("replica is not on this node", repository=key.repository)
        objects = self._disk.objects_of(key)
        for want in wants:
            if want not in objects:
                raise NotFound("object is not in this replica", oid=want)
        data = "".join(f"{oid}\n" for oid in sorted(objects - set(haves))).encode() if wants else b""
        for start in range(0, len(data), _CHUNK_BYTES):
            yield data[start : start + _CHUNK_BYTES]

    async def pushed_packs(self, key: ReplicaKey, tips: Sequence[Collection[ObjectId]]) -> list[bytes]:
        """Those of the last rounds that have the tips."""
        replica = self._disk.replicas.get(key)
        packs = [] if replica is None else [pack for pack in replica.pushed if pack.objects <= replica.objects]
        return [next((pack.data for pack in packs if group and pack.objects.issuperset(group)), b"") for group in tips]

    async def missing(self, key: ReplicaKey, oids: Sequence[ObjectId]) -> list[ObjectId]:
        """Those of `oids` that are not here."""
        if (replica := self._disk.replicas.get(key)) is None:
            return list(oids)
        may_borrow = replica.state.generation or replica.state.fork_parent
        objects = self._disk.objects_of(key) if may_borrow else replica.objects
        return [oid for oid in oids if oid not in objects]

    async def is_ancestor(
        self, key: ReplicaKey, ancestor: ObjectId, descendant: ObjectId, *, round_id: RoundId | None = None
    ) -> bool:
        """Go by what a test has told the disk of parents: objects in memory say nothing."""
        del key, round_id
        here: ObjectId | None = descendant
        while here is not None and here != ancestor:
            here = self._disk.parents.get(here)
        return here is not None

    async def check_tips(
        self, key: ReplicaKey, tips: Collection[ObjectId], *, commits: Collection[ObjectId] = ()
    ) -> None:
        """Check that the replica has every tip. Raises InvalidRequest."""
        for oid in await self.missing(key, sorted({*tips, *commits})):
            raise InvalidRequest(OBJECTS_MISSING, oid=oid)
