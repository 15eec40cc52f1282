"""Objects on their way in and out of this node's disk."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple, Protocol, TypeAlias

from meshnode.base.ids import ObjectId, RefName, RoundId
from meshnode.base.structs import struct
from meshnode.core.round import ReplicaKey
from meshnode.ports.objects import ObjectKind

MISSED_PACK_BYTES_MAX: Final = 256 << 10
"""Largest pack that `PackStore.pushed_packs` gives."""
JOINED_BYTES_MAX: Final = 9 << 20
"""Above any pack that `PackStore.join` makes. A voter takes so much whatever `push.pack_bytes_max` says: that is for each push."""
GIT_REFUSED_PACK: Final = "git refused the pack"
OBJECTS_MISSING: Final = "objects are missing"
"""What `PackIngest.check_connected` says of a tip that leads to what is neither here nor in the pack."""
OBJECTS_UNREACHED: Final = "the push leans on objects that no reference leads to any more; fetch, then push again"
"""What it says, and `check_again`, where that is here by chance."""

CatchUp: TypeAlias = Callable[[], Awaitable[None]]
"""Has a replica apply what is published."""


class BuiltObject(NamedTuple):
    """An object that this node has made."""

    kind: ObjectKind
    content: bytes
    is_edit: bool
    """It is one of several versions, most of which upkeep makes deltas."""


Built: TypeAlias = Mapping[ObjectId, BuiltObject]
"""A few of them, by ids that this node has worked out."""


@struct(kw_only=True)
class PackFix:
    """How a raw pack stream becomes the indexed pack: `index-pack --fix-thin` rewrites the header's object
    count, appends missing bases and a new trailer. `header + raw[12:body_end] + tail` is the final pack.
    """

    pack_id: str
    header: bytes
    """12 bytes."""
    body_end: int
    tail: bytes
    """Appended bases and the trailer; usually just the trailer."""
    index_bytes: int
    """Length of the index that is shipped after this."""


@struct(kw_only=True)
class WholePack:
    """A pack in memory as it travels to every replica: `fix` changes nothing of `data`."""

    data: bytes
    fix: PackFix
    index: bytes


class SmallPush(Protocol):
    """The few objects of a small push, in memory and checked as git would check them."""

    @property
    def pack_id(self) -> str:
        """The checksum that the pack came with."""
        ...

    @property
    def size_bytes(self) -> int:
        """Size of the pack, as it came; 0 where no objects come."""
        ...

    @property
    def stored_bytes(self) -> int:
        """What its objects take in a round's pack, which has no deltas."""
        ...

    async def stands_firm(self) -> bool:
        """Whether the references of the replica lead, now, to all that the push leaves out. To be asked in the write slot.

        False: it may all the same; `PackIngest` finds out.
        """
        ...


class KeptPack(Protocol):
    """A pack as it came, which outlasts its quarantine."""

    def read(self) -> AsyncIterator[bytes]:
        """Its bytes from the beginning, in chunks of at most 512 KiB."""
        ...

    async def close(self) -> None:
        """Let go of it."""
        ...


class PackIngest(Protocol):
    """A pack on its way in at the coordinator: bytes go to git, which indexes and checks them."""

    @property
    def checksum(self) -> bytes:
        """What the pack ended with as it came, once `finish` has taken it."""
        ...

    async def write(self, chunk: bytes) -> None:
        """Take the next bytes of the raw pack stream; waits while git is behind.

        Raises:
            InvalidRequest: git refused the pack (the message is git's); Overloaded: too large, disk full.
        """
        ...

    async def finish(self) -> PackFix | None:
        """End of the stream: index, complete thin packs, check objects; None for a pack of no objects.

        Raises:
            InvalidRequest: truncated, corrupt, missing bases, or an object fails the configured checks.
        """
        ...

    def index(self) -> AsyncIterator[bytes]:
        """The index that `finish` made, in chunks of at most 512 KiB."""
        ...

    async def check_limits(self) -> None:
        """Check every entry of a finished pack against the limits of its sender; the index may be on its way meanwhile.

        Raises:
            InvalidRequest: a file is too large, or a chain of deltas too long. `close` leaves nothing then.
        """
        ...

    async def check_connected(
        self, tips: Collection[ObjectId], *, commits: Collection[ObjectId] = (), is_for_others: bool = True
    ) -> None:
        """Check that everything reachable from `tips` is in the quarantine or the repository.

        `is_for_others`: the pack goes to other replicas, so what it leaves out must be reachable from references; an
        object that lies here by chance would be missing there.

        Those of the tips that are in `commits` (branch tips) must be commits: git refuses anything else below
        refs/heads/, and after the commit point it would be too late to find out.

        Raises:
            InvalidRequest: an object is missing, or one of `commits` is none; field `oid` where git names it.
        """
        ...

    async def check_again(self) -> None:
        """Check inside the write slot that references still lead to what `check_connected` found that the pack leaves out.

        Costs next to nothing where they did not move. May be called after `close`, until the quarantine is taken.

        Raises:
            RefConflict: they do not; whoever looks at them again knows what to bring.
        """
        ...

    async def keep(self) -> KeptPack:
        """Hold on to a finished pack, whatever becomes of the quarantine."""
        ...

    async def close(self) -> None:
        """Stop what runs; the quarantine is kept for `ReplicaStore.prepare` if `finish` succeeded, else removed."""
        ...

    def pack_of(self, tips: Collection[ObjectId]) -> AsyncIterator[bytes]:
        """A pack of what `tips` reach of the objects that came; nothing where none came.

        May be called after `close`, until the quarantine is taken or discarded.
        """
        ...


