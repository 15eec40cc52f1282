"""A directory as a storage: a file gets its name when its bytes are durable, and is for its user alone."""

from __future__ import annotations

import asyncio
import errno
import os
import secrets
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final, ParamSpec, TypeVar

from meshnode.backup.storage import FileMissing, StorageFailed, StoredFile
from meshnode.git.disk import durable
from meshnode.git.disk.threads import finish_once_begun
from meshnode.presence import paths_in

P = ParamSpec("P")
T = TypeVar("T")

UNFINISHED: Final = ".unfinished"
"""Folder of files that are being written; what a killed process left there is nobody's."""
LEFT_S: Final = 86_400
"""Age from which on such a file is deleted: nobody writes one for a day without a pause."""
CHUNK_BYTES: Final = 1 << 20
SMALL_BYTES: Final = 256 << 10
"""A file up to this size is written in one go, in one visit of another thread."""

_OF_THE_DISK: Final = "lost+found"
"""At the top of a file system; only root may look into it."""
_ADVICE: Final = {
    errno.EACCES: "let the user that runs this write there, or name another directory",
    errno.EPERM: "let the user that runs this write there, or name another directory",
    errno.EROFS: "name a directory that can be written to",
    errno.ENOSPC: "make room, or delete old backups with `meshnode backup prune`",
    errno.EDQUOT: "make room, or delete old backups with `meshnode backup prune`",
    errno.ENOTDIR: "name a directory",
}


class DirectoryStorage:
    """Implements `Storage` with plain files."""

    def __init__(self, root: Path) -> None:
        self._root = root

    @property
    def url(self) -> str:
        """The path."""
        return str(self._root)

    async def put(self, name: str, chunks: AsyncIterator[bytes]) -> None:
        """Write beside, sync, rename."""
        new = _NewFile(self._root / UNFINISHED / secrets.token_hex(8))
        waiting: list[bytes] = []
        size = 0
        try:
            async for chunk in chunks:
                waiting.append(chunk)
                size += len(chunk)
                if size >= SMALL_BYTES:
                    await self._in_thread(new.append, waiting)
                    waiting, size = [], 0
            await self._in_thread(new.finish, waiting, self._root / name, self._root)
        finally:
            new.drop()

    async def read(self, name: str) -> AsyncIterator[bytes]:
        """The file in chunks of 1 MiB."""
        with self._errors(name):
            file = (self._root / name).open("rb", buffering=0)
        with file:
            while True:
                with self._errors(name):
                    chunk = await asyncio.to_thread(file.read, CHUNK_BYTES)
                if not chunk:
                    return
                yield chunk

    async def list(self, folder: str = "") -> AsyncIterator[StoredFile]:
        """All files below the folder."""
        for file in await self._in_thread(lambda: [*self._walk(self._root / folder)]):
            yield file

    async def delete(self, names: Sequence[str]) -> None:
        """Unlink them, the folders that are empty then, and what killed processes left long ago."""
        await self._in_thread(self._delete, names)

    async def _in_thread(self, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        with self._errors(""):
            return await finish_once_begun(asyncio.to_thread(work, *args, **kwargs))

    def _walk(self, folder: Path) -> Iterator[StoredFile]:
        for place, folders, files in os.walk(folder, onerror=_fail):
            folders[:] = [name for name in folders if name not in {UNFINISHED, _OF_THE_DISK}]
            for name in files:
                path = Path(place, name)
                yield StoredFile(path.relative_to(self._root).as_posix(), path.stat().st_size)

    def _delete(self, names: Sequence[str]) -> None:
        for left in paths_in(self._root / UNFINISHED):
            if left.stat().st_mtime < time.time() - LEFT_S:
                left.unlink(missing_ok=True)
        for name in names:
            path = self._root / name
            path.unlink(missing_ok=True)
            for folder in path.relative_to(self._root).parents[:-1]:
                try:
                    (self._root / folder).rmdir()
                except OSError:
                    break  # there is something else in it

    @contextmanager
    def _errors(self, name: str) -> Iterator[None]:
        try:
            yield
        except FileNotFoundError as error:
            raise FileMissing(
                "the storage lacks a file",
                storage=self.url,
                file=name,
                advice="`meshnode backup verify` names what is damaged; the next backup begins anew where it must",
            ) from error
        except OSError as error:
            advice = _ADVICE.get(error.errno or 0, "check the directory and its disk")
            raise StorageFailed("the storage failed", storage=self.url, cause=error.strerror, advice=advice) from error


class _NewFile:
    """A file that has no name of its own yet. Its methods may block."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._file = -1

    def append(self, chunks: Sequence[bytes]) -> None:
        """Write more of it."""
        if self._file < 0:
            self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._file = os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        for chunk in chunks:
            left = memoryview(chunk)
            while left:
                left = left[os.write(self._file, left) :]
        durable.begin_sync(self._file, self._path, 0, 0)  # all at the end would keep the disk from everybody else

    def finish(self, chunks: Sequence[bytes], path: Path, root: Path) -> None:
        """Write the rest, and give it its name when all of it is durable."""
        self.append(chunks)
        os.fsync(self._file)
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._path.rename(path)
        self._close()
        _sync_names(path.parent, root)

    def drop(self) -> None:
        """Forget a file that was not finished. Idempotent."""
        if self._file >= 0:
            self._close()
            self._path.unlink(missing_ok=True)

    def _close(self) -> None:
        os.close(self._file)
        self._file = -1


def _fail(error: OSError) -> None:
    if not isinstance(error, FileNotFoundError):  # a folder that nothing was put into yet
        raise error


def _sync_names(folder: Path, root: Path) -> None:
    """Make a new name durable, and those of the folders that lead to it."""
    for place in (folder, *folder.parents):
        descriptor = os.open(place, os.O_RDONLY | os.O_CLOEXEC)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
        if place == root:
            return
