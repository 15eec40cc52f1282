"""Finds files of replicas that are gone, by their names alone: no catalog is asked, so one that is late holds nothing up.

    every `scrub.quick_interval_ms`: each replica's names of files --gone, and still so a second later--> engine/replica/damage.py

A node with very many replicas leaves this to the quick scrub, and to the first request that meets it (`own_faults.py`).
"""

from __future__ import annotations

import logging
from typing import Final

from meshnode.base.errors import MeshError
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import ScrubSettings
from meshnode.core.round import ReplicaKey
from meshnode.core.scrub import real_problems
from meshnode.engine.ground.intervals import MANY, elapse
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.damage import DamagedReplicas
from meshnode.engine.replica.replicas import Replicas
from meshnode.ports import Trouble

log = logging.getLogger("meshnode.engine")

AGAIN_MS: Final = 1_000
"""Time between two looks for files that are missing: somebody's git may be about to put them there."""
COUNT_MS: Final = 86_400_000
"""Time until a node with very many replicas counts them again."""


@dataclass(kw_only=True)
class LostFiles:
    """Looks in the background."""

    site: Site
    replicas: Replicas
    damaged: DamagedReplicas
    settings: ScrubSettings

    def start(self) -> None:
        """Begin to look, when the settings want it."""
        self.site.supervisor.keep("scrub-files", self._look_forever)

    async def _look_forever(self) -> None:
        clock = self.site.clock
        began_ms = clock.monotonic_ms()
        while True:
            await elapse(clock, lambda: self.settings.quick_interval_ms, since_ms=began_ms)
            began_ms = clock.monotonic_ms()
            keys = await self.replicas.disk.store.list_replicas(is_exact=False)
            if len(keys) > MANY:
                del keys
                await clock.sleep(COUNT_MS)
                continue
            first = {key: absent for key in keys if (absent := await self._absent(key))}
            if first:
                await clock.sleep(AGAIN_MS)
            for key, absent in first.items():
                if lost := real_problems(absent, await self._absent(key)):
                    self.damaged.take_out(key, "; ".join(lost)[:1_000])

    async def _absent(self, key: ReplicaKey) -> tuple[str, ...]:
        """What is gone of a replica that is in use, and that nothing is known against."""
        activity = self.replicas.activity
        is_repaired = any(repair.key == key for repair in activity.repairs())
        if is_repaired or activity.trouble_of(key, Trouble.DAMAGED) or not activity.consistent_since_ms(key):
            return ()
        try:
            state = await self.replicas.disk.store.load(key)
            return () if state is None or state.is_deleted else tuple(await self.replicas.disk.reader.absent_files(key))
        except MeshError as error:  # the quick scrub finds out what that means
            log.info("scrub_postponed", extra={"repository": key.repository, "error": str(error)})
            return ()
