"""Notices that this node's disk takes no writes: it hangs, or fails. Such a node still answers, and keeps its lease.

    a small write each second --> answered within a lease, and well --> the disk works
                              +-> else: it is stalled, until one is

The lease tells the others (`engine/ground/own_lease.py`), who then lead and vote without it, where they are enough.
Looks are counted, not time: a node that stood still itself does not blame its disk.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from meshnode.base.quick_dataclass import dataclass
from meshnode.base.waits import ends_within
from meshnode.config import ReplicationSettings
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.ground.own_waits import Wait
from meshnode.engine.ground.site import Site

log = logging.getLogger("meshnode.engine")

BEAT_MS: Final = 1_000
LOOKS_PER_LEASE: Final = 6

Beat = Callable[[], asyncio.Future[str]]
"""Writes a little and syncs it; ends with "", or with why the disk takes no writes. It may never end."""


@dataclass(kw_only=True)
class DiskWatch:
    """Keeps `NodeActivity.stall` current."""

    site: Site
    activity: NodeActivity
    settings: ReplicationSettings
    beat: Beat
    wait: Wait
    """Told how long each beat takes: a disk may be slow, and work."""

    def start(self) -> None:
        """Begin to watch."""
        self.activity.check_with(lambda: ((), self._warnings()))
        self.site.supervisor.keep("disk-watch", self._watch_forever)

    async def _watch_forever(self) -> None:
        while True:
            beat, looks = self.beat(), 0
            with self.wait.timed():
                while not await ends_within(beat, self.settings.lease_ms / LOOKS_PER_LEASE / 1_000):
                    looks += 1
                    if looks == LOOKS_PER_LEASE:
                        self._note(f"a small write takes more than {self.settings.lease_ms} ms")
            if looks < LOOKS_PER_LEASE:
                self._note(beat.result())
            await self.site.clock.sleep(BEAT_MS)

    def _note(self, stall: str) -> None:
        before, self.activity.stall = self.activity.stall, stall
        if stall and not before:
            log.error("disk_stalled", extra={"reason": stall})
        elif before and not stall:
            log.warning("disk_works_again")

    def _warnings(self) -> list[str]:
        stall = self.activity.stall
        return [f"its disk takes no writes ({stall}); mend the disk, or remove the node"] if stall else []
