"""Makes again what a replica's own files give, so that no peer has to be asked for it.

    a directory or the configuration is gone --> made as at the replica's creation
    a pack has lost its index -----------------> git makes it again, and looks at each object on the way

Source: git-index-pack(1).
"""

from __future__ import annotations

import logging
from pathlib import Path
from typing import Final

from meshnode.git.disk import durable
from meshnode.git.disk.files import on_disk, sync_directory
from meshnode.git.disk.layout import mend_skeleton
from meshnode.git.replica.absent import lone_packs
from meshnode.git.replica.replica_files import ReplicaFiles
from meshnode.ports import ReplicaState

log = logging.getLogger("meshnode.git")

INDEX_MS: Final = 3_600_000


async def mend_replica(replicas: ReplicaFiles, state: ReplicaState) -> list[str]:
    """Mend what can be; what was made again, in words. The caller holds the replica's lock.

    A pack that git cannot index stays without: it is damaged, and its objects are missed.
    """
    git_dir = replicas.layout.repository(state.key)
    made, lone = await on_disk(lambda: (mend_skeleton(git_dir, state.object_format), lone_packs(git_dir)))
    mended = [f"{name} was missing" for name in made]
    packs = [path for path in lone if path.suffix == ".pack"]
    mended += [f"{pack.name} had no index" for pack in packs if await _index(replicas, git_dir, pack)]
    if mended:
        log.warning("replica_mended", extra={"repository": state.key.repository, "mended": mended})
    return mended


async def _index(replicas: ReplicaFiles, git_dir: Path, pack: Path) -> bool:
    with durable.by_git("index-pack", git_dir):
        done = await replicas.commands.run(
            ["index-pack", str(pack)],
            git_dir=git_dir,
            deadline_ms=INDEX_MS,
            config=("core.fsync=pack,pack-metadata", "pack.writeReverseIndex=false"),
        )
    await on_disk(sync_directory, pack.parent)
    return done.returncode == 0
