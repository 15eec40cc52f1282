"""Seeds in which the next fault comes before the last one is got over: members come and go, replicas rot, a node stays dead."""

import pytest

from tests.sim.plan import UPHEAVALS_FROM
from tests.sim.pool import run_many


@pytest.mark.parametrize("runs", [12, pytest.param(1_000, marks=pytest.mark.proof)])
def test_nothing_is_lost_and_no_sound_copy_is_set_aside(runs: int) -> None:
    failed, counts = run_many(UPHEAVALS_FROM, runs, jobs=2)
    assert failed == []
    assert min(counts[what] for what in ("rotten replica set aside", "replica moved", "dead node removed")) > runs / 10
