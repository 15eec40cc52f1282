"""Finds a replica by its name where the catalog cannot be asked: by what each replica on this disk says of itself.

That is one pass over all of them, minutes where they are very many. So everybody shares one, nobody waits long for it, and what it has
found serves a hundred times as long as it took: however many ask, the disk is the other reads'.
"""

from __future__ import annotations

import asyncio
from dataclasses import field
from typing import Final

from meshnode.base.errors import MeshError, ReplicaBehind, RepositoryNotFound
from meshnode.base.ids import RepositoryName
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.replicas import Replicas

WAIT_MS: Final = 2_000
KEPT_FACTOR: Final = 100
KEPT_MS_MAX: Final = 3_600_000


@dataclass(slots=True)
class _Pass:
    """What one pass has found so far."""

    keys: dict[RepositoryName, ReplicaKey] = field(default_factory=dict)
    failure: MeshError | None = None
    """Why it may have missed a replica."""
    ended: asyncio.Event = field(default_factory=asyncio.Event)


class DiskNames:
    """The names of one node's replicas."""

    def __init__(self, site: Site, replicas: Replicas) -> None:
        self._site = site
        self._replicas = replicas
        self._pass: _Pass | None = None

    async def find(self, name: RepositoryName) -> ReplicaKey:
        """The replica that had the name a while ago.

        Raises:
            RepositoryNotFound: none has, by a pass that began with this call. ReplicaBehind: it cannot be told, or not yet.
        """
        found = self._pass
        is_old = found is not None
        if found is None:
            found = self._pass = _Pass()
            self._site.supervisor.spawn_apart("disk-names", self._keep(found))
        try:
            async with asyncio.timeout(WAIT_MS / 1_000):
                if name not in found.keys:
                    await found.ended.wait()
        except TimeoutError:
            if name not in found.keys:
                raise ReplicaBehind(
                    "the catalog is out of reach, and this node still reads the names on its disk; try again",
                    node=self._site.own,
                    generation=0,
                ) from None
        if name in found.keys:
            return found.keys[name]
        if found.failure is not None:  # it may be the one
            raise ReplicaBehind("a replica here cannot be read", node=self._site.own, generation=0) from found.failure
        if is_old:  # it may have come since the pass began
            raise ReplicaBehind(
                "the catalog is out of reach, and the name was not on this disk when that was read",
                node=self._site.own,
                generation=0,
            )
        raise RepositoryNotFound("no such repository is known here, and the catalog is out of reach", name=name)

    async def _keep(self, found: _Pass) -> None:
        clock = self._site.clock
        began_ms = clock.monotonic_ms()
        try:
            await self._read(found)
            found.ended.set()
            if kept_ms := min(KEPT_FACTOR * (clock.monotonic_ms() - began_ms), KEPT_MS_MAX):
                await clock.sleep(kept_ms)
        finally:
            self._pass = None

    async def _read(self, found: _Pass) -> None:
        store = self._replicas.disk.store
        try:
            keys = await store.list_replicas()
        except MeshError as error:
            found.failure, keys = error, []
        for key in keys:
            try:
                state = await store.load(key)
            except MeshError as error:
                found.failure = error
                continue
            if state is not None and not state.is_deleted:
                found.keys.setdefault(state.name, key)
            await asyncio.sleep(0)  # states that are in memory are there at once
