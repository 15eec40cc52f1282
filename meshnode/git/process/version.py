"""Which git is new enough."""

from __future__ import annotations

import re
from typing import Final

GIT_MIN: Final = (2, 39)
"""An older one lacks what some calls of the API need."""
GIT_SYNCING: Final = (2, 36)
"""An older one passes over `core.fsync` without a word: what a node has acknowledged would not outlast a power cut."""
INSTALL_GIT: Final = f"install git {GIT_MIN[0]}.{GIT_MIN[1]} or newer"
_VERSION: Final = re.compile(r"git version (\d+)\.(\d+)")


def parse_version(said: str) -> tuple[int, int] | None:
    """The first two numbers of what `git --version` has said; None where it has none."""
    match = _VERSION.match(said)
    return None if match is None else (int(match[1]), int(match[2]))
