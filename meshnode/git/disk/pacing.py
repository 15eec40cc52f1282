"""Hands a large file to the disk piece by piece while it grows, so that small writes get in between.

    a piece is written --> the disk has ended the one before --> where others write: as long a rest as that took --> the disk begins

A vote goes to the disk several times, and each time stands behind all that was begun. With a pack begun faster than the disk takes it,
that came to ten seconds. A disk that keeps up is never waited for.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextvars import copy_context
from functools import partial
from pathlib import Path
from typing import Final

from meshnode.git.disk import durable
from meshnode.git.disk.files import disk_errors
from meshnode.git.disk.threads import Threads

PIECE_BYTES: Final = 1 << 20
"""Some milliseconds of work for a hop to a thread, which takes 0.1 ms."""
REST_S_MIN: Final = 0.002
REST_S_MAX: Final = 0.25

_THREADS: Final = Threads("disk-bulk")


async def in_bulk(work: Callable[[], None]) -> None:
    """`on_disk` for work that may `hand_over`, in threads that no vote waits for."""
    with disk_errors():
        await _THREADS.begin(partial(copy_context().run, work))


def hand_over(path: Path, begin: int, end: int, *, do_others_write: bool) -> None:
    """Have the disk begin with the next piece of a file. Promises nothing; its sync has little left to wait for. Blocking."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        began_s = time.monotonic()
        durable.wait_for_begun(descriptor, path)
        if do_others_write and (waited_s := time.monotonic() - began_s) >= REST_S_MIN:
            time.sleep(min(waited_s, REST_S_MAX))
        durable.begin_sync(descriptor, path, begin, end - begin)
    finally:
        os.close(descriptor)
