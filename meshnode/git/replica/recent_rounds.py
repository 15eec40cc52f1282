"""Keeps the last rounds of replicas whose history is asked for. Whoever follows events asks after each round, and to read the file has all
that is deferred written first.

Rule: rounds count only while the one that was noted last is the replica's own. None is kept that the file may have
forgotten: whoever is told of a round believes that a look for its request keys has seen it.
"""

from __future__ import annotations

from typing import Final

from meshnode.base.ids import Generation, RoundId
from meshnode.base.lru import LruCache
from meshnode.base.structs import struct
from meshnode.config import ReplicationSettings
from meshnode.core.round import ReplicaKey, Round
from meshnode.ports import ReplicaState

ROUNDS_MAX: Final = 64
"""Of one replica: what a flood makes in a second or two."""
EDITS_MAX: Final = 25_000
"""Of all replicas together, some 400 bytes each. With the longest names they are less than one history keeps."""
EDITS_PER_ROUND: Final = 3
"""What a round weighs beside its edits."""
REPLICAS_MAX: Final = 5_000


@struct()
class _Recent:
    """Rounds that lead to a position."""

    generation: Generation
    round_id: RoundId | None
    rounds: tuple[Round, ...]
    weight: int


class RecentRounds:
    """Those of the replicas that were asked last."""

    def __init__(self, settings: ReplicationSettings) -> None:
        self._settings = settings
        self._known: LruCache[ReplicaKey, _Recent] = LruCache(
            EDITS_MAX, weigh=lambda _, recent: recent.weight, entries_max=REPLICAS_MAX
        )

    def note(self, round_: Round) -> None:
        """Note a round that was applied."""
        recent = self._known.peek(round_.key)
        if recent is None or (recent.generation, recent.round_id) != (round_.base_generation, round_.base_round_id):
            return
        rounds, weight = (*recent.rounds, round_), recent.weight + _weight_of(round_)
        while len(rounds) > min(ROUNDS_MAX, self._settings.history_rounds):
            rounds, weight = rounds[1:], weight - _weight_of(rounds[0])
        self._known.put(round_.key, _Recent(round_.generation, round_.round_id, rounds, weight))

    def forget(self, key: ReplicaKey) -> None:
        """Note that a replica may have another history."""
        self._known.drop(key)

    def after(self, state: ReplicaState, after: Generation) -> list[Round] | None:
        """The rounds that lead from a generation to `state`; None where the file must tell. Later ones are kept from now on."""
        recent = self._known.get(state.key)
        if recent is None or (recent.generation, recent.round_id) != (state.generation, state.round_id):
            recent = _Recent(state.generation, state.round_id, (), 0)
            self._known.put(state.key, recent)
        first = len(recent.rounds) - (state.generation - after)
        return None if first < 0 else list(recent.rounds[first:])


def _weight_of(round_: Round) -> int:
    return EDITS_PER_ROUND + len(round_.edits)
