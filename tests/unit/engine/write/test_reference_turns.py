"""Which operation on a reference may build when, in virtual time."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext

from meshnode.base.errors import Overloaded
from meshnode.base.waits import caller_waits
from meshnode.config import LimitSettings
from meshnode.engine.write.reference_turns import ReferenceTurns
from tests.sim.virtual_time import run_virtual


def begins(*operations: tuple[str, str, int, int], caller_s: int = 0, **limits: int) -> list[int | tuple[str, int]]:
    """When each (reference, actor, when it comes, how long it takes) begins, in seconds; else why not, and when to come again."""

    async def story() -> list[int | tuple[str, int]]:
        turns, now_s = ReferenceTurns(LimitSettings(**limits)), asyncio.get_running_loop().time
        start_s = now_s()

        async def operate(number: int, ref: str, actor: str, comes_s: int, takes_s: int) -> int | tuple[str, int]:
            await asyncio.sleep(comes_s + number / 1_000)
            try:
                with caller_waits(caller_s) if caller_s else nullcontext():
                    async with turns.take("a", ref, actor):
                        begun_s = round(now_s() - start_s)
                        await asyncio.sleep(takes_s)
                        return begun_s
            except Overloaded as error:
                return " ".join(error.message.split()[:3]), round(error.fields["retry_after_ms"] / 1_000)

        found = await asyncio.gather(*(operate(number, *one) for number, one in enumerate(operations)))
        assert not any(turns.is_taken("a", ref) for ref, *_ in operations)
        return found

    return run_virtual(story())


def test_one_builds_at_a_time_however_long_it_takes_and_other_references_do_not_wait() -> None:
    assert begins(("main", "job", 0, 25), ("main", "job", 0, 1), ("other", "job", 0, 1)) == [0, 25, 0]


def test_a_person_waits_for_one_more_of_a_flood_and_not_for_all() -> None:
    assert begins(*[("main", "job", 0, 1)] * 5, ("main", "ada", 0, 1)) == [0, 1, 3, 4, 5, 2]


def test_a_full_line_has_room_for_one_each_of_some_others() -> None:
    flood, others = [("main", "job", 0, 1)] * 6, [("main", name, 0, 1) for name in ("ada", "ada", "bob")]
    full = ("too many operations", 1)
    assert begins(*flood, *others, queue_per_repository=1) == [0, 1, 3, 4, 5, full, 2, full, full]


def test_who_is_refused_is_told_how_long_the_last_one_has_waited() -> None:
    found = begins(*[("main", "job", 0, 4)] * 5, *[("main", "job", 9, 4)] * 3, queue_per_repository=1)
    assert found[5:] == [20, 24, ("too many operations", 8)]


def test_nobody_waits_for_longer_than_the_node_allows_or_than_leaves_time_for_the_work() -> None:
    operations, late = [("main", "job", 0, 4)] * 4, "waited too long"
    assert begins(*operations, queue_wait_ms=10_000) == [0, 4, 8, (late, 8)]
    assert begins(*operations, caller_s=10) == [0, 4, (late, 4), (late, 4)]
