"""A directory that belongs to another user, also for tests that run as root."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch


@contextmanager
def denied(directory: Path) -> Iterator[None]:
    """Nothing in it can be opened inside."""
    real = os.open

    def open_or_deny(path, *arguments, **options):
        if str(path).startswith(f"{directory}/"):
            raise OSError(errno.EACCES, os.strerror(errno.EACCES), str(path))
        return real(path, *arguments, **options)

    with patch("os.open", open_or_deny):
        yield
