"""Replicas on this node's disk: their states, and what can be asked of them."""

from __future__ import annotations

from collections.abc import Collection, Container, Mapping, Sequence
from dataclasses import field
from typing import Protocol

from meshnode.base.ids import (
    BEGINNING,
    Generation,
    ObjectId,
    PartitionId,
    RefName,
    RefsDigest,
    RefValue,
    RepositoryName,
    RoundId,
)
from meshnode.base.quick_dataclass import dataclass
from meshnode.base.structs import struct
from meshnode.core.accounts import ReplicaAccount
from meshnode.core.round import ReplicaKey, Round
from meshnode.core.stretches import Stretch
from meshnode.core.tally import Tally


@struct(kw_only=True)
class ReplicaState:
    """What a replica's own files say of it."""

    key: ReplicaKey
    name: RepositoryName
    generation: Generation
    """The last generation applied; 0 for one that is being created or filled."""
    round_id: RoundId | None
    refs_digest: RefsDigest
    object_format: str
    is_deleted: bool
    prepared: tuple[Round, ...] = ()
    """Rounds in the journal, oldest first: voted for, not yet committed or aborted."""
    fork_parent: str | None = None


@dataclass(frozen=True, kw_only=True)
class RefsSnapshot:
    """A replica's references at one generation. Never changed after it is made; share it freely."""

    generation: Generation
    refs: Mapping[RefName, RefValue]
    """Every reference, `HEAD` included."""
    peeled: Mapping[RefName, ObjectId]
    """What references to annotated tags lead to."""
    object_format: str = "sha1"
    names: Sequence[RefName] = field(default=())
    """Names below `refs/` in byte order."""
    tally: Tally | None = field(default=None, compare=False, repr=False)
    """Of the values of `refs` and `peeled`, where they are many."""
    stretches: Sequence[Stretch] = field(default=(), compare=False, repr=False)
    """Of `names`, where they are many."""
    origin: object = field(default_factory=object, compare=False, repr=False)
    """The same in snapshots that were made of each other: no repair lies between them, so the objects of each are here."""

    def named(self) -> Collection[str]:
        """The values that references hold, and what their tags lead to."""
        return frozenset((*self.refs.values(), *self.peeled.values())) if self.tally is None else self.tally


@dataclass(frozen=True, kw_only=True, slots=True)
class Inspection:
    """What a replica's files say now, nothing cached."""

    state: ReplicaState | None
    """None: there is no replica."""
    refs_digest: RefsDigest | None
    """Digest of the references as they are; None without a replica."""
    absent: tuple[str, ...] = ()
    """Files that every replica has and this one has not; then nothing more is looked at."""
    problems: tuple[str, ...] = ()
    """What git says of the replica's own objects and of what its references reach; empty without `is_deep`."""


@dataclass(frozen=True, kw_only=True, slots=True)
class AsideCopy:
    """A copy of a replica that was called damaged and moved out of the way."""

    place: str
    """Where it is kept."""
    reason: str
    account: ReplicaAccount


@dataclass(frozen=True, kw_only=True, slots=True)
class LastRun:
    """What a node's disk tells of the time before its start."""

    revision: int
    """The catalog had got there a moment before the node stopped; 0: that is not known."""
    touched: tuple[ReplicaKey, ...]
    """Replicas that were changed since about then; a crash may have interrupted a change of one."""
    is_empty: bool
    """Whether there is no replica."""


class ReplicaStore(Protocol):
    """Replicas on this node's disk: states and the durable steps between them."""

    async def last_run(self) -> LastRun:
        """What the disk tells of the run before; to be asked once, before anything is changed."""
        ...

    async def note_revision(self, revision: int) -> None:
        """Write down for the next start how far the catalog has got. To be called again and again: replicas that were not
        changed since the last calls are forgotten by it. Raises Overloaded.
        """
        ...

    async def list_replicas(
        self, homes: Container[PartitionId] | None = None, *, is_exact: bool = True
    ) -> Collection[ReplicaKey]:
        """Every replica directory, or those of some homes; deleted ones that still hold objects for forks included.

        Without `is_exact` none of them is touched, and there may be keys that `load` finds nothing for: for passes that come
        to each in its time, by which it may have gone anyway.
        """
        ...

    async def load(self, key: ReplicaKey) -> ReplicaState | None:
        """The replica's state, None where there is no directory. Cached; the cache follows the methods below.

        Raises:
            Corrupt: its state or journal cannot be read back.
            Overloaded: no room to write what the replica has promised.
        """
        ...

    async def prepare(self, round_: Round) -> None:
        """Make the round's quarantined objects and its journal record durable. Idempotent.

        For a CREATE the directory comes into being here, without references.

        Raises:
            Corrupt: the round says `has_pack` and the quarantine holds no complete pack.
            Overloaded: no space left on the device.
        """
        ...

    async def apply(self, round_: Round, *, is_published: bool = True) -> ReplicaState:
        """Move a prepared round's objects in, update references and HEAD, append to the history, record the
        generation, drop the journal record: replayable after a crash at any point. Durable before the replica's next
        vote and before its objects or history are read; a power cut until then leaves the round in the journal.

        Applying what is applied already changes nothing. A DELETE removes references and, unless forks need
        them, objects. A RENAME changes the self-description.

        Raises:
            Corrupt: the round is not in the journal, or an old value on disk is neither `old` nor `new`.
            InvariantViolated: I6, the replica is not at the round's base.
        """
        ...

    async def discard(self, key: ReplicaKey, round_id: RoundId) -> None:
        """Drop a round's journal record and quarantine; a CREATE's directory goes with it. Idempotent."""
        ...

    async def replace(
        self,
        state: ReplicaState,
        refs: Mapping[RefName, RefValue],
        quarantine: RoundId | None,
        *,
        history: Sequence[Round] = (),
    ) -> None:
        """Make the replica exactly `refs` at `state.generation`: what a sync ends with.

        The pack of `quarantine` is moved in first. The directory is created where it is missing; `state.prepared`
        is ignored: journal records at or below the new base are dropped, later ones stay. `history` holds the
        rounds that led to `state.generation`, without a gap and the last one making it; they are kept as applied
        ones, for peers and for recognising repetitions. Of the replica's own history, what leads to the first of them stays.
        """
        ...

    async def rebase(self, state: ReplicaState) -> None:
        """Give a replica another position with the references it has: an operator made it the truth.

        One durable step decides; until then it is at its old position. History and journal of the old line go.

        Raises:
            RepositoryNotFound: no replica here.
            InvariantViolated: I4, the position would go back, or `state` has other references.
        """
        ...

    async def set_aside(self, key: ReplicaKey, reason: str) -> str:
        """Move a damaged replica's directory out of the way and keep it; returns where it is now."""
        ...

    async def list_aside(self, key: ReplicaKey) -> list[AsideCopy]:
        """Copies that were set aside and can say where they stand, the newest first."""
        ...

    async def put_back(self, key: ReplicaKey, copy: AsideCopy) -> None:
        """Give such a copy its place again, with the objects that came there meanwhile.

        Raises:
            RepositoryNotFound: the copy is gone.
            InvariantViolated: a replica is there that has applied something.
        """
        ...

    async def drop(self, key: ReplicaKey) -> bool:
        """Remove a replica of a partition that this node has left, durably; False where a fork here still reads its
        objects. Unlike a delete it leaves no tombstone: the repository lives on elsewhere.
        """
        ...

    async def forget(self, keys: Sequence[ReplicaKey], *, is_look: bool) -> list[ReplicaKey]:
        """Those of some deleted repositories of which anything lies here, sound or not. Unless it `is_look`, the tombstones of
        the others go, durably.
        """
        ...

    async def mend(self, key: ReplicaKey, *, may_forget: bool = False) -> list[str]:
        """Make again what the replica's own files give, such as a lost index of a pack; what was mended, in words.

        `may_forget`: a history with a damaged line loses the rounds up to it.
        """
        ...

    async def purge(self, key: ReplicaKey) -> None:
        """Remove quarantines and temporary files that no journal record names, and locks that nobody holds."""
        ...


