"""Asks git whether branches lead to commits far below their tips, so that a small write which stands there can share a round.

An agent begins at a commit that it was given, or at the default branch as that was an hour ago.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from typing import Final

from meshnode.base.ids import ObjectId
from meshnode.core.round import ReplicaKey
from meshnode.git.replica.connectivity import Connectivity
from meshnode.git.replica.replica_files import ReplicaFiles

PROCESSES_MAX: Final = 4
"""Of a node: small writes hold no place of a pack, and are a thousand at once."""
TIME_MS: Final = 3_000
"""For a place and the walk together. After that the write has a round to itself."""


class FarAncestors:
    """The walks of one node."""

    def __init__(self, replicas: ReplicaFiles) -> None:
        self._replicas = replicas
        self._places = asyncio.Semaphore(PROCESSES_MAX)

    async def are_reached(self, key: ReplicaKey, oids: Collection[ObjectId], tips: Collection[ObjectId]) -> bool:
        """Whether `tips` surely lead to all of `oids`. Raises MeshError."""
        replicas = self._replicas
        connectivity = Connectivity(
            commands=replicas.commands,
            git_dir=replicas.layout.repository(key),
        )
        try:
            async with asyncio.timeout(TIME_MS / 1_000), self._places:
                await replicas.load(key)
                return await connectivity.is_reachable(oids, tips)
        except TimeoutError:
            return False
