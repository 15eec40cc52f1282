"""Knows from memory that a write is no repetition, which nearly none is. The history of a busy replica has megabytes.

    a key is looked for --> those of later rounds are noted --> often enough, in all of the history: its keys are read, once

The answer is "no" or "look into the history". Rule: keys count only while the round that was noted last is the replica's own.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import field
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.base.ids import BEGINNING, Generation, RoundId
from meshnode.base.lru import LruCache
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.round import ReplicaKey, Round
from meshnode.ports import ReplicaState

KEYS_MAX: Final = 500_000
"""Of all replicas together, some 70 bytes each. A history of the usual length has half as many at most."""
REPLICAS_MAX: Final = 1_000
LOOKS: Final = 16
"""Looks through a whole history that cost about as much as to read all of its keys."""

ReadKeys = Callable[[], Awaitable[Sequence[str]]]


@dataclass(slots=True)
class _Keys:
    """Hashes of the request keys of all rounds beyond a generation, and perhaps of others."""

    since: Generation
    last: RoundId | None
    hashes: set[int] = field(default_factory=set)
    looks: int = 0


class RequestKeys:
    """Those of the replicas that were asked last."""

    def __init__(self) -> None:
        self._known: LruCache[ReplicaKey, tuple[_Keys, int]] = LruCache(
            KEYS_MAX, weigh=lambda _, kept: kept[1], entries_max=REPLICAS_MAX
        )

    def note(self, round_: Round) -> None:
        """Note a round that was applied."""
        kept = self._known.peek(round_.key)
        if kept is not None and kept[0].last == round_.base_round_id:
            keys = kept[0]
            keys.last = round_.round_id
            keys.hashes.update([hash(one.request_key) for one in round_.shares or (round_,)])
            self._keep(round_.key, keys)

    def forget(self, key: ReplicaKey) -> None:
        """Note that a replica may have another history."""
        self._known.drop(key)

    async def may_have(self, state: ReplicaState, request_key: str, after: Generation, read: ReadKeys) -> bool:
        """Whether a round beyond `after` may have a key. `read` gives all of the history, up to `state` at least."""
        kept = self._known.get(state.key)
        if kept is None or kept[0].last != state.round_id:
            self._keep(state.key, keys := _Keys(state.generation, state.round_id))
        else:
            keys = kept[0]
        if after == BEGINNING < keys.since:
            keys.looks += 1
            if keys.looks == LOOKS:
                with suppress(Corrupt):  # it is told to whoever needs that line
                    await self._read(state.key, keys, read)
        return after < keys.since or hash(request_key) in keys.hashes

    async def _read(self, key: ReplicaKey, keys: _Keys, read: ReadKeys) -> None:
        found = await read()
        kept = self._known.peek(key)
        if kept is not None and kept[0] is keys and len(found) <= KEYS_MAX * 3 // 4:
            keys.hashes.update(map(hash, found))
            keys.since = BEGINNING
            self._keep(key, keys)

    def _keep(self, key: ReplicaKey, keys: _Keys) -> None:
        self._known.put(key, (keys, len(keys.hashes)))
