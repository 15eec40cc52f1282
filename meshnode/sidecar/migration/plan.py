"""Plans a migration: every repository of a directory, what will become of it, and how long all of it may take."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Final

from meshnode.backup.workers import for_each
from meshnode.base.quick_dataclass import dataclass
from meshnode.git.disk.files import on_disk
from meshnode.git.process.command import GitCommands
from meshnode.sidecar.foreign.places import Place, Places
from meshnode.sidecar.foreign.view import Views
from meshnode.sidecar.migration.survey import Note, Survey, Surveyor, families, second_names

AT_ONCE: Final = 8
"""Looks at repositories at once: each is some processes of git that wait for the disk."""
EACH_MS: Final = 150
"""What a repository costs beside its bytes: it is created, compared and switched."""


@dataclass(frozen=True, kw_only=True)
class Plan:
    """What a migration would do."""

    families: tuple[tuple[Survey, ...], ...]
    """Repositories that stay together, lenders of objects first."""
    unreadable: tuple[tuple[Path, str], ...]
    """Folders that could not be looked into, and why."""

    @property
    def surveys(self) -> list[Survey]:
        """All repositories."""
        return [survey for family in self.families for survey in family]

    @property
    def movable(self) -> list[Survey]:
        """Repositories that would move."""
        return [survey for survey in self.surveys if survey.is_movable]

    def time_ms(self, bytes_per_s: int) -> int:
        """How long the copying takes at that rate, one after the other."""
        moving = self.movable
        return len(moving) * EACH_MS + sum(survey.size_bytes for survey in moving) * 1_000 // bytes_per_s


async def make_plan(places: Places, commands: GitCommands, on_looked: Callable[[int, int], None]) -> Plan:
    """Look at every repository; `on_looked` is told how many were looked at, of how many. Writes nothing there."""
    unreadable: list[tuple[Path, str]] = []
    found = await on_disk(
        lambda: list(places.walk(on_unreadable=lambda path, why: unreadable.append((path, why.strerror or str(why)))))
    )
    seconds = await on_disk(second_names, found)
    surveys: list[Survey] = []
    with tempfile.TemporaryDirectory(prefix="meshnode-plan-") as scratch:
        surveyor = Surveyor(Views(Path(scratch) / "views", commands), commands)

        async def look(place: Place) -> None:
            surveys.append(await surveyor.look(place))
            on_looked(len(surveys), len(found) - len(seconds))

        await for_each([place for place in found if place.name not in seconds], look, at_once=AT_ONCE)
    surveys.sort(key=lambda survey: os.fsencode(survey.place.name))
    alone = [[Survey(place=place, notes=(seconds[place.name],))] for place in found if place.name in seconds]
    return Plan(families=tuple(map(tuple, [*families(surveys), *alone])), unreadable=tuple(unreadable))


def fate_of(survey: Survey) -> str:
    """`moves` or `stays`."""
    return "moves" if survey.is_movable else "stays"


def words_of(notes: tuple[Note, ...]) -> str:
    """All notes in one line."""
    return "; ".join(note.text for note in notes)
