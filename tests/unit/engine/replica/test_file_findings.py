"""How often indexes are read for requests that find nothing."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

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
