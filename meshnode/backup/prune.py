"""Deletes old backups, and the files that no other backup needs.

Only files of backups that began a day ago or earlier go, and none that a backup may still be made from: the newest one is
always kept, with what it names, and so is for a week what a run has done that did not end, or goes on.

Where nobody looks on, age is counted from backup to backup, each step up to a bound. Else a clock that jumps ahead, or the first
good backup after a month of none, would take the whole history at once.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Final

from meshnode.backup.library import (
    AUDIT,
    BACKUP_ID,
    BACKUPS,
    CLUSTER,
    LISTS,
    PROGRESS,
    PROGRESS_MS,
    REPOSITORIES,
    Library,
    begun_ms,
    lines_of,
    run_of,
)
from meshnode.backup.manifest import Manifest, decode_repository
from meshnode.backup.storage import Storage, read_all
from meshnode.base.quick_dataclass import dataclass

UNFINISHED_MS: Final = 24 * 3_600_000
"""How long a backup may take before it notes how far it is."""
_BACKUP: Final = re.compile(rf"(?<![0-9A-Za-z])({BACKUP_ID})(?![0-9a-f])")
"""Finds the id of a backup, which is in the name of each file but the marker."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Pruned:
    """What went, or would go."""

    backups: tuple[str, ...]
    files: int
    size: int
    kept: tuple[str, ...]


async def prune_backups(
    storage: Storage, *, keep: int, keep_ms: int, now_ms: int, step_ms_max: int | None = None, is_dry_run: bool = False
) -> Pruned:
    """Keep the newest `keep` backups, and all that began in the last `keep_ms`; of the time from one to the next `step_ms_max` counts.

    Raises:
        StorageFailed: there are no backups, or nothing may be deleted. Corrupt: one that is to stay cannot be read, so it
            cannot be told what it needs.
    """
    library = Library(storage)
    await library.open()
    names = await library.names()
    ages_ms = {name: now_ms - await library.begun_ms(name) for name in names}
    counted_ms = ages_ms if step_ms_max is None else _by_steps(ages_ms, step_ms_max)
    kept = [name for number, name in enumerate(names) if number < max(keep, 1) or counted_ms[name] <= keep_ms]
    old = max((name for name in names if ages_ms[name] > UNFINISHED_MS), default="")
    needed: set[str] = set()
    lists: set[str] = set()
    for name in kept:
        manifest = await library.manifest(name)
        needed.update(_named(manifest))
        if manifest.repositories.file not in lists:
            lists.add(manifest.repositories.file)
            for repository in await library.repositories(manifest):
                needed.update(part.file for part in repository.parts)
    unfinished: set[str] = set()
    for note in await library.notes():
        run = run_of(note)
        if begun_ms(run) >= now_ms - PROGRESS_MS:
            unfinished.update({run} - set(names))
            needed.add(note)
            for line in lines_of(await read_all(storage, note)):
                needed.update(part.file for part in decode_repository(line, note).parts)
    gone = [f"{BACKUPS}{name}.json" for name in names if name not in kept]
    size = 0
    files = []
    for folder in (REPOSITORIES, LISTS, CLUSTER, AUDIT, PROGRESS):
        async for file in storage.list(folder):
            found = _BACKUP.search(file.name)
            if file.name in needed or found is None or found[1] in unfinished:
                continue
            if found[1] <= old or begun_ms(found[1]) < now_ms - UNFINISHED_MS:  # names in order are times in order
                files.append(file.name)
                size += file.size
    if not is_dry_run:
        await storage.delete(gone)  # first: a manifest must never name what is gone
        await storage.delete(files)
    return Pruned(
        backups=tuple(name for name in names if name not in kept), files=len(files), size=size, kept=tuple(kept)
    )


def _by_steps(ages_ms: Mapping[str, int], step_ms_max: int) -> dict[str, int]:
    """The ages of backups, which come newest first, with no step longer than that; none is older than by the clock."""
    counted_ms, sum_ms, newer_ms = {}, 0, 0
    for name, age_ms in ages_ms.items():
        sum_ms += min(max(age_ms - newer_ms, 0), step_ms_max)
        counted_ms[name], newer_ms = min(sum_ms, age_ms), age_ms
    return counted_ms


def _named(manifest: Manifest) -> Iterable[str]:
    return (stored.file for stored in (manifest.repositories, manifest.cluster, *manifest.audit))
