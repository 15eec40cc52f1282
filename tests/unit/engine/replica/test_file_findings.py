"""How often indexes are read for requests that find nothing."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from meshnode.base.errors import DeadlineExceeded, Hindered, Overloaded
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.replica.file_findings import DAMAGED_MS, SOUND_MS, FileFindings
from tests.sim.virtual_time import VirtualClock, run_virtual
from tests.unit.wire.samples import KEY


def reader_of(look):
    return Mock(damaged_indexes=look, has_lost_commits=AsyncMock(return_value=False))


@pytest.mark.parametrize(("found", "good_ms"), [([], SOUND_MS), (["pack-1.idx is damaged"], DAMAGED_MS)])
def test_one_look_does_for_all_until_it_is_old_or_its_copy_gone(found, good_ms):
    clock = VirtualClock()

    async def read(_key):
        await clock.sleep(300)
        return found

    async def story():
        look, activity = AsyncMock(side_effect=read), NodeActivity(clock)
        findings = FileFindings(reader_of(look), activity, clock)

        async def looks():
            assert await asyncio.gather(*(findings.damage(KEY) for _ in range(9))) == [found] * 9
            return look.await_count

        assert await looks() == 1
        await clock.sleep(good_ms - 1)
        assert await looks() == 1
        await clock.sleep(1)
        assert await looks() == 2
        activity.note_set_aside(KEY)
        assert await looks() == 3
        await findings.damage(KEY, is_fresh=True)
        assert await looks() == 4

    run_virtual(story())


@pytest.mark.parametrize("error", [DeadlineExceeded, Hindered, Overloaded])
def test_a_git_that_cannot_be_asked_is_no_loss_and_is_asked_again_soon(error):
    clock = VirtualClock()

    async def story():
        reader = reader_of(AsyncMock(return_value=[]))
        reader.has_lost_commits.side_effect = [error("not now"), True]
        findings = FileFindings(reader, NodeActivity(clock), clock)
        assert not await findings.damage(KEY)
        assert not await findings.damage(KEY)
        await clock.sleep(60_000)
        assert await findings.damage(KEY)

    run_virtual(story())


def test_refused_pushes_share_a_look_that_began_after_they_came():
    clock, began_ms = VirtualClock(), []

    async def read(_key):
        began_ms.append(clock.monotonic_ms())
        await clock.sleep(300)
        return [f"look {len(began_ms)}"]

    async def story():
        findings = FileFindings(reader_of(read), NodeActivity(clock), clock)
        found = await asyncio.gather(*(findings.damage(KEY, is_fresh=True) for _ in range(100)))
        assert found == [["look 1"]] + 99 * [["look 2"]]

    run_virtual(story())


def test_no_read_waits_behind_the_looks_of_refused_pushes():
    clock = VirtualClock()

    async def read(_key):
        await clock.sleep(300)
        return []

    async def story():
        findings = FileFindings(reader_of(read), NodeActivity(clock), clock)
        await findings.damage(KEY)
        pushes = asyncio.gather(*(findings.damage(KEY, is_fresh=True) for _ in range(9)))
        await clock.sleep(1)
        began_ms = clock.monotonic_ms()
        await findings.damage(KEY)
        assert clock.monotonic_ms() == began_ms
        await pushes

    run_virtual(story())
