"""The coordination store: linearizable reads, conditional transactions, hints and leases."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Protocol, runtime_checkable

from meshnode.base.structs import struct


@struct()
class Entry:
    """A key's value and the catalog revision that wrote it."""

    key: str
    value: bytes
    revision: int


@struct()
class Compare:
    """A condition of a transaction: `key` was last written at `revision`; 0 means it does not exist."""

    key: str
    revision: int


@struct()
class Put:
    """Write `value`; with `lease`, the key goes away when the lease ends."""

    key: str
    value: bytes
    lease: int = 0


@struct()
class Delete:
    """Remove `key`; nothing happens where it does not exist."""

    key: str


@struct()
class WatchEvent:
    """Something below a watched prefix changed. A hint: it may come twice, late, or coalesced.

    `key` "" means "anything may have changed": read what you need again.
    """

    key: str
    revision: int


@struct()
class CatalogRoom:
    """What is known of the room that a catalog has left."""

    is_full: bool = False
    """It takes no writes until an operator makes room."""
    warnings: tuple[str, ...] = ()
    """What an operator should know, each with what to do."""


class Catalog(Protocol):
    """The coordination store: linearizable reads and conditional transactions."""

    async def get(self, keys: Sequence[str]) -> list[Entry | None]:
        """Read up to 64 keys at one revision, linearizably, in the order asked.

        Raises:
            CatalogUnavailable: no answer within the catalog's own deadline.
        """
        ...

    async def range(self, prefix: str, *, after: str = "", limit: int = 1000, since: int = 0) -> list[Entry]:
        """Read up to `limit` entries whose key starts with `prefix` and sorts after `after`, in key order.

        `since`: only those that were written after this revision. Where that is long ago, the catalog looks at all of them for it.
        """
        ...

    async def transact(self, compares: Sequence[Compare], writes: Sequence[Put | Delete]) -> int | None:
        """Apply all `writes` (up to 64) if all `compares` hold; the new revision, or None where one did not.

        With nothing to write it is the revision of the last change of anything.

        Raises:
            CatalogUnavailable: surely not applied (it was never sent, or the catalog said so).
            OutcomeUnknown: it may have been applied, or may still be.
            NotFound: all compares held, but the lease of a Put has ended; nothing is applied.
        """
        ...

    def watch(self, prefix: str) -> AsyncIterator[WatchEvent]:
        """Yield a hint for each change below `prefix` from now on; resumes by itself, ends only by aclose().

        The first hint has key "": the watch stands, everything later is seen. Start it, then read.
        """
        ...

    async def open_lease(self, ttl_ms: int) -> int:
        """Start a lease that ends `ttl_ms` after its last keep-alive."""
        ...

    async def keep_lease(self, lease: int) -> bool:
        """Prolong a lease; False where it has ended already."""
        ...

    async def close_lease(self, lease: int) -> None:
        """End a lease and remove its keys; nothing happens where it has ended."""
        ...

    async def room(self) -> CatalogRoom:
        """Ask for the room that is left; nothing is said where that is the disk's. Raises CatalogUnavailable."""
        ...

    async def close(self) -> None:
        """Release connections, files and tasks."""
        ...


@runtime_checkable
class RemoteCatalog(Protocol):
    """What a catalog has beside that, where a network lies between it and the nodes."""

    async def ping(self) -> None:
        """Go there and back, and wait for nothing else: not for its disk, nor for its other members. Raises MeshError."""
        ...
