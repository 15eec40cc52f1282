"""Hands a large file to the disk piece by piece while it grows, so that small writes get in between.

    a piece is written --> the disk has ended the one before --> where others write: as long a rest as that took --> the disk begins

A vote goes to the disk several times, and each time stands behind all that was begun. With a pack begun faster than the disk takes it,
that came to ten seconds. A disk that keeps up is never waited for.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable, Iterator
from contextvars import copy_context
from functools import partial
from typing import Final, TypeVar

from meshnode.git.disk import durable
from meshnode.git.disk.durable import Place
from meshnode.git.disk.files import disk_errors
from meshnode.git.disk.threads import Threads, in_thread

T = TypeVar("T")

PIECE_BYTES: Final = 1 << 20
"""Some milliseconds of work for a hop to a thread, which takes 0.1 ms."""
FREE_BYTES: Final = 8 << 20
"""Upkeep writes so much as it likes: most combinations are smaller."""
REST_S_MIN: Final = 0.002
REST_S_MAX: Final = 0.25

_THREADS: Final = Threads("disk-bulk")


async def in_bulk(work: Callable[[], T]) -> T:
    """`on_disk` for work that may `hand_over`, in threads that no vote waits for."""
    job = partial(copy_context().run, work)
    try:
        begun = _THREADS.begin(job)
    except RuntimeError:  # at a container's limit of processes, before the first of them
        begun = in_thread(job)
    with disk_errors():
        return await begun


def hand_over(path: Place, end: int, do_others_write: Callable[[], bool]) -> None:
    """Have the disk begin with a file up to `end`. Promises nothing; its sync has little left to wait for. Blocking."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        began_s = time.monotonic()
        durable.wait_for_begun(descriptor, path)
        if (waited_s := time.monotonic() - began_s) >= REST_S_MIN and do_others_write():
            time.sleep(min(waited_s, REST_S_MAX))
        durable.begin_sync(descriptor, path, 0, end)
    finally:
        os.close(descriptor)


def paced(pieces: Iterable[bytes], path: Place, do_others_write: Callable[[], bool]) -> Iterator[bytes]:
    """For whoever writes each of `pieces` to a new file before taking the next: hands them over in between, beyond `FREE_BYTES`."""
    size = handed = 0
    for piece in pieces:
        yield piece
        size += len(piece)
        while size >= max(handed + PIECE_BYTES, FREE_BYTES):
            handed += PIECE_BYTES
            hand_over(path, handed, do_others_write)
