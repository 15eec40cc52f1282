"""Ends a process that has used a bucket without taking the interpreter down.

A thread of obstore may still be in Python just after it has given its last answer. Where the interpreter goes meanwhile, the process
ends by SIGABRT, and a backup that is whole counts as failed. Obstore cannot be told to stop its threads.

Source: https://github.com/PyO3/pyo3-async-runtimes/issues/40
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress


@contextmanager
def ending_safely() -> Iterator[None]:
    """Around all that a program does."""
    try:
        yield
    except SystemExit as end:
        if isinstance(end.code, int):
            _end(end.code)
        raise
    _end(0)


def _end(code: int) -> None:
    if "obstore" in sys.modules:
        for stream in filter(None, (sys.stdout, sys.stderr)):
            with suppress(OSError):  # the reader is gone
                stream.flush()
        os._exit(code)
