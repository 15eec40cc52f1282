"""Keeps a second sidecar away from the data directory of one that runs."""

from __future__ import annotations

import fcntl
import os
from pathlib import Path
from typing import Final

from meshnode.base.errors import InvalidRequest

LOCK: Final = "lock"
"""Held by the process that has the data directory; each of its git processes has it open."""


def lock_data(data: Path) -> int:
    """A descriptor of the lock. A process may take it twice, and has it until it closes either. Raises InvalidRequest."""
    lock = os.open(data / LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except (BlockingIOError, PermissionError) as error:
        os.close(lock)
        raise InvalidRequest("another sidecar uses this data directory", data=str(data)) from error
    return lock
