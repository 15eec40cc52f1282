"""Makes a bare repository of its parts by stock git alone, as docs/BACKUP.md tells whoever has no meshnode, and compares it.

git init --bare; for each part: git fetch --prune PART '+refs/*:refs/*'; git symbolic-ref HEAD BRANCH
"""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from meshnode.backup.bundles import refs_digest
from meshnode.backup.manifest import SavedRepository, StoredPart
from meshnode.backup.storage import Storage
from meshnode.base.errors import Corrupt, MeshError
from meshnode.base.ids import RefName, RefValue
from meshnode.git.disk.files import on_disk
from meshnode.git.process.command import GitCommands
from meshnode.git.process.failure import lacks_space

GIT_MS: Final = 6 * 3_600_000
REFS_BYTES_MAX: Final = 256 << 20
_REF_NOT_WRITTEN: Final = "couldn't write '"
"""Git does not say why."""


class NoRoom(MeshError):
    """The directory to restore in does not take a repository, which says nothing of the backup."""


async def read_part(storage: Storage, part: StoredPart) -> AsyncIterator[bytes]:
    """A part's bytes. Raises Corrupt, before the last of them is handed out, where they are not what was stored."""
    size, checksum = 0, hashlib.sha256()
    held = b""
    async for chunk in storage.read(part.file):
        size += len(chunk)
        checksum.update(chunk)
        if held:
            yield held
        held = chunk
    if (size, checksum.hexdigest()) != (part.size, part.sha256):
        raise Corrupt("a part of the backup is damaged", file=part.file, size=size, expected=part.size)
    if held:
        yield held


class Rebuilder:
    """Repositories of parts, in a directory of its own."""

    def __init__(self, storage: Storage, git: GitCommands, directory: Path) -> None:
        self._storage = storage
        self._git = git
        self._directory = directory

    @asynccontextmanager
    async def rebuilt(self, saved: SavedRepository, parts: int) -> AsyncIterator[Path]:
        """A bare repository as it was with the first `parts` of its parts; it goes at the end.

        Raises:
            Corrupt: a part is damaged, or what comes out is not what was saved. FileMissing, StorageFailed, NoRoom.
        """
        with TemporaryDirectory(dir=self._directory, prefix="restore-") as place:
            path = Path(place) / "repository.git"
            await self._run(None, "init", "--quiet", "--bare", f"--object-format={saved.object_format}", str(path))
            bundle = Path(place) / "part.bundle"
            for part in saved.parts[:parts]:
                if part.file:
                    await self._download(part, bundle)
                    await self._run(
                        path, "fetch", "--quiet", "--prune", "--no-write-fetch-head", str(bundle), "+refs/*:refs/*"
                    )
            bundle.unlink(missing_ok=True)
            last = saved.parts[parts - 1]
            await self._run(path, "symbolic-ref", "HEAD", last.head)
            if refs_digest(await self.references(path), last.head) != last.refs_digest:
                raise Corrupt("what was restored has other references than were saved", repository=saved.name)
            yield path

    async def check(self, path: Path) -> None:
        """Have git look at every object and at what references lead to. Raises Corrupt."""
        done = await self._git.run(
            ["fsck", "--no-dangling", "--no-progress", "--connectivity-only"], git_dir=path, deadline_ms=GIT_MS
        )
        if done.returncode != 0:
            raise Corrupt("git fsck complains of what was restored", detail=_last_line(done.stderr + done.stdout))

    async def references(self, path: Path) -> dict[RefName, RefValue]:
        """All references of a repository, HEAD aside."""
        listed = await self._run(path, "for-each-ref", "--format=%(objectname) %(refname)")
        pairs = (line.partition(b" ") for line in listed.splitlines())
        return {RefName(name.decode("utf-8", "surrogateescape")): RefValue(oid.decode()) for oid, _, name in pairs}

    async def _download(self, part: StoredPart, path: Path) -> None:
        try:
            with path.open("wb") as file:
                async for chunk in read_part(self._storage, part):
                    await on_disk(file.write, chunk)
        except OSError as error:
            raise self._no_room(error.strerror or "") from error

    def _no_room(self, cause: str) -> NoRoom:
        return NoRoom("there is no room to restore a repository in", directory=str(self._directory), cause=cause)

    async def _run(self, git_dir: Path | None, *args: str) -> bytes:
        done = await self._git.run(args, git_dir=git_dir, deadline_ms=GIT_MS, stdout_bytes_max=REFS_BYTES_MAX)
        if done.returncode != 0:
            for line in done.stderr.decode(errors="replace").splitlines():
                if lacks_space(line) or _REF_NOT_WRITTEN in line:
                    raise self._no_room(line[:300])
            if git_dir is None:  # nothing of the backup was read yet
                raise self._no_room(_last_line(done.stderr))
            raise Corrupt("git cannot restore a part of the backup", command=args[0], detail=_last_line(done.stderr))
        return done.stdout


def _last_line(output: bytes) -> str:
    return (output.decode(errors="replace").strip().splitlines() or ["no reason given"])[-1][:300]
