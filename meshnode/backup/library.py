"""The backups of one storage: which there are, what each has, and whether the storage is one of backups at all.

    meshnode-backup.json                        whose backups these are
    backups/<backup>.json                       a manifest, written when all that it names is there
    lists/<backup>.jsonl                        its repositories, a line each; several backups share one that did not change
    repositories/<..>/<id>/<generation>-<backup>.bundle
    cluster/<backup>.json, audit/<backup>.json
    progress/<backup>-<number>.jsonl            repositories that a backup which did not end had saved by then

`<backup>` is the time at which it began, and chance, so names never meet and age can be told by them.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from meshnode.backup.manifest import (
    VERSION,
    Manifest,
    SavedRepository,
    StoredList,
    decode_manifest,
    decode_repository,
    format_time,
    parse_time,
)
from meshnode.backup.storage import FileMissing, Storage, StorageFailed, once, read_all
from meshnode.base.errors import Corrupt, NewerFormat, NotFound

MARKER: Final = "meshnode-backup.json"
BACKUPS: Final = "backups/"
LISTS: Final = "lists/"
REPOSITORIES: Final = "repositories/"
CLUSTER: Final = "cluster/"
AUDIT: Final = "audit/"
PROGRESS: Final = "progress/"
PROGRESS_MS: Final = 7 * 86_400_000
"""How long it is kept what a run had done that did not end."""
BACKUP_ID: Final = r"\d{8}T\d{6}Z-[0-9a-f]{6}"
_MANIFEST: Final = re.compile(rf"{BACKUPS}({BACKUP_ID})\.json")
_NOTE: Final = re.compile(rf"{PROGRESS}{BACKUP_ID}-\d+\.jsonl")


def new_backup_id(now_ms: int, chance: str, last: str = "") -> str:
    """The name of a backup that begins now: `20260131T120000Z-1231f2`, with milliseconds and chance at its end.

    It sorts behind that of the `last` one, which a machine with another clock may have made: then its time is that one's next
    second, and only the manifest has the real one.
    """
    second = format_time(now_ms).replace("-", "").replace(":", "")
    new = f"{second}-{now_ms % 1_000:03d}{chance[:3]}"
    return new if new > last else new_backup_id(begun_ms(last) + 1_000, chance)


def begun_ms(backup: str) -> int:
    """When a backup began, by its name. Raises InvalidRequest."""
    return parse_time(backup.partition("-")[0])


def run_of(progress: str) -> str:
    """The id of the backup that a file in `progress/` is of."""
    return progress.removeprefix(PROGRESS).rpartition("-")[0]


class Library:
    """Reads what a storage has, and makes it one of backups."""

    def __init__(self, storage: Storage) -> None:
        self.storage = storage

    async def prepare(self, cluster_id: str) -> None:
        """Make sure that backups of this cluster may be put here.

        Raises:
            StorageFailed: it has those of another cluster, or files of somebody else.
        """
        try:
            owner = await self.read_owner()
        except FileMissing:
            async for file in self.storage.list():
                raise StorageFailed(
                    "the storage has files that belong to no backup",
                    storage=self.storage.url,
                    file=file.name[:200],
                    advice="name an empty directory, or an empty prefix of the bucket",
                ) from None
            marker = {"version": VERSION, "product": "meshnode", "cluster_id": cluster_id}
            await self.storage.put(MARKER, once(json.dumps(marker, indent=2).encode() + b"\n"))
            owner = await self.read_owner()
        if owner != cluster_id:
            raise StorageFailed(
                "the storage has the backups of another cluster",
                storage=self.storage.url,
                cluster_id=owner,
                advice="name another directory or prefix",
            )

    async def read_owner(self) -> str:
        """The id of the cluster whose backups these are. Raises FileMissing, StorageFailed."""
        data = await read_all(self.storage, MARKER)
        try:
            marker = json.loads(data)
            owner, version = marker["cluster_id"], marker["version"]
        except (ValueError, KeyError, TypeError) as error:
            raise StorageFailed(
                "the storage is not one of backups", storage=self.storage.url, file=MARKER, advice="check its name"
            ) from error
        if version != VERSION:
            raise NewerFormat("a newer version of meshnode wrote these backups", storage=self.storage.url)
        return str(owner)

    async def open(self) -> None:
        """Check that there are backups to read. Raises StorageFailed."""
        try:
            await self.read_owner()
        except FileMissing as error:
            raise StorageFailed(
                "there are no backups here", storage=self.storage.url, advice="check the target's name and your rights"
            ) from error

    async def names(self) -> list[str]:
        """The ids of all backups, newest first. What another program left among them is none."""
        found = [_MANIFEST.fullmatch(file.name) async for file in self.storage.list(BACKUPS)]
        return sorted((one[1] for one in found if one), reverse=True)

    async def notes(self) -> list[str]:
        """The files in which runs have noted how far they were, oldest first."""
        return sorted([file.name async for file in self.storage.list(PROGRESS) if _NOTE.fullmatch(file.name)])

    async def manifest(self, backup: str) -> Manifest:
        """One backup. Raises FileMissing, Corrupt."""
        file = f"{BACKUPS}{backup}.json"
        return decode_manifest(await read_all(self.storage, file), file)

    async def begun_ms(self, backup: str) -> int:
        """When a backup began: by its name, unless that may be the next second of one that was ahead. Raises FileMissing."""
        if "-000" in backup:
            with suppress(Corrupt):
                return parse_time((await self.manifest(backup)).begun_at)
        return begun_ms(backup)

    async def latest(self) -> Manifest | None:
        """The newest backup whose manifest can be read; None where there is none."""
        for name in await self.names():
            try:
                return await self.manifest(name)
            except NewerFormat:
                raise
            except Corrupt:
                continue
        return None

    async def find(self, wanted: str) -> Manifest:
        """The backup of an id, the newest that began by a time, or the newest of all for "".

        Raises:
            NotFound: there is none. InvalidRequest: neither an id nor a time.
        """
        names = await self.names()
        if wanted in names:
            return await self.manifest(wanted)
        if re.fullmatch(BACKUP_ID, wanted):
            raise NotFound("there is no such backup", storage=self.storage.url, backup=wanted)
        until_ms = parse_time(wanted) + 999 if wanted else None
        for name in names:
            if until_ms is None or await self.begun_ms(name) <= until_ms:
                return await self.manifest(name)
        raise NotFound("there is no backup of that time", storage=self.storage.url, time=wanted)

    async def repositories(self, manifest: Manifest) -> list[SavedRepository]:
        """The repositories of a backup, by id. Raises Corrupt, FileMissing."""
        file = manifest.repositories.file
        return [decode_repository(line, file) for line in lines_of(await self.read_list(manifest.repositories))]

    async def read_list(self, stored: StoredList) -> bytes:
        """A file that a manifest names, checked against it. Raises Corrupt, FileMissing."""
        data = await read_all(self.storage, stored.file)
        if hashlib.sha256(data).hexdigest() != stored.sha256:
            raise Corrupt("a file of the backup is damaged", file=stored.file)
        return data

    async def damage_of(self, stored: StoredList) -> str:
        """Why a file that a manifest names cannot be read as it was written; "" where it can."""
        try:
            await self.read_list(stored)
        except (Corrupt, FileMissing) as error:
            return str(error)
        return ""


def lines_of(data: bytes) -> Iterator[bytes]:
    """The lines of a list."""
    return (line for line in data.split(b"\n") if line)
