"""Holds a node at one step, so that a story can have something overtake it."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def held(owner: object, method: str) -> Iterator[asyncio.Event]:
    """The first call of a method waits until the block ends; the event tells that it has come."""
    is_reached, is_free, call = asyncio.Event(), asyncio.Event(), getattr(owner, method)

    async def wait_first(*arguments, **named):
        setattr(owner, method, call)
        is_reached.set()
        await is_free.wait()
        return await call(*arguments, **named)

    setattr(owner, method, wait_first)
    yield is_reached
    is_free.set()
