"""Between nodes: rounds, votes, repair; the calling side and the called."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from enum import Enum
from typing import Protocol

from meshnode.base.ids import Generation, NodeId, ObjectId, RefsDigest, RepositoryId, RoundId
from meshnode.base.quick_dataclass import dataclass
from meshnode.base.structs import struct
from meshnode.core.round import ReplicaKey, Round
from meshnode.ports.packs import PackFix, WholePack
from meshnode.ports.replicas import RefsSnapshot, ReplicaState


class VoteKind(Enum):
    """A participant's answer to Prepare."""

    GRANTED = "granted"
    STORED = "stored"
    """Kept in the journal, but this replica has not applied the base yet: not a vote."""
    REFUSED = "refused"


@struct(kw_only=True)
class Vote:
    """A participant's answer to Prepare, with the generation it has applied."""

    kind: VoteKind
    generation: Generation
    reason: str = ""


@dataclass(frozen=True, kw_only=True, slots=True)
class ReplicaDescription:
    """A replica's account of itself, for verify, repair and rebuild."""

    node: NodeId
    generation: Generation
    round_id: RoundId | None
    refs_digest: RefsDigest
    digest_on_disk: RefsDigest | None = None
    object_digest: str = ""
    problems: tuple[str, ...] = ()
    ref_count: int = 0
    size_bytes: int = 0
    consistent_since_ms: int = 0
    """Wall clock from which it has been consistent without a break; 0 where it is not or cannot tell."""
    activity: str = ""
    """What the node is doing about the replica; "" for nothing."""
    prepared: tuple[RoundId, ...] | None = None
    """Rounds in the journal, voted for and neither committed nor aborted; None: not looked at."""

    @property
    def is_damaged(self) -> bool:
        """Whether another copy may be better. With "error in" git complains of what an object says, which is so in every copy."""
        is_edited = self.digest_on_disk not in (None, self.refs_digest)
        return is_edited or any(not problem.startswith("error in ") for problem in self.problems)


@dataclass(frozen=True, slots=True)
class MissedRounds:
    """What a replica has applied beyond another one."""

    rounds: Sequence[Round]
    packs: Mapping[RoundId, bytes]
    """What some of them probably brought, where `core.repair.is_replayable`; unchecked. Older programs send none."""


@dataclass(frozen=True, slots=True)
class ReplicaSnapshot:
    """A replica at one generation, as its node tells it to one that is to become like it."""

    state: ReplicaState
    refs: RefsSnapshot
    history: Sequence[Round] = ()
    """All rounds from the first one on, where they are few; else none."""
    serves_users: bool = False
    """Whether that node has just served users."""


@dataclass(frozen=True, slots=True)
class StageChunk:
    """Raw pack bytes, at most 512 KiB."""

    data: bytes


@dataclass(frozen=True, slots=True)
class StageFix:
    """The raw pack is complete; this is how it becomes the final one."""

    fix: PackFix


@dataclass(frozen=True, slots=True)
class StageIndex:
    """Bytes of the index, at most 512 KiB; `fix.index_bytes` in all."""

    data: bytes


@struct()
class StagePrepare:
    """Last message: the objects are complete, vote on the round."""

    round: Round
    pack: WholePack | None = None
    """All objects of the round, where nothing but this message is sent."""


StageMessage = StageChunk | StageFix | StageIndex | StagePrepare


def steps_of(pack: WholePack, chunk_bytes: int) -> Iterator[StageMessage]:
    """How a pack in memory travels in a stream."""
    for start in range(0, len(pack.data), chunk_bytes):
        yield StageChunk(pack.data[start : start + chunk_bytes])
    yield StageFix(pack.fix)
    for start in range(0, len(pack.index), chunk_bytes):
        yield StageIndex(pack.index[start : start + chunk_bytes])


@struct(kw_only=True)
class StageOpen:
    """What a prepare stream begins with."""

    key: ReplicaKey
    round_id: RoundId
    object_format: str
    coordinator: NodeId


