"""Has the disk of a real node hang or fail for as long as a test says, by files beside its data directory."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path


def environment() -> Mapping[str, str]:
    """What to add to the environment of `meshnode`, so that its nodes load `sitecustomize.py`."""
    return {"PYTHONPATH": os.pathsep.join(filter(None, (str(Path(__file__).parent), os.environ.get("PYTHONPATH"))))}


@contextmanager
def hanging(node_path: Path) -> Iterator[None]:
    """No sync of that node ends inside: each takes a shared lock."""
    with Path(f"{node_path}.hang").open("a") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


@contextmanager
def failing(node_path: Path, call: str, place: Path) -> Iterator[None]:
    """Each "open" or "sync" by that node of what is at or below a place gets EIO inside."""
    order = Path(f"{node_path}.{call}")
    order.symlink_to(place)
    try:
        yield
    finally:
        order.unlink()
