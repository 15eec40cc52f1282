"""Asks a member again for a moment before believing that it is away.

A node that came back with another address (a container started again) is unreachable for the first call: the
connection tries the address it knows, fails, and only then asks for the new one. For a question that may be repeated
and whose answer a person waits for, "node did not answer" would be untrue a second later.

That takes longer where lookups are lost. A node that has its lease is known to run, so it is asked for longer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from meshnode.base.errors import MeshError, PeerUnavailable, reason_of
from meshnode.base.ids import NodeId
from meshnode.ports import Membership

T = TypeVar("T")

WAIT_MS: Final = 3_000
"""Two attempts to connect (`replication.connect_ms`) and the pause between them (`auth.channel.BACKOFF_MS_MAX`)."""
ONLINE_FACTOR: Final = 5
"""Makes room for three lookups that get no answer, of two or three seconds each, and the pauses after them."""
PAUSE_MS: Final = 250


class Patience:
    """How long members are asked."""

    def __init__(self, membership: Membership, wait_ms: int = WAIT_MS) -> None:
        """`wait_ms` is for a member without a lease."""
        self._membership = membership
        self._wait_ms = wait_ms

    async def ask(self, node: NodeId, question: Callable[[], Awaitable[T]], *, time_ms: int) -> T:
        """The answer of `node`; the last try begins within `time_ms`. Raises as that try does."""
        loop = asyncio.get_running_loop()
        began = loop.time()
        while True:
            try:
                return await question()
            except PeerUnavailable:
                wait_ms = self._wait_ms * (ONLINE_FACTOR if node in self._membership.online() else 1)
                if loop.time() + PAUSE_MS / 1000 > began + min(wait_ms, time_ms) / 1000:
                    raise
            await asyncio.sleep(PAUSE_MS / 1000)


def why_unanswered(error: MeshError) -> str:
    """For a person: also what the connection found, if anything."""
    detail = error.fields.get("detail")
    return f"no answer: {reason_of(error)}" + (f" ({detail})" if detail else "")
