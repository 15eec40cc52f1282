"""Makes again what a replica's own files give, so that no peer has to be asked for it.

    a directory or the configuration is gone --> made as at the replica's creation
    git refuses the configuration -------------> the same, and that one is kept as `config.damaged`
    a line of the history is damaged ----------> the rounds up to it are forgotten; only where no peer has a better replica
    a pack has lost its index -----------------> git makes it again, and looks at each object on the way

Source: git-index-pack(1).
"""

from __future__ import annotations

import logging
from pathlib import Path
from typing import Final

from meshnode.core.round import ReplicaKey
from meshnode.git.disk import durable
from meshnode.git.disk.files import on_disk, sync_directory
from meshnode.git.disk.layout import mend_skeleton
from meshnode.git.replica.absent import is_config_damaged, lone_packs
from meshnode.git.replica.replica_files import ReplicaFiles
from meshnode.ports import ReplicaState

log = logging.getLogger("meshnode.git")

INDEX_MS: Final = 3_600_000


async def mend_replica(replicas: ReplicaFiles, state: ReplicaState) -> list[str]:
    """Mend what can be; what was made again, in words. The caller holds the replica's lock.

    A pack that git cannot index stays without: it is damaged, and its objects are missed.
    """
    git_dir = replicas.layout.repository(state.key)
    if is_refused := await is_config_damaged(replicas.commands, git_dir, state.object_format):
        await on_disk(durable.rename, git_dir / "config", git_dir / "config.damaged")
    made, lone = await on_disk(lambda: (mend_skeleton(git_dir, state.object_format), lone_packs(git_dir)))
    mended = [f"{name} was {'damaged' if is_refused and name == 'config' else 'missing'}" for name in made]
    packs = [path for path in lone if path.suffix == ".pack"]
    mended += [f"{pack.name} had no index" for pack in packs if await _index(replicas, git_dir, pack)]
    if mended:
        log.warning("replica_mended", extra={"repository": state.key.repository, "mended": mended})
    return mended


def mend_history(replicas: ReplicaFiles, key: ReplicaKey) -> list[str]:
    """The same for the history. Waits for the disk. Raises Corrupt."""
    history = replicas.history(key)
    replicas.redo.redo(key)
    if not (place := history.damage_end()):
        return []
    replicas.begin_change(key)
    history.last()  # raises Corrupt where it is that one: nothing would say where the replica stands
    history.forget_before(place)
    mended = ["the history had a damaged line; the rounds up to it are forgotten"]
    log.warning("replica_mended", extra={"repository": key.repository, "mended": mended})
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
