"""Repositories that come from outside as a whole."""

from __future__ import annotations

from collections.abc import AsyncIterator, Coroutine, Mapping
from typing import Any, Protocol, TypeVar

from meshnode.base.ids import ObjectId, RefName, RepositoryName
from meshnode.base.quick_dataclass import dataclass
from meshnode.ports.packs import Sender
from meshnode.ports.services import WriteResult

T = TypeVar("T")


@dataclass(frozen=True, kw_only=True)
class ImportSource:
    """What a new repository is made of."""

    object_format: str
    references: Mapping[RefName, ObjectId]
    """References below `refs/`."""
    default_branch: RefName | None
    """What HEAD points to, where the source says so."""
    pack: AsyncIterator[bytes] | None
    """All objects, to be read once; None where there are none."""
    left_out: tuple[str, ...] = ()
    """What the source has and the new repository will not have, in words."""
    sender: Sender = Sender.USER


class Imports(Protocol):
    """Creates repositories with content, with this node as coordinator: one round, or nothing."""

    async def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Do `work`, which opens a source and calls `create_from`. Raises what it does; OutcomeUnknown: the disk hangs."""
        ...

    async def create_from(
        self,
        name: RepositoryName,
        source: ImportSource,
        *,
        default_branch: RefName | None,
        request_key: str,
        actor: str,
        mirror_of: str = "",
    ) -> WriteResult:
        """Create a repository with everything that `source` has. `default_branch` wins over the source's. With `mirror_of`
        it follows that URL from its first moment on.

        Raises:
            RepositoryExists, InvalidRequest (objects missing or refused, names that clash), Overloaded, and as
            `Writes.create`.
        """
        ...
