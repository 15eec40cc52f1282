"""Finds what keeps the event loop of a real node: steps of over 50 ms of processor time, each with the stack it was in.

environment(folder) --> settings of a node's process, which writes what it finds to a file in `folder`
read_stalls(folder) --> what all processes have found
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from tests.e2e.command import customized

FOLDER = "LOOP_WATCH_FOLDER"
"""Variable that has a process watched (`sitecustomize.py`)."""


@dataclass(frozen=True)
class Stall:
    """A callback that held the loop."""

    processor_ms: int
    callback: str
    stack: str

    def __str__(self) -> str:
        return f"{self.processor_ms} ms of processor time in {self.callback}\n{self.stack}"


def environment(folder: Path) -> Mapping[str, str]:
    """What to add to the environment of `meshnode` to have its nodes watched."""
    folder.mkdir(exist_ok=True)
    return {**customized(Path(__file__).parent), FOLDER: str(folder)}


def read_stalls(folder: Path) -> list[Stall]:
    """What was found so far, the longest first."""
    found = [Stall(**json.loads(line)) for file in folder.iterdir() for line in file.read_text().splitlines()]
    return sorted(found, key=lambda stall: -stall.processor_ms)
