"""How long a node rests between two checkpoints."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock

import pytest

from meshnode.config import ReplicationSettings
from meshnode.git.replica.replica_files import ReplicaFiles
from tests.sim.virtual_time import run_virtual


@pytest.mark.parametrize(
    ("takes_s", "is_due", "rests_s"),
    [
        ([0.1, 0.1], False, [2, 2]),
        ([1, 0.5, 0.1, 0], False, [2, 8, 4, 2]),
        ([60, 0], False, [2, 15]),
        ([60, 0], True, [0.5, 0.5]),
    ],
)
def test_a_slow_checkpoint_earns_a_longer_rest_unless_the_log_grows(tmp_path, takes_s, is_due, rests_s) -> None:
    async def rests() -> list[float]:
        replicas = ReplicaFiles(tmp_path, Mock(), ReplicationSettings(), Mock())
        now_s, times_s = asyncio.get_running_loop().time, []

        async def checkpoint(_work) -> None:
            times_s.append(now_s())
            if len(times_s) == 2 * len(takes_s):
                raise InterruptedError
            await asyncio.sleep(takes_s[len(times_s) // 2 - 1])
            times_s.append(now_s())

        replicas._shorten_log = checkpoint
        replicas.redo.is_turn_due = lambda: is_due
        times_s.append(now_s())
        with pytest.raises(InterruptedError):
            await replicas.checkpoint_forever(Mock())
        return [end - begin for begin, end in zip(times_s[::2], times_s[1::2], strict=True)]

    assert run_virtual(rests()) == pytest.approx(rests_s, abs=0.01)
