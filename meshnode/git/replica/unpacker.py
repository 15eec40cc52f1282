"""Makes import sources of archives of bare repositories.

    upload -> a file -> objects and references of it, by name (`archive.py`, in a process of its own) -> pack

The objects are checked like those of a push.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Iterable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import InvalidRequest, beyond_limit
from meshnode.base.ids import (
    ObjectId,
    PartitionId,
    RefName,
    RepositoryId,
)
from meshnode.config import PushSettings
from meshnode.core.round import ReplicaKey
from meshnode.git.disk.files import disk_errors, on_disk, remove_tree
from meshnode.git.process.failure import failure_of
from meshnode.git.process.queries import CHUNK_BYTES, PLAIN
from meshnode.git.replica.archive_process import extract_beside
from meshnode.git.replica.ingest import PACK_DEADLINE_MS
from meshnode.git.replica.pack_limits import memory_environment, memory_setting
from meshnode.git.replica.replica_files import ReplicaFiles
from meshnode.ports import ImportSource, Sender

UNPACKED_FACTOR: Final = 4
"""What an archive may grow to, against the largest pack: compressed objects hardly shrink further."""
WORKSHOPS_MAX: Final = 8
_NOBODY: Final = ReplicaKey(PartitionId(0), RepositoryId("0" * 32))


class GitUnpacker:
    """Unpacks into places that a starting node throws away."""

    def __init__(self, replicas: ReplicaFiles, push: PushSettings) -> None:
        self._replicas = replicas
        self._push = push

    @asynccontextmanager
    async def unpack(self, archive: AsyncIterator[bytes]) -> AsyncIterator[ImportSource]:
        """Unpack a tar archive (plain, gzip, bzip2 or xz) of a bare repository; removed at the end.

        Only objects and references are taken: no configuration, no hooks, no alternates.

        Raises:
            InvalidRequest: not such an archive. Overloaded: too large, or the disk is full.
        """
        path = self._replicas.new_workshop(_NOBODY, WORKSHOPS_MAX)
        try:
            await on_disk(path.mkdir, parents=True)
            await self._save(archive, path / "archive")
            repository = path / "repository.git"
            found = await extract_beside(path / "archive", repository, UNPACKED_FACTOR * self._push.pack_bytes_max)
            yield ImportSource(
                object_format=found.object_format,
                references=found.references,
                default_branch=found.default_branch,
                pack=self._pack(repository, found.references, found.gap) if found.references else None,
                left_out=found.left_out,
                sender=Sender.STORAGE,
            )
        finally:
            try:
                await on_disk(remove_tree, path)
            finally:
                self._replicas.end_workshop(path)

    async def _save(self, archive: AsyncIterator[bytes], path: Path) -> None:
        size = 0
        with disk_errors():
            file = await on_disk(path.open, "xb")
        try:
            async for piece in archive:
                size += len(piece)
                if size > self._push.pack_bytes_max:
                    raise beyond_limit(
                        "the archive is too large", setting="push.pack_bytes_max", bytes_max=self._push.pack_bytes_max
                    )
                await self._replicas.reserve.take(len(piece))
                await on_disk(file.write, piece)
        finally:
            await on_disk(file.close)

    async def _pack(
        self, repository: Path, references: dict[RefName, ObjectId], gap: str
    ) -> AsyncGenerator[bytes, None]:
        """Everything that the references reach. `gap`: what to say where something is missing."""
        process = await self._replicas.commands.open(
            ["pack-objects", "--revs", "--stdout", "--delta-base-offset", "-q"],
            git_dir=repository,
            environment={**PLAIN, **memory_environment(self._push)},
            deadline_ms=PACK_DEADLINE_MS,
            config=(memory_setting(self._push),),
        )
        async with process:
            process.feed(await in_background(len(references), _lines, references.values()))
            while chunk := await process.read_bulk(CHUNK_BYTES):
                yield chunk
            returncode = await process.wait()
            if returncode != 0:
                failed = failure_of("read the archive's objects", returncode, process.stderr_tail, repository)
                detail = failed.fields.get("complaint")
                raise InvalidRequest(gap or "the archive's objects cannot be read", detail=detail)


def _lines(oids: Iterable[ObjectId]) -> bytes:
    return "".join(f"{oid}\n" for oid in dict.fromkeys(oids)).encode()
