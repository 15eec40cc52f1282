"""Seeds by the hundred: production engines under faults, then convergence. A failing one prints its shrunk story."""

from __future__ import annotations

import os
import subprocess
import sys
from typing import Final

import pytest

from tests.budget import share_s
from tests.sim.plan import FAULT_KINDS, READ_REPLICAS, make_plan
from tests.sim.pool import Counts, Failure, run_many
from tests.sim.runs import run_seed
from tests.sim.shrink import format_failure, shrink

RUNS: Final = 1_000
FLOOR: Final = 125
"""Seeds that always run; the others while their share of the time lasts."""
SHARE_S: Final = 15
FAILED_ONCE: Final = {
    63853: "the run itself takes a torn replica for lost, which a first look has set aside and could not list yet",
    65543: "the run itself sends a push again that another client has undone",
    105298: "a create that is repeated after its name changed hands makes a second repository",
    1015779: "a vote counts though its replica was lost and filled again meanwhile",
    1021497: "the run itself asks a node whom it would ask before that can have heard who is up",
    1024492: "the same",
    1033851: "a vote counts though its replica was lost and filled again meanwhile",
    2085: "the run itself leaves a node stopping for ever, where the time of faults ends meanwhile",
    4005704: "a sound replica is set aside because a round was half applied between two looks at it",
    4014115: "read replicas are not placed, since their planner saw a rest that its node's view of the cluster did not",
    4024346: "a round that was kept without a vote is applied without the object it names",
    4028046: "a replica whose filling a full disk and a power cut broke off is never filled: its references are of no generation",
    4028770: "a node that comes to join while it starts takes its old copy for one that was believed in, and sets it aside",
    4044132: "the planner rests after a change whose outcome nobody knew",
    4047345: "a configuration that lands late refuses the run's own last write",
    4770810: "a read replica that leaves and returns within one sweep is not filled again",
    4803017: "a read and a first look meet the same damage, and each has a copy set aside",
    6012243: "a read by name meets a replica whose damage is known, and is answered with it instead of being passed on",
    6017868: "who waits for the next read of records waits for ever when the task that sends them ends, a replica's lock in hand",
    14401121: "the run itself blames a learner that a round takes off the list after its disk is lost",
    83005406: "a write that a damaged replica cannot lead is looked for in its history, and answered with the damage",
}
"""Seeds, and what must not happen again."""

EFFECTS: Final = {
    "catalog: hint late",
    "catalog: refused",
    "catalog: unknown, landed",
    "catalog: unknown, late",
    "catalog: unknown, lost",
    "disk full at a step",
    "doubled",
    "dropped records back after a power cut",
    "lost",
    "lost on a cut way",
    "replica moved",
    "replicas lost with a disk",
    "repository configured",
    "repository moved to its family's own partition",
    "straggler",
}
"""What the seeds must have met; the rarest of them comes a dozen times in 125."""


@pytest.fixture(scope="module")
def outcome():
    """What failed, and the sums of all seeds that were run."""
    return run_many(0, RUNS, jobs=2, floor=FLOOR, share_s=share_s(SHARE_S))


def test_no_seed_loses_a_write_or_shows_a_past_state_and_all_of_them_heal(outcome: tuple[list[Failure], Counts]):
    failed, counts = outcome
    assert counts["runs"] >= FLOOR
    assert counts["published"] > 10 * counts["runs"], "the cluster did some work"
    assert counts.keys() >= EFFECTS, "faults did what they are there for"
    if failed:
        seed = failed[0][0]
        pytest.fail(f"{len(failed)} of {counts['runs']} seeds fail\n{format_failure(shrink(make_plan(seed)))}")


@pytest.mark.parametrize("seed", FAILED_ONCE)
def test_a_seed_that_failed_once_does_not_fail(seed: int) -> None:
    """What they led to has stories of its own; the runs are kept as long as plans are drawn as they were then."""
    assert run_seed(seed).violations == ()


def test_some_journal_record_is_torn(outcome: tuple[list[Failure], Counts]):
    """It takes a Prepare within four seconds of the fault, at just that node: one seed in twenty."""
    _, counts = outcome
    assert counts["journal record torn"] > counts["runs"] / 100


def test_one_seed_is_one_run_byte_for_byte() -> None:
    """In this process again, and in others that hash strings differently."""
    script = "from tests.sim.runs import run_seed\nfor seed in range(3): print(run_seed(seed, is_verbose=True).digest)"
    here = [run_seed(seed, is_verbose=True).digest for seed in range(3)]
    assert here == [run_seed(seed, is_verbose=True).digest for seed in range(3)]
    for hash_seed in ("1", "2"):
        there = subprocess.run(
            [sys.executable, "-c", script],
            env=os.environ | {"PYTHONHASHSEED": hash_seed},
            capture_output=True,
            text=True,
            check=True,
            timeout=100,
        )
        assert there.stdout.split() == here


def test_every_kind_of_fault_is_in_some_plan() -> None:
    drawn = {fault.kind for seed in range(RUNS) for fault in make_plan(seed).faults}
    assert drawn == {*FAULT_KINDS, READ_REPLICAS}


def test_plans_have_three_to_seven_nodes_and_both_factors() -> None:
    plans = [make_plan(seed) for seed in range(RUNS)]
    assert {len(plan.nodes) for plan in plans} == {3, 4, 5, 7}
    assert {plan.factor for plan in plans} == {3, 5}
