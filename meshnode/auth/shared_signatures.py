"""Signs at once what is to be signed in one turn of the loop: writes that shared a round are answered together, and come back together.

Source: docs/adr/0004-signed-both-ways.md; the tokens are in `auth/responses.py` and `auth/tokens.py`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from meshnode.base.quick_dataclass import dataclass

DIGESTS_MAX: Final = 32
"""Most messages under one signature: each carries the token, 2.5 KB then, and gRPC takes 8 KiB of metadata."""


@dataclass(slots=True)
class _Batch:
    """Digests for one token; the first whose message goes on takes no more in."""

    digests: list[str]
    token: str | None = None


class SharedSignatures:
    """Messages that wait for others."""

    def __init__(self) -> None:
        self._open: dict[str, _Batch] = {}

    async def token(self, kind: str, digest: str, sign: Callable[[str, Sequence[str]], str]) -> tuple[str, int] | None:
        """The token of a digest and of those of its `kind` that come with it, and its place among them; None where none does."""
        batch = self._open.get(kind)
        if batch is None or len(batch.digests) == DIGESTS_MAX:
            batch = self._open[kind] = _Batch([])
        place = len(batch.digests)
        batch.digests.append(digest)
        try:
            await asyncio.sleep(0)
        finally:
            if self._open.get(kind) is batch:
                del self._open[kind]
        if len(batch.digests) == 1:
            return None
        if batch.token is None:
            batch.token = sign(kind, batch.digests)
        return batch.token, place
