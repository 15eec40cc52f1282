"""A test of the simulator itself: whatever rule is broken on purpose, some seed notices."""

from __future__ import annotations

import re
from itertools import islice
from typing import Final

import pytest

from tests.sim.plan import CALM, CROWDS_FROM, RELAYS_FROM, STALLS_FROM, UPLOADS_FROM, make_plan
from tests.sim.planted import BUGS
from tests.sim.runs import run_seed
from tests.sim.shrink import format_failure, shrink

SEEDS_MAX: Final = 250
"""Most bugs fall within ten seeds, the rarest within some hundreds: those are named below."""
CAUGHT_AT: Final = {
    "count a learner's vote": 284,
    "count a read replica's vote": 85,
    "abort on unknown instead of fencing": 17,
    "answer at a read replica wherever it stands": 84,
    "publish whatever is configured by now": 349,
    "publish over a fence": 136,
    "drop an old round without a fence": 58,
    "serve without looking at the disk first": 3,
    "ignore the position of a read": 7,
    "say a later generation than the one read": 2,
    "ask drained nodes": 26,
    "believe in a joining node before it is listed": 164,
    "switch to a node while it is listed": 35,
    "drop a copy before the switch": 2,
    "leave forks behind": 11,
    "judge a write by what was read before it came": RELAYS_FROM + 3,
    "apply half a shared round": CROWDS_FROM + 1,
    "write what was refused beside others": CROWDS_FROM + 1,
    "mix up the request keys of a shared round": CROWDS_FROM + 1,
    "forget that a small push had a leader before": STALLS_FROM + 30,
    "forget that a long push had a leader before": UPLOADS_FROM + 27,
}
"""Seeds that showed the rarer ones, tried before the others: a second instead of a minute. Once plans are drawn in another
way, other seeds do."""
MISFIT: Final = re.compile("TypeError|AttributeError|NameError")


@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_caught(bug: str) -> None:
    seeds = [CAUGHT_AT.get(bug, 0), *range(SEEDS_MAX)]
    caught = next((run for seed in seeds if (run := run_seed(seed, plant=BUGS[bug])).violations), None)
    assert caught is not None, f"{bug}: not caught"
    assert not all(line.endswith(" starts") for line in caught.story), "a bug that cannot be planted proves nothing"
    assert not MISFIT.search("\n".join(caught.violations)), "nor does one that fits the code no more"


def test_shrinking_leaves_out_nodes_repositories_and_weather_that_a_failure_does_not_need() -> None:
    bug = BUGS["apply at the vote"]
    plan = next(
        plan
        for plan in map(make_plan, range(SEEDS_MAX))
        if len(plan.nodes) == 7 and len(plan.repositories) == 3 and run_seed(plan.seed, plant=bug).violations
    )
    small = shrink(plan, plant=bug).plan
    assert (len(small.nodes), len(small.repositories), small.factor) == (3, 1, 3)
    assert small.weather == CALM
    assert not small.faults


def test_a_failure_shrinks_to_a_few_faults_and_operations_and_tells_its_story() -> None:
    bug = BUGS["forget to exclude a laggard"]
    plans = (plan for plan in map(make_plan, range(SEEDS_MAX)) if len(plan.nodes) == 3)
    failing = islice((plan for plan in plans if run_seed(plan.seed, plant=bug).violations), 3)
    for plan in failing:  # one that hangs on when messages come needs the operations that shift them
        small = shrink(plan, plant=bug)
        if len(small.plan.faults) + len(small.plan.operations) < 5:
            break
    assert small.violations
    assert len(small.plan.faults) + len(small.plan.operations) < 5
    story = format_failure(small)
    assert f"seed {plan.seed}:" in story
    assert "VIOLATED I1" in story
