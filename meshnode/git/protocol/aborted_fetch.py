"""Tells a client why its fetch ends, where git would frighten it for nothing.

Whenever it cannot make a pack, git's last packet speaks of a corrupt repository; also where it was killed or could start no thread.

Source: git's upload-pack.c, create_pack_file.
"""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final

from meshnode.base.errors import Hindered, MeshError
from meshnode.git.process.failure import hindrance_of
from meshnode.git.process.pktline import Band, format_band

END_BYTES: Final = 8 << 10
"""How much of an answer's end holds git's last words."""
_WORDS: Final = b"aborting due to possible repository corruption on the remote side."
_ABORTS: Final = (format_band(Band.FATAL, _WORDS + b"\0"), format_band(Band.FATAL, _WORDS))
"""Newer gits send no NUL."""
_HELD: Final = (*_ABORTS, *(abort[:5] for abort in _ABORTS))
"""Git writes a packet's length and band apart from the rest."""
_PACKERS_END: Final = re.compile(rb"[\2\r\n](fatal: [^\n]*)\n")


def packers_hindrance(end: bytes) -> Hindered | None:
    """What the end of an answer that failed tells of the machine: the process that packs complains to the client alone."""
    last = _PACKERS_END.findall(end)[-1:]
    return hindrance_of("pack-objects", 1, b"".join(last).decode(errors="replace"))


async def with_true_cause(answer: AsyncGenerator[bytes, None]) -> AsyncGenerator[bytes, None]:
    """Git's answer; where it raises Hindered after that packet, with the error's words in its place."""
    held = b""
    try:
        async with aclosing(answer):
            async for chunk in answer:
                if held and (rest := held + chunk) in _ABORTS:
                    held = rest
                    continue
                if held:  # a file had those bytes
                    yield held
                held = next(filter(chunk.endswith, _HELD), b"")
                if before := chunk.removesuffix(held):
                    yield before
    except MeshError as error:
        if held:
            yield format_band(Band.FATAL, error.message.encode()) if isinstance(error, Hindered) else held
        raise
    if held:
        yield held
