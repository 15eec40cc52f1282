"""An operator's order that lost its compare-and-set is decided again, from what is there now.

The planner writes to partitions, nodes to their entries, and the format level to the cluster's: nobody who orders can
know when. An order says what is wanted, not what is expected, so nothing speaks against reading anew.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, TypeVar

from meshnode.base.errors import Fenced

_Result = TypeVar("_Result")

TRIES_MAX: Final = 16
"""Each try that is lost is a write of somebody else, and a whole move of a replica is only a few."""


async def again_if_overtaken(order: Callable[[], Awaitable[_Result]]) -> _Result:
    """Carry out an order that reads, checks and writes. Raises Fenced where others came first each time."""
    for _ in range(TRIES_MAX - 1):
        with suppress(Fenced):
            return await order()
    return await order()
