"""Signs the OKs that one caller gets in one turn of the loop at once: writes that shared a round are answered together.

Source: docs/adr/0004-signed-both-ways.md; the token is in `auth/responses.py`.
"""

from __future__ import annotations

import asyncio
from typing import Final

from meshnode.auth.responses import ResponseSigner
from meshnode.base.quick_dataclass import dataclass

ANSWERS_MAX: Final = 32
"""Most answers under one signature: each carries the token, 2.5 KB then, and gRPC takes 8 KiB of metadata."""


@dataclass(slots=True)
class _Batch:
    """Answers to one caller; the first that goes on takes no more in."""

    answers: list[str]
    token: str | None = None


class SharedSignatures:
    """The answers of one server that wait for others."""

    def __init__(self) -> None:
        self._open: dict[str, _Batch] = {}

    async def token(self, signer: ResponseSigner, audience: str, answer: str) -> str | None:
        """The token of an `answer_digest` and of those that come with it; None where none does."""
        batch = self._open.get(audience)
        if batch is None or len(batch.answers) == ANSWERS_MAX:
            batch = self._open[audience] = _Batch([])
        batch.answers.append(answer)
        try:
            await asyncio.sleep(0)
        finally:
            if self._open.get(audience) is batch:
                del self._open[audience]
        if batch.token is None and len(batch.answers) > 1:
            batch.token = signer.shared_token(audience, batch.answers)
        return batch.token
