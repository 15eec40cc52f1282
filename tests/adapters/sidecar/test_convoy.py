"""Tiny repositories leave together, and none waits for long."""

import asyncio

from meshnode.sidecar.migration.convoy import ENOUGH, WAIT_MS, Convoy
from tests.sim.virtual_time import run_virtual


def test_they_leave_when_they_are_enough_or_the_first_has_waited_long_enough():
    async def story():
        convoy, now_s = Convoy(), asyncio.get_running_loop().time
        begun_s = now_s()

        async def leave(comes_ms):
            await asyncio.sleep(comes_ms / 1_000)
            await convoy.wait()
            return round(1_000 * (now_s() - begun_s))

        left_ms = await asyncio.gather(*map(leave, range(1, ENOUGH + 4)))
        assert left_ms == [ENOUGH] * ENOUGH + [ENOUGH + 1 + WAIT_MS] * 3

    run_virtual(story())
