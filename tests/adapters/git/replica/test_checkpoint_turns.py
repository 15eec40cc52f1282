"""How long a node rests between two checkpoints."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock

import pytest

from meshnode.config import ReplicationSettings
from meshnode.git.replica.replica_files import ReplicaFiles
from tests.sim.virtual_time import run_virtual


@pytest.mark.parametrize(
    ("takes_s", "hurry", "rests_s"),
    [
        ([0.1, 0.1], "", [2, 2]),
        ([1, 0.5, 0.1, 0], "", [2, 8, 4, 2]),
        ([60, 0], "", [2, 15]),
        ([60, 0], "the log grows", [0.5, 0.5]),
        ([60, 0], "a sync has failed", [2, 2]),
    ],
)
def test_a_slow_checkpoint_earns_a_longer_rest_unless_it_is_needed(tmp_path, takes_s, hurry, rests_s) -> None:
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
        replicas.redo.is_turn_due = lambda: hurry == "the log grows"
        replicas.redo.syncs.failure = OSError() if hurry == "a sync has failed" else None
        times_s.append(now_s())
        with pytest.raises(InterruptedError):
            await replicas.checkpoint_forever(Mock())
        return [end - begin for begin, end in zip(times_s[::2], times_s[1::2], strict=True)]

    assert run_virtual(rests()) == pytest.approx(rests_s, abs=0.01)
