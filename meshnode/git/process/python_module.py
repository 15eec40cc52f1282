"""Starts modules of this program as processes of their own."""

from __future__ import annotations

import ctypes
import os
import signal
import site
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final

_HOME: Final = str(Path(__file__).parents[3])
"""Where this package lies: what is started is this very program, whatever else is installed."""
_PR_SET_PDEATHSIG: Final = 1


def module_command(name: str, *args: str) -> list[str]:
    """`python -m <name>`, which imports nothing from the directory that it runs in; for `module_environment`."""
    return [sys.executable, "-P", "-m", name, *args]


def module_environment() -> dict[str, str]:
    """That of this process, with the way to this package."""
    home = "" if _HOME in site.getsitepackages() else _HOME  # else all that is installed would come before Python's own
    paths = os.pathsep.join(filter(None, [home, os.environ.get("PYTHONPATH")]))
    return {**os.environ, "PYTHONPATH": paths, "GRPC_ENABLE_FORK_SUPPORT": "0"}


def start_module(name: str, *args: str, environment: Mapping[str, str] | None = None) -> subprocess.Popen[bytes]:
    """Start a module with pipes, in a session of its own. Raises OSError."""
    return subprocess.Popen(
        module_command(name, *args),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        bufsize=0,
        start_new_session=True,
        env={**module_environment(), **(environment or {})},
    )


def end_with_parent() -> None:
    """Have this process killed when the thread that started it ends."""
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
