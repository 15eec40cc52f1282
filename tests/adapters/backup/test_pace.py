"""A backup keeps to its rate. Standing back is a courtesy: it goes on without."""

from __future__ import annotations

import errno
import os

import pytest

from meshnode.backup.pace import NICENESS, Pace, stand_back


def test_a_sandbox_that_forbids_a_lower_priority_does_not_end_a_backup(monkeypatch: pytest.MonkeyPatch) -> None:
    asked = []

    def forbid(niceness: int) -> None:
        asked.append(niceness)
        raise OSError(errno.EPERM, "not permitted")

    monkeypatch.setattr(os, "nice", forbid)
    stand_back()
    assert asked == [NICENESS]


async def test_the_rate_is_kept_and_a_rest_saves_up_one_second_of_it(clock):
    pace = Pace(clock, 1_000)
    for _ in range(2):
        began_ms = clock.now_ms
        for _ in range(20):
            await pace.take(500)
        assert clock.now_ms - began_ms == 9_000
        clock.now_ms += 60_000
