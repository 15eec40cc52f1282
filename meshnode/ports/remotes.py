"""Repositories on Git servers elsewhere."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Collection, Mapping
from typing import Protocol

from meshnode.base.ids import ObjectId, RefName
from meshnode.base.quick_dataclass import dataclass


@dataclass(frozen=True, kw_only=True, slots=True)
class RemoteRepository:
    """What one was when it was looked at."""

    url: str
    """Where it is, after all redirects."""
    object_format: str
    references: Mapping[RefName, ObjectId]
    """References below `refs/`."""
    default_branch: RefName | None
    left_out: tuple[str, ...] = ()
    """References that no repository can have from outside, in words."""
    capabilities: tuple[str, ...] = ()
    """Their names; a fetch may ask for no others."""


class Remotes(Protocol):
    """Git servers that this node may fetch from."""

    async def look(self, url: str) -> RemoteRepository:
        """What is at a URL now.

        Raises:
            InvalidRequest: not such a URL, or a repository that cannot be taken.
            RemoteRefused: the node may not go there, is not let in, or is shown no repository.
            RemoteUnavailable: no answer that makes sense.
        """
        ...

    def fetch(
        self, remote: RemoteRepository, wants: Collection[ObjectId], haves: Collection[ObjectId]
    ) -> AsyncGenerator[bytes, None]:
        """A pack of all that `wants`, at least one, lead to and `haves` do not, perhaps with deltas on the latter; the caller closes it. Raises as `look`."""
        ...
