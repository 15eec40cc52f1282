"""Rounds of a history travel in few messages, and in the old ones for a caller that knows no others."""

from __future__ import annotations

from dataclasses import replace

import pytest

from meshnode.base.errors import InvalidRequest
from meshnode.ports import MissedRounds
from meshnode.wire.history import BATCH_BYTES, HistoryAssembler, history_messages
from meshnode.wire.rounds import EDITS_PER_MESSAGE
from tests.unit.wire.samples import some_round


def rounds_of(edits):
    return [
        replace(some_round(count), base_generation=7 + number, round_id=f"{number:030x}00")
        for number, count in enumerate(edits)
    ]


def read(messages):
    assembler = HistoryAssembler(some_round(1).key, 7)
    for message in messages:
        assembler.add(message)
    return assembler.finish()


@pytest.mark.parametrize("in_batches", [False, True])
@pytest.mark.parametrize("edits", [[], [1], [1] * 500, [1, 2, 2 * EDITS_PER_MESSAGE + 1, 1, EDITS_PER_MESSAGE + 1]])
def test_rounds_and_their_packs_come_back_equal(edits, in_batches):
    rounds = rounds_of(edits)
    missed = MissedRounds(rounds, {one.round_id: one.round_id.encode() for one in rounds[1:3]})
    assert read(history_messages(missed, in_batches=in_batches)) == missed


def test_small_rounds_share_messages_of_a_bounded_size():
    messages = list(history_messages(MissedRounds(rounds_of([1] * 500), {}), in_batches=True))
    assert len(messages) <= 5
    assert max(message.ByteSize() for message in messages) < 1.1 * BATCH_BYTES


def test_an_older_program_gets_each_round_where_it_looks_for_it():
    rounds = rounds_of([1] * 20)
    messages = list(history_messages(MissedRounds(rounds, {}), in_batches=False))
    assert [(one.round.round_id, len(one.before)) for one in messages] == [(one.round_id, 0) for one in rounds]


def test_a_gap_within_a_message_is_refused():
    (message,) = history_messages(MissedRounds(rounds_of([1] * 4), {}), in_batches=True)
    del message.before[1]
    with pytest.raises(InvalidRequest, match="gap"):
        read([message])


def test_an_answer_that_ends_within_a_round_is_refused():
    *messages, _ = history_messages(MissedRounds(rounds_of([1, EDITS_PER_MESSAGE + 1]), {}), in_batches=True)
    with pytest.raises(InvalidRequest, match="ends within"):
        read(messages)
