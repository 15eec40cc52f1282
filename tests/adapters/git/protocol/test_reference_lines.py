"""Lines that are kept from generation to generation are those that would be made anew, and few are."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from meshnode.base.ids import HEAD, symbolic
from meshnode.core import stretches
from meshnode.core.refs import RefEdit
from meshnode.git.protocol import reference_lines
from meshnode.git.protocol.advertisement import format_receive_advertisement, format_upload_advertisement
from meshnode.git.protocol.ls_refs import LsRefs, format_answer
from meshnode.git.replica import snapshot as snapshots
from meshnode.git.replica.snapshot import snapshot_after, snapshot_of

IDS = [f"{number:040x}" for number in range(1, 30)]
NAMES = [f"refs/{kind}/{number}" for kind in ("heads", "heads/ü", "pull", "tags") for number in range(25)]
ANSWERS = [
    lambda one: format_receive_advertisement(one, object_format="sha1", agent="a"),
    lambda one: format_upload_advertisement(one, version=0, agent="a"),
    lambda one: format_answer(one, LsRefs()),
    lambda one: format_answer(one, LsRefs(has_peeled=True, has_symrefs=True)),
    lambda one: format_answer(one, LsRefs(prefixes=(b"refs/heads/1", b"refs/tags/"), has_peeled=True)),
]


@pytest.mark.parametrize("size", [1, 3, 8])
def test_answers_follow_any_edits_whichever_of_them_were_asked_for_before(size: int, monkeypatch) -> None:
    monkeypatch.setattr(stretches, "USUAL_SIZE", size)
    monkeypatch.setattr(snapshots, "DIVIDED_MIN", 4)
    monkeypatch.setattr(snapshots, "_DIVIDE_AGAIN", 1)
    chance, made = Random(size), [snapshot_of(0, {}, {}, "sha1")]
    for generation in range(1, 600):
        is_shrinking = generation // 150 % 2
        values = [*IDS, symbolic(chance.choice(NAMES)), *[None] * (600 if is_shrinking else 3)]
        names = chance.sample([HEAD, *NAMES], chance.choice((0, 1, 1, 2, 6)))
        edits = [RefEdit(name, made[-1].refs.get(name), chance.choice(values)) for name in names]
        peeled = {edit.name: chance.choice(IDS) for edit in edits if edit.new in IDS and "tags/1" in edit.name}
        made.append(snapshot_after(made[-1], generation, edits, peeled))
        for snapshot in (made[-1], chance.choice(made)):
            answer = chance.choice(ANSWERS)
            assert answer(snapshot) == answer(replace(snapshot, stretches=()))
        sizes = [stretch.size for stretch in made[-1].stretches]
        assert all(0 < one < 2 * size for one in sizes)
        assert len(sizes) <= 1 + 4 * len(made[-1].names) / size


def test_after_a_round_only_the_lines_around_its_references_are_made(monkeypatch) -> None:
    first = snapshot_of(1, {f"refs/pull/{number}": IDS[0] for number in range(20_000)}, {}, "sha1")
    ANSWERS[0](first)
    plain, counts = reference_lines._plain_lines, []
    monkeypatch.setattr(
        reference_lines, "_plain_lines", lambda refs, names: counts.append(len(names)) or plain(refs, names)
    )
    edits = [
        RefEdit("refs/heads/new", None, IDS[1]),
        RefEdit("refs/pull/5", IDS[0], None),
        RefEdit("refs/pull/77", IDS[0], IDS[2]),
    ]
    second = snapshot_after(snapshot_after(first, 2, edits, {}), 3, [], {})
    for answer in ANSWERS[:4]:
        assert f"{IDS[2]} refs/pull/77\n".encode() in answer(second)
    assert 0 < sum(counts) < 4 * stretches.USUAL_SIZE
