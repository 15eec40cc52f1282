"""Gives memory back when the process has grown.

Python looks for cycles by the number of objects, whatever their size. Work that fails leaves a few dozen, in aiohttp and gRPC too: an
exception and its frames, which hold megabytes of a request. And the C library keeps what a crowd has needed once.

Source: proc_pid_statm(5), malloc_trim(3).
"""

from __future__ import annotations

import asyncio
import ctypes
import gc
import mmap
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

GROWTH_BYTES_MIN: Final = 64 << 20
GROWTH_MIN: Final = 0.25
"""The share by which Python itself lets old objects grow before it looks at all of them."""
LOOK_S: Final = 1.0
LOOKS_UNTIL_AGAIN: Final = 60
"""What has made it grow may have been in use still."""
REST_FACTOR: Final = 200
"""A collection stops the loop: for half a percent of the time at most."""


async def keep_small() -> None:
    """Run for as long as the process does."""
    least, looks_left = None, 0
    while True:
        await asyncio.sleep(LOOK_S)
        with suppress(OSError):  # no descriptor just now
            size = resident_bytes()
            least = min(least or size, size)
            has_grown = size - least > max(GROWTH_BYTES_MIN, GROWTH_MIN * least)
            looks_left = LOOKS_UNTIL_AGAIN if has_grown else looks_left - 1
            if has_grown or looks_left == 0:
                pause_s = await give_back()
                least = resident_bytes()
                await asyncio.sleep(REST_FACTOR * pause_s)


def resident_bytes() -> int:
    """The memory of this process, without files that it has mapped. No disk is asked."""
    _, resident, shared, *_ = map(int, Path("/proc/self/statm").read_bytes().split())
    return (resident - shared) * mmap.PAGESIZE


async def give_back() -> float:
    """Free what nothing uses; the seconds of the loop that this took."""
    began_s = time.thread_time()
    gc.collect()
    pause_s = time.thread_time() - began_s
    if trim := getattr(ctypes.CDLL(None), "malloc_trim", None):  # glibc's alone
        await asyncio.to_thread(trim, ctypes.c_size_t(0))
    return pause_s
