"""Which git is new enough.

An older one starts and takes pushes, but lacks commands that reads need, and before 2.36 passes over `core.fsync` without a word: what a
node has acknowledged would not outlast a power cut.
"""

from __future__ import annotations

import re
from typing import Final

GIT_MIN: Final = (2, 39)
INSTALL_GIT: Final = f"install git {GIT_MIN[0]}.{GIT_MIN[1]} or newer"
_VERSION: Final = re.compile(r"git version (\d+)\.(\d+)")


def is_too_old(said: str) -> bool | None:
    """By what `git --version` has said; None where that is no version."""
    match = _VERSION.match(said)
    return None if match is None else (int(match[1]), int(match[2])) < GIT_MIN
