"""A snapshot that is moved on says of every id what one made anew does, and leaves earlier ones as they were."""

from __future__ import annotations

from random import Random

import pytest

from meshnode.core import tally
from meshnode.core.refs import RefEdit
from meshnode.git.replica import snapshot as snapshots
from meshnode.git.replica.snapshot import TALLIED_MIN, snapshot_after, snapshot_of

IDS = [f"{number:040x}" for number in range(30)]


@pytest.mark.parametrize("changes_max", [0, 5, 1_000])
def test_named_ids_follow_any_edits(changes_max: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tally, "CHANGES_MAX", changes_max)
    monkeypatch.setattr(snapshots, "TALLIED_MIN", 6)
    chance, made = Random(changes_max), [snapshot_of(0, {}, {}, "sha1")]
    for generation in range(1, 400):
        names = [f"refs/tags/{number}" for number in chance.sample(range(20), chance.choice((0, 1, 2, 9)))]
        edits = [RefEdit(name, made[-1].refs.get(name), chance.choice([*IDS, *[None] * 9])) for name in names]
        peeled = {edit.name: chance.choice(IDS) for edit in edits if edit.new and chance.random() < 0.3}
        made.append(snapshot_after(made[-1], generation, edits, peeled))
    assert made[-1].tally is not None
    for snapshot in made:
        wanted, named = {*snapshot.refs.values(), *snapshot.peeled.values()}, snapshot.named()
        assert sorted(named) == sorted(wanted) == [oid for oid in IDS if oid in named]
        assert len(named) == len(wanted)


def test_a_round_has_none_of_many_references_counted_again(monkeypatch: pytest.MonkeyPatch) -> None:
    first = snapshot_of(1, {f"refs/heads/{number}": IDS[0] for number in range(TALLIED_MIN)}, {}, "sha1")
    monkeypatch.setattr(tally.Tally, "of", None)
    second = snapshot_after(first, 2, [RefEdit("refs/heads/0", IDS[0], IDS[1])], {})
    assert second.named() is second.named()
    assert sorted(second.named()) == IDS[:2]
