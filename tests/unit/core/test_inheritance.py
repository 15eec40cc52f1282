"""Taking rounds back, and the form of a round that inherits."""

from __future__ import annotations

import json
from dataclasses import replace
from random import Random

import pytest

from meshnode.base.errors import Corrupt, InvalidRequest, ReplicaBehind
from meshnode.core.formats import INHERITED_REFS
from meshnode.core.inheritance import plan_inheritance, plan_undo, spell_out
from meshnode.core.refs import RefEdit, check_old_values, edits_between, refs_after
from meshnode.core.round import WriteKind, decode_round, encode_round
from meshnode.wire.rounds import RoundAssembler, round_messages
from tests.contract.replica_fixtures import FORK, MAIN, Writes

VALUES = [None, *(digit * 40 for digit in "123")]


def some_rounds(writes, chance, count):
    names = [f"refs/heads/{number}" for number in range(6)]
    rounds = []
    for _ in range(count):
        changes = {name: chance.choice(VALUES) for name in chance.sample(names, 3)}
        rounds.append(
            writes.publish(writes.update({n: new for n, new in changes.items() if new != writes.refs.get(n)}))
        )
    return rounds


def a_fork():
    parent = Writes()
    parent.publish(parent.create())
    some_rounds(parent, Random(0), 3)
    fork = Writes(FORK)
    return parent, fork, fork.inherit(parent)


@pytest.mark.parametrize("seed", range(30))
def test_any_rounds_are_taken_back_by_the_fewest_edits(seed):
    chance, writes = Random(seed), Writes()
    some_rounds(writes, chance, 4)
    before = dict(writes.refs)
    undo = plan_undo(some_rounds(writes, chance, chance.randrange(8)))
    check_old_values(writes.refs, undo)
    assert refs_after(writes.refs, undo) == before
    assert len(undo) == len(edits_between(writes.refs, before))


def test_rounds_with_a_gap_lead_to_no_inheritance_and_no_first_round():
    parent, fork, first = a_fork()
    inherited = dict(fork.refs)
    fork.publish(first)
    since = [parent.publish(parent.update({name: VALUES[1]})) for name in ("refs/tags/a", "refs/tags/b")]
    assert refs_after(parent.refs, plan_inheritance(first, parent.digest, since)) == inherited
    assert spell_out(first, since, parent.refs) == replace(first, edits=edits_between({}, inherited), inherited=0)
    with pytest.raises(ReplicaBehind):
        plan_inheritance(first, parent.digest, since[1:])
    assert spell_out(first, since[1:], parent.refs) is None


def over_the_wire(round_):
    ((message, is_complete),) = round_messages(round_)
    return RoundAssembler().add(message, is_complete=is_complete)


def test_a_round_that_inherits_has_its_level_and_comes_back_equal():
    *_, first = a_fork()
    assert json.loads(encode_round(first))["v"] == INHERITED_REFS
    assert decode_round(encode_round(first)) == over_the_wire(first) == first


@pytest.mark.parametrize(
    "spoiled",
    [
        {"kind": WriteKind.UPDATE},
        {"fork_parent": None},
        {"fork_parent": FORK.repository},
        {"fork_generation": None},
        {"base_generation": 1},
        {"has_pack": True},
        {"edits": (RefEdit(MAIN, None, VALUES[1]),)},
    ],
)
def test_nothing_but_a_plain_fork_inherits(spoiled):
    round_ = replace(a_fork()[2], **spoiled)
    with pytest.raises(Corrupt):
        decode_round(encode_round(round_))
    with pytest.raises(InvalidRequest, match="inherits references"):
        over_the_wire(round_)
