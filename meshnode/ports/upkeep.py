"""Keeping replicas fast: fewer packs, a commit graph, references in one file."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from meshnode.base.quick_dataclass import dataclass
from meshnode.core.round import ReplicaKey
from meshnode.core.upkeep import PackFacts


@dataclass(frozen=True, kw_only=True, slots=True)
class UpkeepReport:
    """What was done to one replica."""

    packs_before: int
    packs_after: int
    removed: int = 0
    """Packs that went into another one and are gone."""
    note: str = ""
    """Why less was done than was wanted; "" for nothing to say."""
    doubt: str = ""
    """What git could not read on its way from the references; "" where it read all, or did not look."""


class Upkeep(Protocol):
    """Housekeeping of this node's replicas. No object is ever dropped, reachable or not."""

    async def packs(self, key: ReplicaKey) -> list[PackFacts]:
        """The replica's own packs. Raises RepositoryNotFound, Corrupt."""
        ...

    def count_new_packs(self, key: ReplicaKey) -> int:
        """Asked after each pack that comes: by how many `packs` has grown since. Those of a busy replica follow later, mostly as one."""
        ...

    async def combine(self, key: ReplicaKey, packs: Sequence[PackFacts], *, is_urgent: bool = False) -> UpkeepReport:
        """Make one pack of several, durably, and remove those whose every object is in it.

        Packs stay while a check of the partition's objects is running; `note` says so. Unless it `is_urgent`, the work stands back
        where others want the processor.

        Raises:
            Corrupt: git could not read them, or the new pack lacks an object; nothing is removed then.
            Overloaded: no space left on the device.
        """
        ...

    async def write_commit_graph(self, key: ReplicaKey) -> None:
        """Bring the commit graph up to the references. Raises Corrupt, Overloaded."""
        ...

    async def pack_references(self, key: ReplicaKey, *, is_asked: bool = False) -> int:
        """Move references that have a file each into the one for all, durably; how many. Unless it `is_asked`, only where they are many.

        Raises:
            RepositoryNotFound, Corrupt, Overloaded. ReplicaBehind: a round is half applied.
        """
        ...


class Upkeeping(Protocol):
    """This node's housekeeping on demand."""

    async def optimise(self, key: ReplicaKey) -> UpkeepReport:
        """Combine this node's packs of a repository now, and pack its references.

        Raises:
            RepositoryNotFound: no replica here.
            ReplicaBehind: the replica is under repair.
            Overloaded: another node keeps the turn for long, too many wait, or the disk is full.
            Corrupt: git could not read the replica; it is to be scrubbed.
        """
        ...
