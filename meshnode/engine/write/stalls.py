"""Gives up a write of the API whose leader's disk hangs, where others can write without that node.

A step on the disk cannot be broken off, so the write has a task of its own, which is left behind. The answer is "outcome not known":
whoever handed the call on asks the next leader, who finds out by the request key whether it took effect. Pushes have a loop of their
own, which sends keep-alives (`git_transport.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final, TypeVar

from meshnode.base.errors import OutcomeUnknown
from meshnode.base.waits import ends_within

T = TypeVar("T")

LOOK_S: Final = 1.0
LET_GO_S: Final = 0.1
"""For a write that was waiting for its client, not for the disk, to let go of the stream: whoever gave it that closes it next."""
STALLED_S_MAX: Final = 60
"""How long a write waits for its leader's disk where others could lead, but its client would have to send a stream again."""


async def unless_stalled(
    write: asyncio.Task[T], is_dispensable: Callable[[], bool], *, abandon: Callable[[], bool], patience_s: float = 0
) -> T:
    """What `write` comes to. `abandon` is called where nobody waits for it any more, and says whether it may be cancelled.

    Raises:
        OutcomeUnknown: this node `is_dispensable`, and has been for `patience_s`.
    """
    stalled_s = 0.0
    try:
        while not await ends_within(write, LOOK_S):
            stalled_s = stalled_s + LOOK_S if is_dispensable() else 0
            if stalled_s > patience_s:
                raise OutcomeUnknown(
                    "the disk of the node that led the write hangs; repeat it with the same request key"
                )
        return write.result()
    finally:
        if not write.done() and abandon():
            write.cancel()
            await asyncio.wait({write}, timeout=LET_GO_S if stalled_s else None)
