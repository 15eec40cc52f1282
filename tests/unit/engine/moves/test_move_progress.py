"""What a planner tells of its moves. Virtual time."""

from __future__ import annotations

from meshnode.base.ids import PartitionId
from meshnode.core.moves import Fill, Join, Swap
from meshnode.engine.moves.move_progress import ProgressTracker
from tests.sim.virtual_time import VirtualClock, run_virtual
from tests.unit.core.builders import N1, N3, N4, PARTITION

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
