"""Keeps gRPC and the interpreter from writing to standard error, which is the log of most nodes.

They write past `LogWriter`: their lines are no JSON, some quote a stranger, line breaks and all, and whoever writes waits for a pipe
that nobody reads. Standard error is not caught in a pipe of our own: that would swallow the last words of a process that crashes.
"""

from __future__ import annotations

import faulthandler
import logging
import os
import sys
import threading
from typing import Final

_LOG: Final = logging.getLogger(__name__)
_STANDARD_ERROR: Final = 2


def quiet_grpc() -> None:
    """Unless it was asked to speak. It reads this when it is imported. A caller without a token can cause lines of every level."""
    if not os.environ.get("GRPC_VERBOSITY") and not os.environ.get("GRPC_TRACE"):
        os.environ["GRPC_VERBOSITY"] = "NONE"


def log_stray_errors() -> None:
    """Log the exceptions that nobody can catch. A process that crashes says by which signal, and where."""
    sys.unraisablehook = _log_ignored
    threading.excepthook = _log_end_of_thread
    faulthandler.enable(_STANDARD_ERROR, all_threads=False)


def _log_ignored(raised: sys.UnraisableHookArgs) -> None:
    _LOG.error("exception_ignored", exc_info=raised.exc_value, extra={"detail": raised.err_msg or ""})


def _log_end_of_thread(raised: threading.ExceptHookArgs) -> None:
    if raised.exc_type is not SystemExit:
        name = "" if raised.thread is None else raised.thread.name
        _LOG.error("thread_failed", exc_info=raised.exc_value, extra={"thread_name": name})
