"""Writes that make Git objects: what an operation is given, and what comes of it."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import field
from enum import Enum
from typing import Protocol

from meshnode.base.ids import Generation, ObjectId, RefName, RefValue, RepositoryId, RepositoryName, RoundId
from meshnode.base.quick_dataclass import dataclass
from meshnode.ports.merges import MergedTree
from meshnode.ports.operation_requests import OperationRequest
from meshnode.ports.workshops import TreeAction


@dataclass(frozen=True, kw_only=True, slots=True)
class Target:
    """The one reference that an operation changes."""

    repository: RepositoryName
    ref: RefName
    expected: RefValue | str | None
    """What it must hold: an object id, "" for nothing, None for whatever is there."""
    request_key: str
    actor: str
    is_uploaded: bool = False
    """Whether the request came as a stream, which no other leader can be given."""


@dataclass(frozen=True, kw_only=True)
class FilePart:
    """One file action of a streamed request, with its content still to come."""

    action: TreeAction | None
    """What to do to a tree, without the blob; None: the content is a mailbox."""
    content: AsyncIterator[bytes] | None
    """Content of the file, to be read to the end before the next part is asked for; None: the action brings none."""


class Outcome(Enum):
    """How an operation ended."""

    WRITTEN = "written"
    """The reference has its new value."""
    UP_TO_DATE = "up-to-date"
    """There was nothing to do; nothing was written."""
    CONFLICTS = "conflicts"
    """Git could not merge all; nothing was written."""
    NOT_FAST_FORWARD = "not-fast-forward"
    """Only a fast-forward was wanted, and it is none; nothing was written."""
    EMPTY = "empty"
    """A pick would change nothing; nothing was written."""


@dataclass(frozen=True, kw_only=True, slots=True)
class OperationResult:
    """What came of an operation."""

    outcome: Outcome
    oid: ObjectId | None = None
    """What the reference holds now, None for nothing."""
    previous: ObjectId | None = None
    """What the reference held before."""
    repository: RepositoryId | None = None
    generation: Generation = field(default=Generation(0))
    round_id: RoundId | None = None
    """Round of the write; None where nothing was written."""
    is_repetition: bool = False
    """The same request took effect before; this is what it did then."""
    merged: MergedTree | None = None
    """The merge as far as git came, for CONFLICTS. Its tree is gone with the workshop."""
    stopped_at: str = ""
    """The commit that could not be picked, for CONFLICTS and EMPTY; "" for a merge."""


class Operations(Protocol):
    """Writes that make objects, with this node as coordinator."""

    async def run(
        self, target: Target, operation: OperationRequest, parts: AsyncIterator[FilePart] | None = None
    ) -> OperationResult:
        """Build what is asked for on the reference as it is, and write it: one round, or nothing.

        Where nothing is expected of the reference and others write to it meanwhile, it is built again on what they
        left, a bounded number of times.

        Raises:
            RepositoryNotFound, ReplicaBehind, ReadOnly: before anything of `parts` was read.
            RefConflict: the reference is not at `target.expected` (field `actual`), or has moved too often.
            NotFound, InvalidRequest: the request does not fit what is there.
            MeshError: as `Writer.write`.
        """
        ...
