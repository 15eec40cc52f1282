"""Lists the objects of some packs with their paths, by which `git pack-objects` finds the versions of a file.

    cat-file, shown these packs alone -> their objects      diff-tree, shown the replica -> where each commit has put what it brings

Left to itself, git walks through all that the new trees name, and reads the directory of packs anew for each directory that has not
changed. In the tree of a real project that is nine tenths of a combination of small commits.

Source: git-diff-tree(1) "RAW OUTPUT FORMAT" and "DIFF FORMAT FOR MERGES"; git-pack-objects(1).
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Callable
from functools import partial
from itertools import compress
from pathlib import Path
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import Corrupt, MeshError, TooLarge
from meshnode.git.process.command import GitCommands
from meshnode.git.process.priority import standing_back
from meshnode.git.process.queries import PLAIN
from meshnode.git.process.running import GitProcess

log = logging.getLogger("meshnode.git")

NAMED_MAX: Final = 200_000
"""Most objects that are worth asking about: each takes some 200 bytes of the node's memory meanwhile."""
MEMORY_BYTES_MAX: Final = 256 << 20
"""Of git, which holds all that one commit changes: a few trees can name a billion paths."""
BYTES_PER_OBJECT: Final = 4_000
"""What git may say for each object; thirty times the usual. More is said of commits that move large directories about."""
DEADLINE_MS: Final = 600_000
_ROOM_BYTES: Final = 4 << 20
"""The same beside that, however few the objects are."""
_PATH_BYTES: Final = 32
"""Git sorts by the last sixteen that are no white space."""
_PIECE_BYTES: Final = 64 << 10
"""Taken apart on the loop, in about a millisecond."""
_LIST: Final = (
    "cat-file",
    "--batch-all-objects",
    "--unordered",
    "--buffer",
    "--batch-check=%(objectname) %(objecttype)",
)
_CHANGES: Final = ("diff-tree", "--stdin", "-r", "-t", "-c", "--raw", "--root", "--no-commit-id", "--no-renames")
_CHANGE: Final = re.compile(rb" ([0-9a-f]+) [A-Z]+\t([^\n]*)")


async def name_objects(commands: GitCommands, git_dir: Path, objects: Path, niceness: int) -> bytes:
    """What `git pack-objects` is to be told of all packs in `objects`, which are some of a replica's; nothing where git cannot say."""
    start = partial(commands.open, git_dir=git_dir, deadline_ms=DEADLINE_MS)
    listed = _Listed()
    try:
        async with await start(_LIST, environment={**PLAIN, "GIT_OBJECT_DIRECTORY": str(objects)}) as process:
            await _read(process, niceness, listed.add)
        if listed.commits:
            async with await start(_CHANGES, environment=PLAIN) as process:
                process.limit_memory(MEMORY_BYTES_MAX)
                process.feed(b"\n".join([*listed.commits, b""]))
                await _read(process, niceness, listed.name)
    except MeshError as error:
        log.info("objects_not_named", extra={"repository": git_dir.name, "cause": str(error)})
        return b""
    return await in_background(len(listed.paths), listed.format)


class _Listed:
    """Objects in the order of their packs, the newest pack first."""

    def __init__(self) -> None:
        self.paths: Final[dict[bytes, bytes]] = {}
        self.commits: Final[list[bytes]] = []
        self._room = _ROOM_BYTES

    def add(self, lines: bytes) -> None:
        """Take some lines of `cat-file`."""
        words = lines.split()
        self.paths.update(dict.fromkeys(words[::2], b""))
        self.commits.extend(compress(words[::2], map(b"commit".__eq__, words[1::2])))
        self._room += BYTES_PER_OBJECT * len(words) // 2

    def name(self, lines: bytes) -> None:
        """Take some lines of `diff-tree`. Raises TooLarge."""
        self._room -= len(lines)
        if self._room < 0:
            raise TooLarge("commits change far more than they bring")
        self.paths.update([(oid, path[-_PATH_BYTES:]) for oid, path in _CHANGE.findall(lines) if oid in self.paths])

    def format(self) -> bytes:
        """A line for each."""
        return b"".join([b"%b %b\n" % one for one in self.paths.items()])


async def _read(process: GitProcess, niceness: int, take: Callable[[bytes], None]) -> None:
    """Hand on all that git says, some whole lines at a time. Raises MeshError."""
    rest = b""
    with standing_back(process, niceness):
        while piece := await process.read_bulk(_PIECE_BYTES):
            lines, _, rest = (rest + piece).rpartition(b"\n")
            if len(rest) > _PIECE_BYTES:
                raise TooLarge("a path is too long")
            take(lines)
            await asyncio.sleep(0)
    if await process.wait() != 0:
        raise Corrupt("git cannot read all objects", complaint=process.stderr_tail.strip()[-300:])
