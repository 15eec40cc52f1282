"""For tests that must let a real deadline pass, and have something happen before it.

A short deadline keeps the test quick; a busy machine may not get to the first step within it. A wrong deadline shows at every scale.
A rare race would not: this is no way to mend one.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress

from meshnode.auth.answers import CallFailed


def with_scaled_times(story: Callable[[int], Awaitable[None]]) -> Callable[[], Awaitable[None]]:
    """A test of a story whose times are multiplied by its argument; it is told again more slowly where it fails."""

    async def test() -> None:
        for scale in (1, 5):
            with suppress(AssertionError, CallFailed, TimeoutError):
                return await story(scale)
        return await story(25)

    return test
