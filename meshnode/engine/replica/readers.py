"""Who is reading a replica's files just now, so that a copy that has left its partition goes only when nobody is.

A reader that meets damage has the replica looked at.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing
from typing import Final

from meshnode.base.errors import Corrupt, NotFound
from meshnode.base.lru import LruCache
from meshnode.core.round import ReplicaKey
from meshnode.ports import Clock

REPLICAS_MAX: Final = 10_000
"""Replicas of which the last reader is remembered: more than a node serves while a copy waits to be dropped."""


class Readers:
    """Counts readers by replica."""

    def __init__(self, clock: Clock, on_doubt: Callable[[ReplicaKey, str], None]) -> None:
        self._clock = clock
        self._on_doubt = on_doubt
        self._reading: Counter[ReplicaKey] = Counter()
        self._sent: Counter[ReplicaKey] = Counter()
        self._last_ms: LruCache[ReplicaKey, int] = LruCache(REPLICAS_MAX)

    def note(self, key: ReplicaKey) -> None:
        """Note that a reader is about to begin."""
        self._last_ms.put(key, self._clock.monotonic_ms())

    async def counted(self, key: ReplicaKey, chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        """Pass the chunks on; whoever takes them is a reader until the end."""
        self._reading[key] += 1
        sent_bytes = 0
        try:
            async with aclosing(chunks) as source:  # type: ignore[type-var]
                async for chunk in source:
                    sent_bytes += len(chunk)
                    yield chunk
        except (Corrupt, NotFound) as damage:
            self._on_doubt(key, str(damage))
            raise
        finally:
            self._reading[key] -= 1
            if not self._reading[key]:
                del self._reading[key]
            self.note(key)
            if key in self._sent or len(self._sent) < REPLICAS_MAX:
                self._sent[key] += sent_bytes

    def take_sent(self) -> Counter[ReplicaKey]:
        """Bytes that were sent to the readers who have ended since the last call."""
        sent, self._sent = self._sent, Counter()
        return sent

    def quiet_since_ms(self, key: ReplicaKey) -> int | None:
        """Monotonic time of the last reader's end, 0 for none lately; None while somebody reads."""
        return None if self._reading[key] else self._last_ms.peek(key) or 0

    def forget(self, key: ReplicaKey) -> None:
        """The replica is gone."""
        self._last_ms.drop(key)
