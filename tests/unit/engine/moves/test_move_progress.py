"""What a planner tells of its moves, and how fast a node lets itself be filled. Virtual time."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from meshnode.base.ids import NodeId, PartitionId
from meshnode.config import RebalanceSettings
from meshnode.core.moves import Fill, Join, Swap
from meshnode.core.partition import Partition
from meshnode.core.round import ReplicaKey
from meshnode.engine.moves.move_progress import ProgressTracker
from meshnode.engine.replica.pace import FillPace
from tests.sim.virtual_time import VirtualClock, run_virtual
from tests.unit.core.builders import N1, N2, N3, N4, PARTITION, REPOSITORY, a_partition
from tests.unit.engine.sites import a_site

KEY = ReplicaKey(PARTITION, REPOSITORY)
MIB = 1 << 20


def test_progress_tells_what_is_left_and_how_long_at_the_pace_so_far() -> None:
    async def story() -> None:
        clock = VirtualClock()
        tracker = ProgressTracker(N1, clock)
        tracker.note_nothing()
        tracker.note_move(PARTITION, 10, Join(N4), 9 * MIB)
        tracker.note_waiting([(9 * MIB, 10)])
        first = tracker.report()
        assert first is not None
        assert (first.planner, first.left_ms, first.waiting) == (N1, -1, 1)
        assert (first.moves[0].step, first.moves[0].left, first.moves[0].repositories) == ("joining", 10, 10)
        assert tracker.report() is None, "nothing new"
        tracker.note_untold()
        assert tracker.report() == first
        await clock.sleep(10_000)
        tracker.note_move(PARTITION, 10, Fill(N4, 5), 9 * MIB)
        half = tracker.report()
        assert half is not None
        assert (half.moves[0].step, half.moves[0].left) == ("filling", 5)
        assert 28_000 <= half.left_ms <= 32_000, "as long again for this one, and twice that for one that waits"
        await clock.sleep(5_000)
        tracker.note_move(PARTITION, 10, Swap(N4, N3), 9 * MIB)
        last = tracker.report()
        assert last is not None
        assert last.moves[0].predecessor == N3
        tracker.note_nothing()
        tracker.note_blocked({PartitionId(number): "no room" for number in range(30)})
        over = tracker.report()
        assert over is not None
        assert (over.moves, over.blocked[0], over.blocked[-1]) == ((), "partition 0: no room", "and 10 more")

    run_virtual(story())


def test_a_partition_that_arrived_is_told_no_more_and_an_empty_one_takes_its_time() -> None:
    async def story() -> None:
        clock = VirtualClock()
        tracker = ProgressTracker(N1, clock)
        tracker.note_nothing()
        tracker.note_move(PARTITION, 0, Join(N4), 0)
        tracker.note_move(PARTITION, 0, Swap(N4, N3), 0)
        tracker.note_waiting([(0, 0)] * 10)
        await clock.sleep(1_000)
        tracker.note_moving(())
        report = tracker.report()
        assert report is not None
        assert report.moves == ()
        assert report.left_ms == 10_000

    run_virtual(story())


def test_time_left_goes_by_the_repositories_that_wait_and_not_by_the_rest_before() -> None:
    """An hour after its start a planner said four days of what took fifty minutes."""

    async def story() -> None:
        clock = VirtualClock()
        tracker = ProgressTracker(N1, clock)
        tracker.note_nothing()
        await clock.sleep(3_600_000)
        tracker.note_move(PARTITION, 400, Join(N4), 0)
        tracker.note_waiting([(0, 400)] * 255)
        await clock.sleep(12_000)
        tracker.note_moving(())
        report = tracker.report()
        assert report is not None
        assert report.left_ms == 255 * 12_000

    run_virtual(story())


def paced(own: NodeId, clock: VirtualClock, settings: RebalanceSettings) -> FillPace:
    membership: Any = SimpleNamespace(partitions=lambda: {PARTITION: placed()})
    records: Any = SimpleNamespace(partition_of=lambda key: key.home)
    return FillPace(a_site(own, clock=clock), membership, records, settings)


def filled(own: NodeId, bytes_per_s_max: int, chunks: int) -> int:
    """Milliseconds that so many chunks of 1 MiB take; n4 is joining, the others are replicas."""

    async def story() -> int:
        clock = VirtualClock()
        pace = paced(own, clock, RebalanceSettings(bytes_per_s_max=bytes_per_s_max))
        for _ in range(chunks):
            await pace.take(KEY, MIB)
        return clock.monotonic_ms()

    return run_virtual(story())


def placed() -> Partition:
    return a_partition(N1, N2, N3, joining=(N4,))


def test_what_fills_a_joining_node_comes_in_at_a_bounded_rate() -> None:
    assert 9_900 <= filled(N4, 10 * MIB, 100) <= 10_000
    assert filled(N4, 0, 100) == 0, "no bound"


@pytest.mark.parametrize(
    ("own", "per_s", "count", "took_ms"), [(N4, 20, 101, 5_000), (N4, 1, 1, 0), (N4, 0, 9, 0), (N1, 1, 9, 0)]
)
def test_new_replicas_of_a_joining_node_are_begun_at_a_bounded_rate(
    own: NodeId, per_s: int, count: int, took_ms: int
) -> None:
    async def story() -> int:
        clock = VirtualClock()
        pace = paced(own, clock, RebalanceSettings(replicas_per_s_max=per_s))
        await asyncio.gather(*(pace.begin(KEY) for _ in range(count)))
        return clock.monotonic_ms()

    assert run_virtual(story()) == took_ms


def test_repair_of_a_replica_is_never_held_back() -> None:
    assert filled(N1, MIB, 100) == 0
