"""Undoes what a process inherits from whoever started it, where that would change what it does.

    SIGCHLD ignored      the kernel throws exit codes away, and Python then tells 0: each failure of git would be a success
    signals blocked      no SIGTERM would arrive
    0, 1 or 2 closed     the next file that is opened would get what libraries print
    a narrow encoding    a listing would end at the first name that it cannot spell

All of it outlasts an exec, and supervisors and scripts do leave them so. Source: execve(2); wait(2), NOTES.
"""

from __future__ import annotations

import os
import signal
import sys
from io import TextIOWrapper
from typing import Final

_STANDARD_ERROR: Final = 2


def undo_inherited() -> None:
    """To be called first, before there is a thread or an open file."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= _STANDARD_ERROR:
        os.set_inheritable(descriptor, True)
    os.close(descriptor)
    if isinstance(sys.stdout, TextIOWrapper) and sys.stdout.encoding != "utf-8":
        sys.stdout.reconfigure(errors="backslashreplace")
