"""An answer that has begun in earnest, so that whoever gives it can be believed to go on.

    replica --> held: 64 KiB, all of it, or up to the first piece after two seconds --> the client

While it is held, another replica can be asked. Git says a few words before it has looked at a reference or an object, and
most damage is met between those and the pack. It sends a piece at least every five seconds (`uploadpack.keepAlive`).
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Final

from meshnode.base.errors import MeshError
from meshnode.base.iterators import close
from meshnode.ports import Clock

HELD_BYTES: Final = 64 << 10
HELD_MS: Final = 2_000


class BegunAnswer:
    """The answer's bytes. Not a generator: closing it must end what is behind it even where nobody began to read."""

    def __init__(self, held: bytes, rest: AsyncIterator[bytes], failure: MeshError | None = None) -> None:
        self._held = held
        self._rest = rest
        self.failure = failure
        """What ended it while it was held; a reader meets that after the bytes."""

    def __aiter__(self) -> BegunAnswer:
        return self

    async def __anext__(self) -> bytes:
        held, self._held = self._held, b""
        if held:
            return held
        if self.failure is not None:
            raise self.failure
        return await anext(self._rest)

    async def aclose(self) -> None:
        """Stop what is behind it. Idempotent."""
        await close(self._rest)


async def begun(answer: AsyncIterator[bytes], clock: Clock | None = None) -> BegunAnswer:
    """The answer, when it is held no longer. Raises what ends it before its first byte.

    Without a clock only its first piece is waited for: for an answer that a node has held already.
    """
    pieces: list[bytes] = []
    size_bytes, until_ms = 0, clock.monotonic_ms() + HELD_MS if clock else 0
    try:
        async for piece in answer:
            pieces.append(piece)
            size_bytes += len(piece)
            if clock is None or size_bytes >= HELD_BYTES or clock.monotonic_ms() >= until_ms:
                break
    except BaseException as error:
        await close(answer)
        if size_bytes and isinstance(error, MeshError):
            return BegunAnswer(b"".join(pieces), answer, error)
        raise
    return BegunAnswer(b"".join(pieces), answer)
