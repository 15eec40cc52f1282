"""Has the syncs of a real node hang for as long as a test says: each takes a shared lock on a file, which the test can hold."""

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
    """No sync of that node ends inside."""
    with Path(f"{node_path}.hang").open("a") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
