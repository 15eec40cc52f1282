"""What the files of a backup say, as JSON: the manifest, and a line for each repository.

Whoever reads them by hand finds every field explained in docs/BACKUP.md. A file of another version, or of another product,
is refused by name and never half believed.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from dataclasses import asdict, field
from datetime import UTC, datetime
from typing import Any, Final, TypeVar

from meshnode.base.errors import Corrupt, InvalidRequest, NewerFormat
from meshnode.base.ids import (
    RepositoryId,
    RepositoryName,
    parse_object_format,
    parse_refs_digest,
    parse_repository_id,
    parse_repository_name,
)
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.decoding import Fields

VERSION: Final = 1
"""Format version of all files of a backup; grows when a program that knows less would restore something wrong."""

_FILE: Final = re.compile(r"[a-z]+(?:/[A-Za-z0-9._-]+)+")

T = TypeVar("T")


@dataclass(frozen=True, kw_only=True, slots=True)
class StoredPart:
    """A repository at one generation: a bundle of what the parts before it do not have."""

    repository: str
    """Id of the repository that the part was saved from. A fork begins with parts of the oldest ancestor, which it
    shares with it."""
    generation: int
    refs_digest: str
    """Order-free hash over all references and HEAD (`core/refs.py`)."""
    head: str
    """The branch that HEAD means, in full."""
    saved_at: str
    file: str
    """"" where the repository had no references: then there is nothing to store."""
    size: int = 0
    sha256: str = ""


@dataclass(frozen=True, kw_only=True, slots=True)
class SavedRepository:
    """A repository in a backup."""

    id: RepositoryId
    name: RepositoryName
    object_format: str
    fork_parent: str
    """Id of the repository that it is a fork of, or ""."""
    replication_factor: int
    """0: as many replicas as the cluster's setting says."""
    head_chosen: bool
    config: Mapping[str, str]
    parts: tuple[StoredPart, ...]
    """Parts in the order in which they are restored, one after the other; the last one says what the repository was."""

    @property
    def last(self) -> StoredPart:
        """The repository as it was saved."""
        return self.parts[-1]


@dataclass(frozen=True, kw_only=True, slots=True)
class StoredList:
    """A file that a manifest names."""

    file: str
    size: int
    sha256: str
    count: int


@dataclass(frozen=True, kw_only=True, slots=True)
class NotSaved:
    """A repository whose newest state is not in the backup."""

    id: str
    name: str
    reason: str
    kept_generation: int
    """The older state that the backup has; 0: none."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Manifest:
    """One backup."""

    id: str
    """When it began, and chance: names in order are times in order."""
    cluster_id: str
    begun_at: str
    ended_at: str
    program: str
    """Version of the program that made it; any later one can read it."""
    repositories: StoredList
    cluster: StoredList
    """Settings and applications."""
    audit: tuple[StoredList, ...] = ()
    """Administrative actions, oldest first."""
    not_saved: tuple[NotSaved, ...] = ()
    written_bytes: int = field(default=0)
    """What this backup added to the storage."""

    @property
    def is_complete(self) -> bool:
        """Whether it has everything as it was."""
        return not self.not_saved


def encode_manifest(manifest: Manifest) -> bytes:
    """The manifest as a file."""
    return json.dumps({"version": VERSION, **asdict(manifest)}, indent=2, ensure_ascii=False).encode() + b"\n"


def decode_manifest(data: bytes, file: str) -> Manifest:
    """The manifest of a file. Raises Corrupt, NewerFormat."""

    def read(fields: Fields) -> Manifest:
        return Manifest(
            id=fields.text("id"),
            cluster_id=fields.text("cluster_id"),
            begun_at=fields.text("begun_at"),
            ended_at=fields.text("ended_at"),
            program=fields.text("program"),
            repositories=_list(fields.mapping("repositories")),
            cluster=_list(fields.mapping("cluster")),
            audit=tuple(map(_list, fields.items("audit"))),
            not_saved=tuple(
                NotSaved(
                    id=one.text("id"),
                    name=one.text("name"),
                    reason=one.text("reason"),
                    kept_generation=one.number("kept_generation"),
                )
                for one in map(Fields, fields.items("not_saved"))
            ),
            written_bytes=fields.number("written_bytes"),
        )

    return _decode(data, file, read)


def encode_repository(repository: SavedRepository) -> bytes:
    """One line of the list of repositories."""
    return json.dumps({"version": VERSION, **asdict(repository)}, ensure_ascii=False, separators=(",", ":")).encode()


def decode_repository(line: bytes, file: str) -> SavedRepository:
    """A repository of its line. Raises Corrupt, NewerFormat."""

    def read(fields: Fields) -> SavedRepository:
        parts = tuple(
            StoredPart(
                repository=part.parsed("repository", parse_repository_id),
                generation=part.number("generation"),
                refs_digest=part.parsed("refs_digest", parse_refs_digest),
                head=part.text("head"),
                saved_at=part.text("saved_at"),
                file=part.parsed("file", _checked_file),
                size=part.number("size"),
                sha256=part.text("sha256"),
            )
            for part in map(Fields, fields.items("parts"))
        )
        if not parts:
            raise ValueError("a repository without parts")
        return SavedRepository(
            id=fields.parsed("id", parse_repository_id),
            name=fields.parsed("name", parse_repository_name),
            object_format=fields.parsed("object_format", parse_object_format),
            fork_parent=fields.text("fork_parent"),
            replication_factor=fields.number("replication_factor"),
            head_chosen=fields.truth("head_chosen"),
            config={str(key): str(value) for key, value in fields.mapping("config").items()},
            parts=parts,
        )

    return _decode(line, file, read)


def format_time(milliseconds: int) -> str:
    """ISO 8601 in UTC, to the second."""
    return datetime.fromtimestamp(milliseconds / 1_000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def parse_time(text: str) -> int:
    """Milliseconds of a time as `format_time` writes it, or of a day. Raises InvalidRequest."""
    try:
        time = datetime.fromisoformat(text)
    except ValueError as error:
        raise InvalidRequest("not a time, such as 2026-01-31 or 2026-01-31T12:00:00Z", time=text[:100]) from error
    return int((time if time.tzinfo else time.replace(tzinfo=UTC)).timestamp() * 1_000)


def _checked_file(name: str) -> str:
    """The name of a file in the storage: whoever wrote the manifest must not lead anywhere else. Raises InvalidRequest."""
    if name and (not _FILE.fullmatch(name) or ".." in name):
        raise InvalidRequest("not a file of a backup", file=name[:200])
    return name


def _list(raw: Any) -> StoredList:
    fields = Fields(raw)
    return StoredList(
        file=fields.parsed("file", _checked_file),
        size=fields.number("size"),
        sha256=fields.text("sha256"),
        count=fields.number("count"),
    )


def _decode(data: bytes, file: str, read: Callable[[Fields], T]) -> T:
    try:
        fields = Fields(json.loads(data))
        version = fields.number("version")
        if version > VERSION:
            raise NewerFormat("a newer version of meshnode wrote this backup", file=file, version=version)
        return read(fields)
    except (ValueError, KeyError, TypeError, RecursionError, InvalidRequest) as error:
        raise Corrupt("a file of the backup cannot be read", file=file, cause=str(error)[:200]) from error
