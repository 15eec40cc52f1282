"""A process that has grown gives back what it does not use, and otherwise stops its loop for nothing."""

import asyncio
import gc
import weakref

import pytest

from meshnode.app import garbage
from tests.sim.virtual_time import run_virtual


def unreadable_at_first(second):
    if second < 5:
        raise OSError(24, "Too many open files")
    return 100 if second < 10 else 200


@pytest.mark.parametrize(
    ("megabytes_at", "pause_s", "seconds"),
    [
        (lambda second: 100 + second % 60, 0, []),
        (lambda second: 100 if second < 10 else 200, 0, [10, 70]),
        (lambda second: 1_000 if second < 10 else 1_200, 0, []),
        (lambda second: 100 if second == 9 else 200, 0, [10, 70]),
        (lambda second: 100 * second, 0.5, [2, 103]),
        (unreadable_at_first, 0, [10, 70]),
    ],
    ids=["small swings", "a step", "a large heap", "after a fall", "long pauses", "no descriptor"],
)
def test_when_it_collects(monkeypatch, megabytes_at, pause_s, seconds):
    collected = []

    async def story():
        now = asyncio.get_running_loop().time
        began = now()

        async def give_back():
            collected.append(round(now() - began))
            return pause_s

        monkeypatch.setattr(garbage, "give_back", give_back)
        monkeypatch.setattr(garbage, "resident_bytes", lambda: megabytes_at(round(now() - began)) << 20)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(garbage.keep_small(), 200)

    run_virtual(story())
    assert collected == seconds


async def test_buffers_of_an_old_cycle_go_back_to_the_system():
    class Failed:
        pass

    failed = Failed()
    failed.held = [failed, *(bytearray(b"x") * 100_000 for _ in range(1_000))]
    in_use, gone = failed.held[1::50], weakref.ref(failed)
    gc.collect()
    del failed
    before = garbage.resident_bytes()
    await garbage.give_back()
    assert gone() is None
    assert before - garbage.resident_bytes() > 80_000_000 > sum(map(len, in_use))
