"""Does work beside other work, long computations off the event loop: what users bring may be hundreds of thousands of references."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextvars import copy_context
from functools import cache, partial
from typing import Any, Final, ParamSpec, TypeVar

from meshnode.base.reading import read_that_may_wait
from meshnode.base.thread_pool import ThreadPool

P = ParamSpec("P")
T = TypeVar("T")
U = TypeVar("U")

INLINE_MAX: Final = 1_000
"""Items whose work is done on the loop: some 5 us each, while handing it to a thread takes 100 us."""
READER_THREADS: Final = 2
"""All share one interpreter: more would compute no faster, and the loop would wait for each of them after every system call."""


async def in_background(items: int, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Return `work(...)`, which looks at so many `items`: done in a thread where they are many, at once otherwise.

    `work` must neither wait nor change what others see, for a cancelled caller does not end it.
    """
    if items <= INLINE_MAX:
        return work(*args, **kwargs)
    return await compute(work, *args, **kwargs)


async def compute(work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """As `in_background`, always in a thread. Readers have threads of their own, so that no write waits behind them."""
    pool = None if read_that_may_wait() is None else readers_pool()
    return await asyncio.get_running_loop().run_in_executor(pool, partial(copy_context().run, work, *args, **kwargs))


@cache
def readers_pool() -> ThreadPool:
    """A server asks for it at its start: later the machine may have no thread left."""
    return ThreadPool("readers", READER_THREADS)


async def both(first: Coroutine[Any, Any, T], second: Coroutine[Any, Any, U]) -> tuple[T, U]:
    """Two answers that do not wait for each other; of two failures the first one is raised."""
    try:
        async with asyncio.TaskGroup() as group:
            one, other = group.create_task(first), group.create_task(second)
    except ExceptionGroup as failures:
        raise failures.exceptions[0] from None
    return one.result(), other.result()
