"""A round's quarantine: a directory where objects arrive, readable to nobody but the checks of that round.

    opened -> filled -> (prepare takes the pack)     or    closed, discarded, purged -> gone

It holds no promise: a node that starts throws every quarantine away.
"""

from __future__ import annotations

import os
from collections.abc import Collection
from dataclasses import dataclass, replace
from pathlib import Path

from meshnode.base.errors import Corrupt
from meshnode.base.ids import ObjectId, RoundId
from meshnode.core.round import ReplicaKey
from meshnode.git.disk import durable
from meshnode.git.disk.files import on_disk, remove_tree
from meshnode.git.disk.layout import write_skeleton
from meshnode.git.replica.former_lenders import former_lenders, leave_out_damaged
from meshnode.git.replica.frozen import freeze
from meshnode.git.replica.replica_files import ReplicaFiles


@dataclass(frozen=True, slots=True)
class Quarantine:
    """One round's quarantine."""

    replicas: ReplicaFiles
    key: ReplicaKey
    round_id: RoundId
    object_format: str
    path: Path
    git_dir: Path
    """The repository, or an empty stand-in for one in creation."""

    @property
    def packs(self) -> Path:
        """Where packs lie in it."""
        return self.path / "objects" / "pack"

    def environment(self) -> dict[str, str]:
        """What lets git read the repository's objects and write to the quarantine. Source: git(1)."""
        return quarantine_environment(self.path, self.git_dir)

    def cut_off_at(self, shallow: Collection[ObjectId]) -> dict[str, str]:
        """What, beside `environment`, has git take these commits for ones without parents. Source: gitformat-shallow."""
        path = self.path / "shallow"
        descriptor = durable.create(path, os.O_WRONLY)
        try:
            durable.write(descriptor, path, "".join(f"{oid}\n" for oid in shallow).encode())
        finally:
            os.close(descriptor)
        return {"GIT_SHALLOW_FILE": str(path)}

    async def apart_from_damage(self) -> Quarantine:
        """The same for a replica that is being filled, out of sight of damaged files of its former lenders.

        Git compares each object that comes with one of the same id that it finds, and ends where it cannot read that.
        """
        state = await self.replicas.load_state(self.key)
        if state is None or state.generation or not await former_lenders(self.replicas, self.key):
            return self
        place = self.path / "repository"
        async with self.replicas.lock(self.key):
            await freeze(self.replicas, state, {}, place)
        await leave_out_damaged(self.replicas, state, place)
        return replace(self, git_dir=place)

    def is_superseded(self) -> bool:
        """Whether a later stream of the same round collects its objects elsewhere, or the round is dropped."""
        return self.replicas.quarantine(self.key, self.round_id) != self.path

    async def remove(self) -> None:
        """Remove it with all that is in it. Idempotent."""
        self.replicas.end_quarantine(self.key, self.round_id, self.path)
        await on_disk(remove_tree, self.path)


def quarantine_environment(path: Path, git_dir: Path) -> dict[str, str]:
    """`Quarantine.environment` of the quarantine at `path`, for a repository that exists."""
    return {
        "GIT_OBJECT_DIRECTORY": str(path / "objects"),
        "GIT_ALTERNATE_OBJECT_DIRECTORIES": _quoted(git_dir / "objects"),
    }


async def open_quarantine(
    replicas: ReplicaFiles, key: ReplicaKey, round_id: RoundId, object_format: str, *, is_repository_needed: bool
) -> Quarantine:
    """Make an empty quarantine; one of an earlier stream of the same round goes away.

    `is_repository_needed`: git will run on it, so a repository in creation gets an empty stand-in.

    Raises:
        Corrupt: the replica has another object format.
        Overloaded: no space left.
    """
    state = await replicas.load(key)
    if state is not None and state.object_format != object_format:
        raise Corrupt("replica has another object format", object_format=state.object_format, wanted=object_format)
    path, old = replicas.new_quarantine(key, round_id)
    git_dir = replicas.layout.repository(key) if state is not None else path / "repository"

    def make() -> None:
        if old is not None:
            remove_tree(old)
        durable.make_directory(path / "objects" / "pack")
        if state is None and is_repository_needed:
            write_skeleton(git_dir, object_format)

    quarantine = Quarantine(replicas, key, round_id, object_format, path, git_dir)
    try:
        await on_disk(make)
    except BaseException:  # a client that has left, too: the directory was made to its end all the same
        await quarantine.remove()
        raise
    return quarantine


def remove_empty_quarantine(path: Path) -> None:
    """Remove a quarantine whose pack was taken: three system calls where nothing else is in it."""
    try:
        for directory in (path / "objects" / "pack", path / "objects", path):
            durable.remove_directory(directory)
    except OSError:
        remove_tree(path)


async def drop_quarantine(replicas: ReplicaFiles, key: ReplicaKey, round_id: RoundId) -> None:
    """Remove what came for a round, whoever brings it; nothing happens where there is nothing."""
    path = replicas.quarantine(key, round_id)
    replicas.end_quarantine(key, round_id)
    if path is not None:
        await on_disk(remove_tree, path)


def _quoted(path: Path) -> str:
    """A path as git reads it in a list: quoted, so that a colon in it does not end it."""
    text = str(path).replace("\\", "\\\\").replace('"', '\\"')
    return f'"{text}"'
