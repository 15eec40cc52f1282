"""Finds where a real node goes to its data directory on the event loop: on a cold disk, or one that hangs, the whole node would wait."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from tests.e2e.command import customized


@contextmanager
def watched(found: Path) -> Iterator[Mapping[str, str]]:
    """What to add to the environment of `meshnode` to have its nodes watched; fails at the end with the stacks that they wrote to `found`."""
    found.touch()
    yield {**customized(Path(__file__).parent), "DISK_WATCH_FILE": str(found)}
    assert not found.read_text(), found.read_text()[:10_000]
