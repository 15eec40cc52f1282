"""The catalog's note of which tombstones are old."""

from __future__ import annotations

import pytest

from meshnode.core.forgetting import MILESTONES, Forgetting, Milestone, decode_forgetting, encode_forgetting
from meshnode.core.record import RepositoryState, encode_record, looks_deleted
from tests.unit.core.builders import a_record

KEPT_MS = 1_000


def noted_at(*times_ms: int) -> Forgetting:
    noted = Forgetting()
    for at_ms in times_ms:
        noted = noted.noting(Milestone(at_ms, revision=at_ms), KEPT_MS)
    return noted


def test_the_newest_milestone_that_is_old_enough_is_due_and_only_once() -> None:
    noted = noted_at(100, 300, 900)
    assert noted.due(1_099, KEPT_MS) is None
    due = noted.due(1_300, KEPT_MS)
    assert due == Milestone(300, 300)
    assert noted.begun(due).ended(due) == Forgetting(milestones=(Milestone(900, 900),), forgotten=300)


def test_milestones_do_not_pile_up_while_nothing_can_be_forgotten() -> None:
    noted = noted_at(*range(1, 50 * KEPT_MS))
    assert len(noted.milestones) == MILESTONES + 1
    assert noted.due(50 * KEPT_MS, KEPT_MS).at_ms > 48 * KEPT_MS


def test_a_clock_that_is_behind_notes_nothing() -> None:
    assert noted_at(5_000, 1) == noted_at(5_000)


@pytest.mark.parametrize("noted", [noted_at(40), Forgetting(forgotten=40)])
def test_a_note_that_was_copied_to_a_younger_catalog_says_nothing(noted: Forgetting) -> None:
    assert decode_forgetting(encode_forgetting(noted), 41) == noted
    assert decode_forgetting(encode_forgetting(noted), 7) == Forgetting()


@pytest.mark.parametrize("state", RepositoryState)
def test_only_a_deleted_record_looks_deleted_whatever_its_name(state: RepositoryState) -> None:
    value = encode_record(a_record(state=state, name='x","state":"deleted"'))
    assert looks_deleted(value) == (state is RepositoryState.DELETED)
