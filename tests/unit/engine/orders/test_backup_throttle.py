"""What a node gives to a backup gives way to writes, and ends all the same."""

import pytest

from meshnode.config import BackupSettings
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.orders.backup_throttle import BUSY_MS, PAUSED_MS_MAX, STEP_BYTES, BackupThrottle

STEP = bytes(STEP_BYTES)


class CountingClock:
    now_ms = 0

    def monotonic_ms(self):
        return self.now_ms

    async def sleep(self, duration_ms):
        self.now_ms += duration_ms


@pytest.mark.parametrize(
    ("chunks", "writes", "pause_ms", "took_ms"),
    [
        pytest.param([STEP] * 9, 0, 500, 0, id="nobody writes"),
        pytest.param([b"header", b"pack"], 2, 500, 500, id="a small repository"),
        pytest.param([STEP] * 9, 9, 500, 5_000, id="a large one"),
        pytest.param([STEP] * 9, 1, 500, BUSY_MS, id="writes end"),
        pytest.param([STEP] * 9, 9, 0, 0, id="turned off"),
        pytest.param([STEP] * 5_000, 5_000, 500, PAUSED_MS_MAX + 500, id="forty gigabytes"),
    ],
)
async def test_a_backup_rests_only_while_writes_come(chunks, writes, pause_ms, took_ms):
    clock = CountingClock()
    activity = NodeActivity(clock)
    throttle = BackupThrottle(clock=clock, activity=activity, settings=BackupSettings(pause_ms=pause_ms))

    async def source():
        for number, chunk in enumerate(chunks):
            if number < writes:
                activity.note_write()
            yield chunk

    came = [(clock.now_ms, chunk) async for chunk in throttle.paced(source())]
    assert [chunk for _, chunk in came] == chunks
    assert (came[0][0], clock.now_ms) == (0, took_ms)
