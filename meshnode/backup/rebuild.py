"""Makes a bare repository of its parts by stock git, and compares it.

    git init --bare; for each part: git bundle unbundle PART, whose references become packed-refs; git symbolic-ref HEAD BRANCH

`git fetch`, which docs/BACKUP.md gives people, makes the same with a file for each reference: minutes and gigabytes where they are many.
"""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from meshnode.backup.bundles import REFS_BYTES_MAX, refs_digest
from meshnode.backup.manifest import SavedRepository, StoredPart
from meshnode.backup.storage import Storage
from meshnode.base.errors import Corrupt, MeshError
from meshnode.base.ids import ObjectId, RefName, RefValue
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.refs import RefEdit
from meshnode.git.disk.files import on_disk
from meshnode.git.process.command import GitCommands
from meshnode.git.process.failure import lacks_space
from meshnode.git.protocol.send_pack import format_commands
from meshnode.git.read.contents import bundle_header

GIT_MS: Final = 6 * 3_600_000
CHUNK_BYTES: Final = 1 << 20
_IN_FILES: Final = {"GIT_DEFAULT_REF_FORMAT": "files"}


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


@dataclass(frozen=True, slots=True)
class Rebuilt:
    """A repository that was put together, and how it is sent to a cluster. What is sent raises Corrupt."""

    git: GitCommands
    path: Path
    object_format: str
    references: Mapping[RefName, RefValue]
    """HEAD aside."""

    def bundle(self, references: Mapping[RefName, RefValue]) -> AsyncIterator[bytes]:
        """A bundle of some of its references."""
        header = bundle_header([(name, ObjectId(oid)) for name, oid in references.items()], (), self.object_format)
        return self._with_pack(header, references.values(), ())

    def push(self, edits: Sequence[RefEdit], there: Mapping[RefName, RefValue]) -> AsyncIterator[bytes]:
        """The request that brings more of them to a copy which has those `there`."""
        wanted = [edit.new for edit in edits if edit.new is not None]
        return self._with_pack(format_commands(edits, self.object_format), wanted, there.values())

    async def _with_pack(self, before: bytes, wanted: Iterable[str], known: Iterable[str]) -> AsyncIterator[bytes]:
        yield before
        revisions = "".join([*(f"{oid}\n" for oid in wanted), *(f"^{oid}\n" for oid in known)])
        args = ["pack-objects", "--revs", "--stdout", "--delta-base-offset", "-q"]
        async with await self.git.open(args, git_dir=self.path, deadline_ms=GIT_MS) as process:
            with suppress(BrokenPipeError):  # its exit code says why
                await process.write(revisions.encode())
            await process.close_stdin()
            while chunk := await process.read_bulk(CHUNK_BYTES):
                yield chunk
            if await process.wait() != 0:
                raise Corrupt("git cannot pack what was restored", detail=process.stderr_tail[-300:])


class Rebuilder:
    """Repositories of parts, in a directory of its own."""

    def __init__(self, storage: Storage, git: GitCommands, directory: Path) -> None:
        self._storage = storage
        self._git = git
        self._directory = directory

    @asynccontextmanager
    async def rebuilt(self, saved: SavedRepository, parts: int) -> AsyncIterator[Rebuilt]:
        """A bare repository as it was with the first `parts` of its parts; it goes at the end.

        Raises:
            Corrupt: a part is damaged, or what comes out is not what was saved. FileMissing, StorageFailed, NoRoom.
        """
        with TemporaryDirectory(dir=self._directory, prefix="restore-") as place:
            path = Path(place) / "repository.git"
            await self._run(None, "init", "--quiet", "--bare", f"--object-format={saved.object_format}", str(path))
            bundle = Path(place) / "part.bundle"
            for part in saved.parts[:parts]:
                listed = b""
                if part.file:
                    await self._download(part, bundle)
                    listed = await self._run(path, "bundle", "unbundle", str(bundle))
                await self._set_references(path, listed)
            bundle.unlink(missing_ok=True)
            last = saved.parts[parts - 1]
            await self._run(path, "symbolic-ref", "HEAD", last.head)
            references = await self._references(path)
            if refs_digest(references, last.head) != last.refs_digest:
                raise Corrupt("what was restored has other references than were saved", repository=saved.name)
            yield Rebuilt(self._git, path, saved.object_format, references)

    async def check(self, path: Path) -> None:
        """Have git look at every object and at what references lead to. Raises Corrupt."""
        done = await self._git.run(
            ["fsck", "--no-dangling", "--no-progress", "--connectivity-only"], git_dir=path, deadline_ms=GIT_MS
        )
        if done.returncode != 0:
            raise Corrupt("git fsck complains of what was restored", detail=_last_line(done.stderr + done.stdout))

    async def _references(self, path: Path) -> dict[RefName, RefValue]:
        listed = await self._run(path, "for-each-ref", "--format=%(objectname) %(refname)")
        pairs = (line.partition(b" ") for line in listed.splitlines())
        return {RefName(name.decode("utf-8", "surrogateescape")): RefValue(oid.decode()) for oid, _, name in pairs}

    async def _set_references(self, path: Path, listed: bytes) -> None:
        """Have the repository's references be those that git has listed of a bundle."""
        lines = [line for line in listed.splitlines(keepends=True) if not line.endswith(b" HEAD\n")]
        try:
            await on_disk((path / "packed-refs").write_bytes, b"".join(lines))
        except MeshError as error:
            raise self._no_room(str(error)) from error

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
        done = await self._git.run(
            args, git_dir=git_dir, environment=_IN_FILES, deadline_ms=GIT_MS, stdout_bytes_max=REFS_BYTES_MAX
        )
        if done.returncode != 0:
            for line in done.stderr.decode(errors="replace").splitlines():
                if lacks_space(line):
                    raise self._no_room(line[:300])
            if git_dir is None:  # nothing of the backup was read yet
                raise self._no_room(_last_line(done.stderr))
            raise Corrupt("git cannot restore a part of the backup", command=args[0], detail=_last_line(done.stderr))
        return done.stdout


def _last_line(output: bytes) -> str:
    return (output.decode(errors="replace").strip().splitlines() or ["no reason given"])[-1][:300]