class Peers(Protocol):
    """The other nodes, for replication. Every method may raise PeerUnavailable."""

    async def prepare(self, node: NodeId, opening: StageOpen, messages: AsyncIterator[StageMessage]) -> Vote:
        """Stream objects and the round; the participant's vote. A stream that breaks off is no vote."""
        ...

    def begin_whole(self, node: NodeId, stage: StagePrepare) -> asyncio.Future[Vote] | None:
        """`prepare` for a round that has its objects with it, at less than a task costs. None: it must go by `prepare`."""
        ...

    def expect_write(self, repository: RepositoryId) -> None:
        """Take note of a small write that is likely to begin here once its record is read. Nothing has to follow."""
        ...

    def begin_write(self, repository: RepositoryId) -> None:
        """Take note of a small write that is being checked: other rounds may wait for its round, to share a call with it."""
        ...

    def end_write(self, repository: RepositoryId) -> None:
        """Take note that such a write is over, however it ended."""
        ...

    async def commit(self, node: NodeId, key: ReplicaKey, round_id: RoundId, generation: Generation) -> None:
        """Tell a participant that its round is published."""
        ...

    def begin_commit(self, node: NodeId, round_: Round) -> asyncio.Future[None] | None:
        """`commit` in the same way."""
        ...

    def note_foreign(self, round_: Round) -> None:
        """Take note of a round that another node leads: it tells everyone that its base is published, so a `commit` that waits may end."""
        ...

    async def abort(self, node: NodeId, key: ReplicaKey, round_id: RoundId) -> None:
        """Tell a participant that its round will never be published."""
        ...

    async def describe(self, node: NodeId, key: ReplicaKey, *, deep: bool) -> ReplicaDescription | None:
        """The replica's account of itself; `deep` also recomputes digests and runs fsck. None: no replica."""
        ...

    async def history(self, node: NodeId, key: ReplicaKey, after: Generation) -> list[Round]:
        """`ReplicaReader.history` of the peer, the next rounds that fit in one answer."""
        ...

    async def missed(self, node: NodeId, key: ReplicaKey, after: Generation) -> MissedRounds:
        """`history`, for a replica at that generation that is to catch up."""
        ...

    async def snapshot(self, node: NodeId, key: ReplicaKey) -> ReplicaSnapshot:
        """State and references of the peer's replica at one generation, and perhaps its rounds from the first one on."""
        ...

    def fetch_objects(
        self, node: NodeId, key: ReplicaKey, wants: Sequence[ObjectId], haves: Sequence[ObjectId]
    ) -> AsyncIterator[bytes]:
        """`PackStore.pack_objects` of the peer."""
        ...

    async def forget(self, node: NodeId, keys: Sequence[ReplicaKey], *, is_look: bool) -> list[ReplicaKey]:
        """`ReplicaStore.forget` of the peer."""
        ...

    async def ping(self, node: NodeId, *, is_long: bool = False) -> None:
        """Ask a node for nothing but an answer; with a call that `is_long` enough to fill a packet of any network, as a round does."""
        ...


class Replication(Protocol):
    """This node as a participant: what ReplicationService serves. The mirror image of `Peers`."""

    async def prepare(self, opening: StageOpen, messages: AsyncIterator[StageMessage]) -> Vote:
        """Receive objects, then vote on the round; a stream that ends early leaves nothing behind."""
        ...

    def begin_whole(self, stage: StagePrepare) -> asyncio.Task[Vote]:
        """Vote on a round that has its objects with it, if there are any. The task is not to be cancelled."""
        ...

    async def commit(self, key: ReplicaKey, round_id: RoundId, generation: Generation) -> Generation:
        """Apply a published round; the generation applied then. Idempotent."""
        ...

    def begin_commit(self, key: ReplicaKey, round_id: RoundId, generation: Generation) -> None:
        """`commit` without waiting for its end: where it fails, the replica is compared with its record."""
        ...

    async def abort(self, key: ReplicaKey, round_id: RoundId) -> None:
        """Drop a round that will never be published. Idempotent."""
        ...

    async def describe(self, key: ReplicaKey, *, deep: bool) -> ReplicaDescription | None:
        """This node's replica in its own words."""
        ...

    async def history(self, key: ReplicaKey, after: Generation) -> list[Round]:
        """Applied rounds after a generation, without a gap."""
        ...

    async def missed(self, key: ReplicaKey, after: Generation) -> MissedRounds:
        """`history`, with the packs of a few small rounds."""
        ...

    async def snapshot(self, key: ReplicaKey) -> ReplicaSnapshot:
        """State and references at one generation, and all its rounds where they are few.

        Raises ReplicaBehind where this replica is not consistent.
        """
        ...

    def fetch_objects(
        self, key: ReplicaKey, wants: Sequence[ObjectId], haves: Sequence[ObjectId]
    ) -> AsyncIterator[bytes]:
        """Stream a pack for a peer's repair."""
        ...

    async def forget(self, keys: Sequence[ReplicaKey], *, is_look: bool) -> list[ReplicaKey]:
        """`ReplicaStore.forget`."""
        ...
