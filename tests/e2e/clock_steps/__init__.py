"""Sets the time of day of single nodes, and of the programs that they start, while they run (`sitecustomize.py`)."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from tests.e2e.command import customized

FOLDER = "CLOCK_STEPS_FOLDER"


def environment(folder: Path) -> Mapping[str, str]:
    """What to add to the environment of `meshnode` for that."""
    folder.mkdir(exist_ok=True)
    return {**customized(Path(__file__).parent), FOLDER: str(folder)}


def set_ahead(folder: Path, pid: int, seconds: int) -> None:
    """Put a process's clock so far ahead of the machine's."""
    (folder / "new").write_text(str(seconds))
    (folder / "new").rename(folder / str(pid))
