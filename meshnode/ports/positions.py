"""The store of users' positions: small, fast and forgetful. Nothing that it loses, holds back or brings back may do harm."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Protocol

from meshnode.core.positions import Seen

ENTRY_MS: Final = 7_200_000
"""How long an entry lives, however often it changes; longer than nearly every push."""


class PositionsUnavailable(Exception):
    """The store did not do what was asked, or nobody knows whether it did. Never shown to a user."""


class PositionStore(Protocol):
    """Entries by epoch and key. Every method raises PositionsUnavailable and may be cancelled. What was given up so may still take
    effect, once; what was answered never does again.
    """

    async def check(self) -> None:
        """Check that the store can be used."""
        ...

    async def begin(self, epoch: str) -> None:
        """Make an epoch known to whatever holds entries now. What takes its place, or comes back from the past, does not know
        it, and refuses the calls below.
        """
        ...

    async def get(self, epoch: str, keys: Sequence[str], reached: Seen | None = None) -> list[bytes | None]:
        """Entries in the order of their keys; None where there is none, or it was lost.

        In the same step the last one is advanced to `reached` (`entry_advanced`); the answer has it as it was before.
        """
        ...

    async def swap(self, epoch: str, key: str, before: bytes | None, after: bytes | None) -> bytes | None:
        """Put `after` in the place of `before`, None being no entry; what is there now, `after` or something else."""
        ...

    async def close(self) -> None:
        """Release connections, files and threads."""
        ...
