"""Has git read the configuration of foreign repositories; those of one server mostly have the same text, which is read once.

Source: git-config(1).
"""

from __future__ import annotations

from pathlib import Path
from typing import Final, TypeAlias

from meshnode.base.errors import Corrupt
from meshnode.base.lru import LruCache
from meshnode.git.disk.files import on_disk
from meshnode.git.process.command import GitCommands
from meshnode.presence import is_file, is_there

SHORT_BYTES_MAX: Final = 4 << 10
"""Longest text that is remembered; a longer one names remotes or branches, and is no other repository's."""
TEXTS_KEPT: Final = 256

Settings: TypeAlias = tuple[tuple[str, str], ...]


class ForeignSettings:
    """What git made of the texts that it has seen."""

    def __init__(self, commands: GitCommands) -> None:
        self._commands = commands
        self._known: LruCache[bytes, Settings] = LruCache(TEXTS_KEPT)

    async def read(self, git_dir: Path) -> Settings:
        """All settings in order, by names in lower case; what the file includes is not read. Raises Corrupt."""
        text = await on_disk(_short_text, git_dir / "config")
        if text is None:
            return await self._ask_git(git_dir, None)
        settings = self._known.get(text) if text else ()
        if settings is None:
            settings = await self._ask_git(git_dir, text)
            self._known.put(text, settings)
        return settings

    async def _ask_git(self, git_dir: Path, text: bytes | None) -> Settings:
        """The settings of `text`, since the file may have changed by now; None: of the file."""
        source = str(git_dir / "config") if text is None else "-"
        done = await self._commands.run(
            ["config", "--file", source, "--no-includes", "--null", "--list"], git_dir=None, stdin=text or b""
        )
        if done.returncode != 0:
            lines = done.stderr.decode(errors="replace").strip().splitlines() or [""]
            detail = lines[-1].replace(str(git_dir), "the repository")
            detail = detail.replace("standard input", "file the repository/config")
            raise Corrupt("the repository's configuration cannot be read", detail=detail[:200])
        pairs = [record.decode(errors="replace").partition("\n") for record in done.stdout.split(b"\0") if record]
        return tuple((name.lower(), value if is_set else "true") for name, is_set, value in pairs)


def _short_text(path: Path) -> bytes | None:
    """What a short plain file holds, b"" where there is none; None: git is to open it, and to say what is wrong with it."""
    try:
        if not is_file(path):
            return None if is_there(path) else b""
        with path.open("rb") as file:
            text = file.read(SHORT_BYTES_MAX + 1)
    except OSError:
        return None
    return text if len(text) <= SHORT_BYTES_MAX else None