class PackReceive(Protocol):
    """A pack on its way in at a participant: bytes go to a file, the coordinator's index is checked against it."""

    async def write(self, chunk: bytes) -> None:
        """Append bytes of the raw pack stream."""
        ...

    async def finish(self, fix: PackFix) -> None:
        """Complete the pack as `fix` says. Raises Corrupt where the trailer does not match the bytes."""
        ...

    async def write_index(self, chunk: bytes) -> None:
        """Append bytes of the index. The last one has it checked against the pack, and both made durable.

        Raises Corrupt, at the latest from `finish_index`.
        """
        ...

    async def finish_index(self) -> None:
        """Keep pack and index, which are durable then. Raises Corrupt."""
        ...

    async def close(self) -> None:
        """Close files; the quarantine is removed unless both are complete."""
        ...


class Sender(Enum):
    """Where a pack comes from, which says what limits hold for it."""

    USER = auto()
    """All of `[push]`."""
    STORAGE = auto()
    """A backup, or the storage that a repository moves in from: its files and chains of deltas are as they were there."""
    PEER = auto()
    """Another replica, which has all that many pushes have brought: none."""


class PackStore(Protocol):
    """Objects in and out."""

    async def open_ingest(
        self,
        key: ReplicaKey,
        round_id: RoundId,
        object_format: str,
        *,
        shallow: Collection[ObjectId] = (),
        sender: Sender = Sender.USER,
    ) -> PackIngest:
        """Start a quarantine that git indexes into. For a repository in creation it needs no directory yet.

        Of commits in `shallow`, `PackIngest.finish` does not look for the parents; `check_connected` does.
        """
        ...

    async def open_receive(self, key: ReplicaKey, round_id: RoundId, object_format: str) -> PackReceive:
        """Start a quarantine that receives a pack and its index as bytes."""
        ...

    async def take_whole(self, key: ReplicaKey, round_id: RoundId, object_format: str, pack: WholePack) -> None:
        """Keep a round's objects in memory until `ReplicaStore.prepare` writes them, or `discard` forgets them.

        Raises:
            Corrupt: pack and index do not fit each other. Overloaded: it is too large.
        """
        ...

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
        """Take a whole pack in without git, where it is plain: it brings all of `tips`, git's checks would find nothing in it,
        and references surely lead to what it leaves out. None: ask `open_ingest`, which has the last word.

        Where `data` is b"", or a pack without objects, references surely lead to all tips. What was `Built` is checked as a pack is.
        `names`: the references that it changes. `near`: commits that it may have files and directories of; those that no reference names are passed over.

        `catch_up` is awaited before anything is asked of the replica's references or objects; what it raises goes to the caller.

        Until `release_small`, `is_ancestor` finds its objects by `round_id`.

        Raises:
            InvalidRequest: the pack is too short for the objects that it claims.
        """
        ...

    async def read_first(
        self, data: bytes, object_format: str, tips: Collection[ObjectId], *, commits: Collection[ObjectId] = ()
    ) -> SmallPush | None:
        """`read_small` for a repository that is being created: the pack has to bring all that `tips` lead to."""
        ...

    def release_small(self, key: ReplicaKey, round_id: RoundId) -> None:
        """Forget a small push that `read_small` took in. Idempotent."""
        ...

    def join(self, pushes: Sequence[SmallPush], object_format: str) -> WholePack:
        """One pack of what several pushes bring, each object once."""
        ...

    def note_written(self, key: ReplicaKey, pushes: Sequence[SmallPush]) -> None:
        """Take note that what the pushes bring is published: the next ones stand on it, and need not have it read again."""
        ...

    def note_applied(self, key: ReplicaKey, round_id: RoundId) -> None:
        """Take note that a round with a pack was applied."""
        ...

    def pack_objects(
        self, key: ReplicaKey, wants: Sequence[ObjectId], haves: Sequence[ObjectId]
    ) -> AsyncIterator[bytes]:
        """Stream a (thin) pack of what is reachable from `wants` and not from those `haves` that exist here."""
        ...

    async def pushed_packs(self, key: ReplicaKey, tips: Sequence[Collection[ObjectId]]) -> list[bytes]:
        """For each group of `tips` a small pack of the replica that has them all, as it lies there; b"" where none does."""
        ...

    async def missing(self, key: ReplicaKey, oids: Sequence[ObjectId]) -> list[ObjectId]:
        """Those of `oids` that this replica does not have as objects (a missing replica has none).

        Nor has one that is no fork and is being filled in the place of a damaged copy, whose objects it passes on to its forks.
        """
        ...

    async def is_ancestor(
        self, key: ReplicaKey, ancestor: ObjectId, descendant: ObjectId, *, round_id: RoundId | None = None
    ) -> bool:
        """Whether a commit is reachable from another one, which may be in the quarantine of `round_id`.

        Raises Corrupt where git cannot read one of them.
        """
        ...

    async def check_tips(
        self, key: ReplicaKey, tips: Collection[ObjectId], *, commits: Collection[ObjectId] = ()
    ) -> None:
        """`PackIngest.check_connected` for a write that brings no pack."""
        ...
