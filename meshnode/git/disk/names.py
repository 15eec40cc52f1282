"""Finds files by many patterns at once: each directory is read one time, and none that is not there is asked for.

`Path.glob` costs a dozen system calls and paths for each pattern; a replica's first look has two dozen patterns.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from pathlib import Path

_Entries = dict[str, os.DirEntry[str]]


def find_names(top: Path, patterns: Iterable[str]) -> list[Path]:
    """What is below `top` and matches a pattern, as `Path.glob` has them; `**` follows no link. Raises OSError."""
    read: dict[str, _Entries] = {}
    return [Path(path) for pattern in patterns for path in _matching(str(top), pattern.split("/"), read)]


def _matching(directory: str, parts: Sequence[str], read: dict[str, _Entries]) -> Iterator[str]:
    if directory not in read:
        read[directory] = _entries(directory)
    entries, part, rest = read[directory], parts[0], parts[1:]
    if part == "**":
        yield from _matching(directory, rest, read)
        for entry in entries.values():
            if entry.is_dir(follow_symlinks=False):
                yield from _matching(entry.path, parts, read)
        return
    start = part.partition("*")[0].partition("?")[0]  # patterns with an id in them are seldom compiled then
    for name, entry in entries.items():
        if name.startswith(start) and fnmatchcase(name, part):
            yield from _matching(entry.path, rest, read) if rest else (entry.path,)


def _entries(directory: str) -> _Entries:
    try:
        with os.scandir(directory) as entries:
            return {entry.name: entry for entry in entries}
    except (FileNotFoundError, NotADirectoryError):
        return {}
