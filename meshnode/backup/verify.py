"""Checks a backup by restoring from it: some repositories, or all, by stock git beside the cluster.

Files that are not read are looked for, with their sizes, so that one that went is found too.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from tempfile import gettempdir

from meshnode.backup.library import REPOSITORIES, Library
from meshnode.backup.manifest import Manifest, SavedRepository
from meshnode.backup.rebuild import Rebuilder
from meshnode.backup.storage import FileMissing, Storage
from meshnode.backup.workers import for_each
from meshnode.base.errors import Corrupt
from meshnode.base.quick_dataclass import dataclass
from meshnode.git.process.command import GitCommands
from meshnode.ports import Entropy


@dataclass(frozen=True, kw_only=True, slots=True)
class Verdict:
    """What a look at a backup found."""

    manifest: Manifest
    repositories: int
    restored: tuple[str, ...]
    """Names of the repositories that were restored and compared, damaged ones too."""
    damaged: dict[str, str]
    """Why something cannot be restored as it was saved, by repository or thing of the cluster."""


async def verify_backup(
    storage: Storage,
    wanted: str,
    *,
    sample: int | None,
    entropy: Entropy,
    directory: Path | None = None,
    at_once: int = 2,
) -> Verdict:
    """Look at the backup `wanted` (as `Library.find`), and restore `sample` repositories of it; None: all.

    Raises:
        StorageFailed: it has no backups, or cannot be read. NotFound, Corrupt: there is no such backup, or its list is damaged.
    """
    library = Library(storage)
    await library.open()
    manifest = await library.find(wanted)
    repositories = await library.repositories(manifest)
    sizes = {file.name: file.size async for file in storage.list(REPOSITORIES)}
    damaged: dict[str, str] = {}
    for what, stored in (("settings and applications", manifest.cluster), *(("audit", one) for one in manifest.audit)):
        if damage := await library.damage_of(stored):
            damaged[what] = damage
    for repository in repositories:
        for part in repository.parts:
            if part.file and sizes.get(part.file) != part.size:
                damaged[repository.name] = f"{part.file} is missing, or has another size"
    chosen = [one for one in repositories if one.name not in damaged]
    if sample is not None:
        chosen = draw(chosen, sample, entropy)
    rebuilder = Rebuilder(storage, GitCommands(), directory or Path(gettempdir()))

    async def restore(repository: SavedRepository) -> None:
        try:
            async with rebuilder.rebuilt(repository, len(repository.parts)) as rebuilt:
                await rebuilder.check(rebuilt.path)
        except (Corrupt, FileMissing) as error:
            damaged[repository.name] = str(error)

    await for_each(chosen, restore, at_once=at_once)
    return Verdict(
        manifest=manifest,
        repositories=len(repositories),
        restored=tuple(one.name for one in chosen),
        damaged=damaged,
    )


def draw(repositories: Sequence[SavedRepository], count: int, entropy: Entropy) -> list[SavedRepository]:
    """Some of them by chance."""
    left = list(repositories)
    return [left.pop(entropy.below(len(left))) for _ in range(min(count, len(left)))]
