"""Finds bare repositories below a directory, and the names that people have for them.

    FolderPlaces   the folders are the names: team/app.git is team/app. Gitea, Gogs, soft-serve, `git init --bare`
    ListedPlaces   a file names them: GitLab's @hashed/6b/86/6b86b273.git, Bitbucket's repositories/17

Nothing is remembered of the folders: another program makes, renames and removes them. A listing comes in byte order of
names, so that it can go on after any of them.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Iterator
from pathlib import Path, PurePosixPath
from typing import Final, Protocol

from meshnode.base.errors import Hindered, InvalidRequest
from meshnode.base.quick_dataclass import dataclass
from meshnode.base.repository_names import PARTS_MAX
from meshnode.base.texts import read_text
from meshnode.presence import is_directory, is_taken

GIT: Final = ".git"
LIST_BYTES_MAX: Final = 256 << 20
"""Longest list of repositories that is read: some million of them."""

OnUnreadable = Callable[[Path, OSError], None]
"""Told of a folder that cannot be looked into, and why."""


@dataclass(frozen=True, slots=True)
class Place:
    """A repository that was found."""

    name: str
    """Name as its folder or the list has it; it may be none that a cluster takes."""
    path: Path


class Places(Protocol):
    """Where repositories lie. Every method reads the disk."""

    def find(self, name: str) -> Place | None:
        """The repository of that name, None where there is none. Raises OSError."""
        ...

    def walk(self, *, prefix: str = "", after: str = "", on_unreadable: OnUnreadable = ...) -> Iterator[Place]:
        """Repositories whose names start with `prefix` and sort after `after`, in byte order."""
        ...


def storage_failed(error: OSError) -> Hindered:
    """The refusal of what needs to know what is there."""
    return Hindered("the old storage cannot be read", cause=error.strerror)


def _pass_over(_path: Path, error: OSError) -> None:
    """Leave out what is gone or another user's, as `lost+found` is. Raises Hindered: else a part would pass for the whole."""
    if error.errno not in {errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.EACCES, errno.EPERM}:
        raise storage_failed(error) from error


@dataclass(frozen=True, slots=True)
class _Search:
    """What a walk is to find."""

    prefix: str
    after: str
    on_unreadable: OnUnreadable

    def may_be_below(self, folder: str) -> bool:
        """Whether names that begin with `folder`, which ends in a slash, may be wanted."""
        is_wanted = folder.startswith(self.prefix) or self.prefix.startswith(folder)
        return is_wanted and (folder > self.after or self.after.startswith(folder))


class FolderPlaces:
    """Repositories named by their folders. Implements `Places`."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def find(self, name: str) -> Place | None:
        """The repository of that name."""
        found = next((path for path in (self._root / f"{name}{GIT}", self._root / name) if is_repository(path)), None)
        return None if found is None else Place(name, found)

    def walk(self, *, prefix: str = "", after: str = "", on_unreadable: OnUnreadable = _pass_over) -> Iterator[Place]:
        """Repositories in byte order of names."""
        yield from self._walk(self._root, "", _Search(prefix, after, on_unreadable))

    def _walk(self, folder: Path, above: str, search: _Search) -> Iterator[Place]:
        found: list[tuple[str, Path, bool]] = []
        try:
            entries = [entry.name for entry in os.scandir(folder) if entry.is_dir()]
        except OSError as error:
            search.on_unreadable(folder, error)
            return
        for entry in entries:
            path = folder / entry
            name = above + entry
            try:
                is_one = is_repository(path)
            except OSError as error:
                if not entry.startswith("."):
                    search.on_unreadable(path, error)
                continue
            if is_one:
                found.append((name.removesuffix(GIT), path, True))
            elif not entry.startswith(".") and above.count("/") < PARTS_MAX:  # .snapshot, .trash
                found.append((f"{name}/", path, False))
        for name, path, is_found in sorted(found, key=lambda one: os.fsencode(one[0])):
            if is_found:
                if name > search.after and name.startswith(search.prefix):
                    yield Place(name, path)
            elif search.may_be_below(name):
                yield from self._walk(path, name, search)


class ListedPlaces:
    """Repositories that a file names. Implements `Places`.

    A line is the folder, below the directory and with or without .git, then a comma or a tab, then the name:

        @hashed/6b/86/6b86b273ff34fce1,group/project
    """

    def __init__(self, root: Path, file: Path) -> None:
        self._root = root
        self._file = file
        self._read: tuple[tuple[int, ...], dict[str, str]] | None = None

    def find(self, name: str) -> Place | None:
        """The repository of that name. Raises InvalidRequest: the file cannot be read."""
        folder = self._folders().get(name)
        path = None if folder is None else self._path_of(folder)
        return None if path is None else Place(name, path)

    def walk(self, *, prefix: str = "", after: str = "", on_unreadable: OnUnreadable = _pass_over) -> Iterator[Place]:
        """Repositories in byte order of names. Raises InvalidRequest: the file cannot be read."""
        for name, folder in sorted(self._folders().items(), key=lambda item: item[0].encode()):
            if name <= after or not name.startswith(prefix):
                continue
            try:
                path = self._path_of(folder)
            except OSError as error:
                on_unreadable(self._root / folder, error)
                continue
            if path is None:
                on_unreadable(
                    self._root / folder, OSError(errno.ENOENT, f"the list names it {name}, and no repository is there")
                )
            else:
                yield Place(name, path)

    def _path_of(self, folder: str) -> Path | None:
        return next(
            (path for path in (self._root / f"{folder}{GIT}", self._root / folder) if is_repository(path)), None
        )

    def _folders(self) -> dict[str, str]:
        """Folders by name, read again whenever the file is another one."""
        try:
            state = self._file.stat()
            seen = (state.st_dev, state.st_ino, state.st_size, state.st_mtime_ns, state.st_ctime_ns)
            if self._read is None or self._read[0] != seen:
                if state.st_size > LIST_BYTES_MAX:
                    raise InvalidRequest("the list of names is too long", bytes_max=LIST_BYTES_MAX)
                self._read = seen, parse_list(read_text(self._file))
        except OSError as error:
            raise InvalidRequest("the list of names cannot be read", detail=str(error)[:200]) from error
        return self._read[1]


def parse_list(text: str) -> dict[str, str]:
    """Folders by name. Raises InvalidRequest: a line is none, or a name comes twice."""
    folders: dict[str, str] = {}
    for number, line in enumerate(text.splitlines(), 1):
        if not line.strip() or line.startswith("#"):
            continue
        folder, separator, name = line.partition("\t" if "\t" in line else ",")
        folder, name = folder.strip().strip('"').removesuffix(GIT), name.strip().strip('"').removesuffix(GIT)
        path = PurePosixPath(folder)
        if not separator or not folder or not name or path.is_absolute() or ".." in path.parts:
            raise InvalidRequest("a line of the list of names must be FOLDER,NAME with a folder below it", line=number)
        if name in folders:
            raise InvalidRequest("the list has a name twice", line=number, name=name[:100])
        folders[name] = folder
    return folders


def is_repository(path: Path) -> bool:
    """Whether a directory looks like a bare repository; git asks for the same three. Raises OSError."""
    try:
        has_head = is_taken(path / "HEAD")
    except OSError as error:
        if error.errno != errno.ENAMETOOLONG:  # a long name with ".git" behind it
            raise
        return False
    return has_head and is_directory(path / "objects") and is_directory(path / "refs")