@dataclass(frozen=True, kw_only=True, slots=True)
class StoredPack:
    """A pack's file on this node."""

    path: str
    inode: int
    """Tells it from one that took its place."""
    size_bytes: int
    object_format: str


class ReplicaReader(Protocol):
    """What can be asked of a replica on this node's disk."""

    async def snapshot(self, key: ReplicaKey) -> RefsSnapshot:
        """The references of the last applied generation, from memory where possible."""
        ...

    async def references(self, key: ReplicaKey) -> RefsSnapshot:
        """`snapshot` for a vote or a draft. Only this reader and the `PackStore` may be asked for their objects: files may follow late."""
        ...

    async def history(self, key: ReplicaKey, after: Generation, limit: int = 200) -> list[Round]:
        """Applied rounds with generations after+1, after+2, ... without a gap; empty where `after` is older
        than what is kept (then only a full sync helps) or nothing is newer.
        """
        ...

    async def find_request(
        self, key: ReplicaKey, request_key: str, actor: str, after: Generation = BEGINNING
    ) -> Round | None:
        """The applied write with this request key among the last ones kept, newest first, as `Round.writes` gives it.

        Callers choose their keys, so two may choose one: only writes of this `actor` count. Only those that made a generation
        beyond `after` are looked at: where that is near, little has to be read.
        """
        ...

    async def digest_on_disk(self, key: ReplicaKey) -> RefsDigest:
        """The digest of the references as files say it now, nothing cached."""
        ...

    async def fsck(self, key: ReplicaKey) -> list[str]:
        """`git fsck` of the replica; its complaints, empty for none."""
        ...

    async def inspect(self, key: ReplicaKey, *, is_deep: bool) -> Inspection:
        """Read the files as if for the first time; `is_deep` also checks every byte of the replica's own objects.

        Unlike `fsck`, damage in a parent's directory is no problem of its fork. For state and references the caller
        holds off changes; objects are checked while writes go on.

        Raises:
            Corrupt: state, history, journal or references cannot be read back.
        """
        ...

    async def list_packs(self, key: ReplicaKey) -> Sequence[StoredPack]:
        """The packs that a replica reads, borrowed ones too; none where there is no replica. Raises Corrupt."""
        ...

    async def is_pack_sound(self, pack: StoredPack) -> bool:
        """Whether a pack has its checksum, or is gone. Reads all of it."""
        ...

    async def damaged_indexes(self, key: ReplicaKey) -> Sequence[str]:
        """Indexes of the replica's own packs that lack their checksum, in words. Reads 28 bytes an object."""
        ...

    async def has_lost_commits(self, key: ReplicaKey) -> bool:
        """Whether one of the newest commits that references lead to is not there; False of what is deleted. Takes a git process.

        Raises DeadlineExceeded, Overloaded, Hindered: git cannot be asked now. Corrupt: the references cannot be read.
        """
        ...

    async def absent_files(self, key: ReplicaKey) -> Sequence[str]:
        """What is gone of a replica's files, in words; nothing where there is no replica. Raises Corrupt: as `inspect`."""
        ...

    async def size_bytes(self, key: ReplicaKey) -> int:
        """Bytes of the replica's directory on disk."""
        ...

    async def object_digest(self, key: ReplicaKey, snapshot: RefsSnapshot | None = None) -> str:
        """Order-free hash over the ids of all objects reachable from the references, now or in `snapshot`, to compare replicas."""
        ...
