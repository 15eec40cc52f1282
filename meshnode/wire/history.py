"""Turns rounds of a replica's history into the messages of ReadHistory and back.

    rounds -> (small, small, ... + the next) (a piece of a large one) (its last piece + its pack) ...

Each message costs a busy node a turn of its loop at both ends, so small rounds travel together for a caller that says it reads them so.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from meshnode.base.errors import InvalidRequest
from meshnode.base.ids import Generation, RoundId
from meshnode.core.repair import REPLAYED_ROUNDS_MAX
from meshnode.core.round import ReplicaKey, Round
from meshnode.ports import MISSED_PACK_BYTES_MAX, MissedRounds
from meshnode.v1 import replication_pb2 as pb
from meshnode.wire.rounds import RoundAssembler, round_messages

BATCH_BYTES: Final = 64 << 10
"""A message ends with the round that makes it longer; reading one takes a few milliseconds."""
ROUNDS_MAX: Final = 10_000
"""Rounds of one answer."""


def history_messages(missed: MissedRounds, *, in_batches: bool) -> Iterator[pb.ReadHistoryResponse]:
    """Yield the rounds in order, each with its pack where there is one."""
    before: list[pb.Round] = []
    size_bytes = 0
    for number, round_ in enumerate(missed.rounds, 1):
        pack = missed.packs.get(round_.round_id)
        may_wait = in_batches and not pack and number < len(missed.rounds)
        for message, is_complete in round_messages(round_):
            may_wait &= is_complete
            size_bytes += message.ByteSize()
            if may_wait and size_bytes <= BATCH_BYTES:
                before.append(message)
                continue
            yield pb.ReadHistoryResponse(
                before=before, round=message, complete=is_complete, pack=pack if is_complete else None
            )
            before, size_bytes = [], 0


class HistoryAssembler:
    """Puts the messages of one answer together again."""

    def __init__(self, key: ReplicaKey, after: Generation) -> None:
        self._key = key
        self._after = after
        self._pieces = RoundAssembler()
        self._rounds: list[Round] = []
        self._packs: dict[RoundId, bytes] = {}

    def add(self, message: pb.ReadHistoryResponse) -> None:
        """Take the next message. Raises InvalidRequest for a gap, another repository's round, or too many."""
        for whole in message.before:
            self._add(whole, is_complete=True)
        self._add(message.round, is_complete=message.complete)
        is_wanted = 0 < len(message.pack) <= MISSED_PACK_BYTES_MAX and len(self._rounds) <= REPLAYED_ROUNDS_MAX
        if message.complete and is_wanted:
            self._packs[self._rounds[-1].round_id] = message.pack

    def finish(self) -> MissedRounds:
        """All that came. Raises InvalidRequest."""
        if not self._pieces.is_empty:
            raise InvalidRequest("history ends within a round")
        return MissedRounds(self._rounds, self._packs)

    def _add(self, piece: pb.Round, *, is_complete: bool) -> None:
        if len(self._rounds) >= ROUNDS_MAX:
            raise InvalidRequest("history is too long for one answer", rounds_max=ROUNDS_MAX)
        if (round_ := self._pieces.add(piece, is_complete=is_complete)) is not None:
            check_next(round_, self._key, Generation(self._after + len(self._rounds)))
            self._rounds.append(round_)


def check_next(round_: Round, key: ReplicaKey, base: Generation) -> None:
    """Raise InvalidRequest unless the round is this replica's and stands on `base`."""
    if round_.key != key or round_.base_generation != base:
        raise InvalidRequest(
            "history has a gap or another repository's round", expected=base, found=round_.base_generation
        )
