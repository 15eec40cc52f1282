"""Lets git work on a foreign repository without obeying that repository's configuration.

    <views>/<id>/config         what of its settings counts for who serves it (`SERVED`), and nothing else
                 objects        -> the foreign one's        refs, packed-refs, shallow, reftable    the same
                 HEAD           leads nowhere

    GIT_DIR=foreign GIT_COMMON_DIR=view    git serves the repository; settings and hooks are looked for in the view
    GIT_DIR=view                           git reads its objects

Thus `include.path`, filters, hooks, aliases, remotes and credentials of a repository that somebody else configured are never
looked at. A view belongs to one state of the settings: when they change, or another repository is in its place, there is
another view, and nothing that was remembered for the old one counts.

Source: git(1) "GIT_COMMON_DIR", gitrepository-layout(5), `common_list` in git's path.c.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final
from weakref import WeakValueDictionary

from meshnode.base.errors import InvalidRequest
from meshnode.base.ids import PartitionId, RepositoryId
from meshnode.base.lru import LruCache
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.round import ReplicaKey
from meshnode.git.disk.files import on_disk, remove_tree
from meshnode.git.disk.layout import NO_HEAD
from meshnode.git.process.command import GitCommands
from meshnode.presence import is_taken
from meshnode.sidecar.foreign.settings import ForeignSettings

SERVED: Final = re.compile(
    r"core\.(?:repositoryformatversion|sharedrepository|logallrefupdates)"
    r"|receive\.(?:deny.*|fsckobjects|maxinputsize|hiderefs|advertiseatomic|advertisepushoptions)"
    r"|transfer\.(?:fsckobjects|hiderefs)"
    r"|uploadpack\.(?:hiderefs|allow.*)"
    r"|http\.(?:receivepack|uploadpack)"
    r"|fsck\.(?!skiplist)[^.]*|receive\.fsck\.(?!skiplist)[^.]*"
    r"|extensions\.(?!partialclone|worktreeconfig|relativeworktrees|noop).*"
)
"""Settings that decide what clients may do, and how files are written. An extension that git does not know makes it refuse."""
LINKED: Final = ("objects", "refs", "packed-refs", "shallow", "reftable")
VIEWS_KEPT: Final = 100_000
_HOME: Final = PartitionId(0)


@dataclass(frozen=True, kw_only=True, slots=True)
class View:
    """A foreign repository as git is to see it."""

    key: ReplicaKey
    """What is remembered of its objects is remembered for this key."""
    git_dir: Path
    """The foreign repository."""
    place: Path
    """The view's own directory."""
    settings: Mapping[str, str]
    """Settings of git that count, by name in lower case; the last value of each."""
    others: frozenset[str] = frozenset()
    """Names of the settings that do not."""

    @property
    def environment(self) -> dict[str, str]:
        """For a git process that works on `git_dir`."""
        return {"GIT_COMMON_DIR": str(self.place)}

    @property
    def object_format(self) -> str:
        """`sha1` or `sha256`."""
        return self.settings.get("extensions.objectformat", "sha1")

    @property
    def is_in_files(self) -> bool:
        """Whether references are files; else git alone can read them."""
        return self.settings.get("extensions.refstorage", "files") == "files"


class Views:
    """Makes views below a directory of its own."""

    def __init__(self, directory: Path, commands: GitCommands) -> None:
        """What an earlier process left in `directory` is removed."""
        self._directory = directory.absolute()
        self._settings = ForeignSettings(commands)
        self._known: LruCache[RepositoryId, View] = LruCache(VIEWS_KEPT, weigh=lambda _key, _view: 1)
        self._making: WeakValueDictionary[RepositoryId, asyncio.Lock] = WeakValueDictionary()
        remove_tree(self._directory)
        self._directory.mkdir(parents=True, mode=0o700)

    def repository(self, key: ReplicaKey) -> Path:
        """The git directory from which objects are read."""
        return self._directory / key.repository

    async def open(self, git_dir: Path) -> View:
        """The view of the repository at an absolute path, as it is now.

        Raises:
            Corrupt: its configuration cannot be read. InvalidRequest: there is none, or this git cannot serve it.
        """
        found = await on_disk(identity_of, git_dir)
        known = self._known.get(found)
        if known is not None:
            return known
        lock = self._making.setdefault(found, asyncio.Lock())
        async with lock:
            known = self._known.get(found)
            if known is None:
                known = await self._make(found, git_dir)
                self._known.put(found, known)
            return known

    async def _make(self, identity: RepositoryId, git_dir: Path) -> View:
        found = await self._settings.read(git_dir)
        settings = [pair for pair in found if SERVED.fullmatch(pair[0])]
        key = ReplicaKey(_HOME, identity)
        place = self.repository(key)
        await on_disk(_make_view, place, git_dir, settings)
        others = frozenset(name for name, _ in found) - {name for name, _ in settings}
        return View(key=key, git_dir=git_dir, place=place, settings=dict(settings), others=others)


def identity_of(git_dir: Path) -> RepositoryId:
    """Names the repository that is there now, with its settings and what it borrows objects from.

    Raises InvalidRequest where there is none.
    """
    facts = [os.fsencode(git_dir.absolute())]
    for name in ("config", "objects/info/alternates"):
        try:
            found = os.stat(git_dir / name)  # noqa: PTH116 - as quick as it gets: asked for every request
        except FileNotFoundError:
            facts.append(b"-")
        except OSError as error:
            raise InvalidRequest("the repository cannot be read by this user", detail=error.strerror) from error
        else:
            facts.append(b"%d %d %d %d" % (found.st_dev, found.st_ino, found.st_size, found.st_ctime_ns))
    return RepositoryId(hashlib.sha256(b"\0".join(facts)).hexdigest()[:32])


def format_settings(settings: list[tuple[str, str]]) -> str:
    """The text of a configuration file; the repository is bare in it, whatever the foreign one says."""
    lines = ["[core]", "\tbare = true"]
    for name, value in settings:
        section, _, rest = name.partition(".")
        subsection, _, key = rest.rpartition(".")
        lines.append(f'[{section} "{subsection}"]' if subsection else f"[{section}]")
        quoted = value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
        lines.append(f'\t{key} = "{quoted}"')
    return "\n".join(lines) + "\n"


def _make_view(place: Path, git_dir: Path, settings: list[tuple[str, str]]) -> None:
    place.mkdir(exist_ok=True)
    for name in LINKED:
        if not is_taken(place / name):
            (place / name).symlink_to(git_dir.absolute() / name)
    (place / "HEAD").write_text(NO_HEAD)
    (place / "config").write_text(format_settings(settings))
