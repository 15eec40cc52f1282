"""Lets a server open as many files as its connections, git processes and replicas need together.

Shells and some container runtimes start a program with a soft limit of 1,024, for the sake of select(2), and leave it to raise that.
Source: getrlimit(2); systemd.exec(5), LimitNOFILE.
"""

from __future__ import annotations

import logging
import resource
from contextlib import suppress
from typing import Final

log = logging.getLogger("meshnode.app")

WANTED: Final = 65_536
"""Not all that the hard limit gives, which may be a billion: hooks inherit it, and some programs close each number in turn."""
NEEDED: Final = 8_192
"""Gives each port three times the requests that the HTTP server serves at once."""


def allow_open_files() -> None:
    """Raise this process's soft limit; warn where it stays too low."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft < (allowed := min(hard, WANTED)):
        with suppress(OSError, ValueError):  # a sandbox may forbid it
            resource.setrlimit(resource.RLIMIT_NOFILE, (allowed, hard))
            soft = allowed
    if soft < NEEDED:
        log.warning("few_open_files", extra={"limit": soft, "advice": f"start it with a limit (nofile) of {WANTED}"})


def connections_max() -> int:
    """How many each of the two ports may have: together they leave a quarter of the files to the disk and to git."""
    return min(resource.getrlimit(resource.RLIMIT_NOFILE)[0], WANTED) * 3 // 8
