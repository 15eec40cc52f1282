"""Deflates objects that this node stores itself.

ISA-L takes a fifth of the time of zlib's quickest level, for as few bytes. All replicas get what it makes, and no other copy is
kept: so it is inflated again and compared first.
"""

from __future__ import annotations

import logging
import zlib
from contextlib import suppress
from typing import Final

from isal import isal_zlib

log = logging.getLogger("meshnode.git")

_QUICK_LEVEL: Final = 1
_THOROUGH_BYTES_MIN: Final = 8 << 10
"""From here on git's own level saves an eighth; below, a twentieth."""


def deflate(content: bytes, *, is_thorough: bool = False) -> bytes:
    """A zlib stream. `is_thorough`: it may stay as it is for ever, for git deflates anew only what it makes a delta of."""
    if not is_thorough or len(content) < _THOROUGH_BYTES_MIN:
        with suppress(isal_zlib.error):  # type: ignore[arg-type]
            deflated = isal_zlib.compress(content, _QUICK_LEVEL)
            if isal_zlib.decompress(deflated, bufsize=len(content) + 1) == content:
                return deflated
        log.warning("deflated_wrongly", extra={"size_bytes": len(content)})
    return zlib.compress(content)
