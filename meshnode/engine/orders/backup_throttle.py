"""Has what a node gives to a backup give way to writes.

A low priority does not do that: a backup's reads share the node's one event loop with every push, and the disk too.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator
from typing import Final

from meshnode.base.iterators import closing
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import BackupSettings
from meshnode.engine.ground.activity import NodeActivity
from meshnode.ports import Clock

BUSY_MS: Final = 2_000
"""How long after a write the next one is expected."""
STEP_BYTES: Final = 8 << 20
PAUSED_MS_MAX: Final = 600_000
"""All pauses of one repository together: a very large one must end within the hour that a call has."""


@dataclass(frozen=True, kw_only=True)
class BackupThrottle:
    """Pauses between the steps of backups."""

    clock: Clock
    activity: NodeActivity
    settings: BackupSettings

    async def paced(self, chunks: AsyncIterator[bytes]) -> AsyncGenerator[bytes, None]:
        """Pass on one repository's bytes, and close them. No pause comes before the first: that would look like a slow node."""
        size = paused_ms = 0
        async with closing(chunks):
            async for chunk in chunks:
                yield chunk
                size += len(chunk)
                if size >= STEP_BYTES and paused_ms < PAUSED_MS_MAX:
                    size = 0
                    paused_ms += await self._pause()
        await self._pause()

    async def _pause(self) -> int:
        """Rest where writes are coming; for how many milliseconds."""
        pause_ms = self.settings.pause_ms if self.activity.has_written_within(BUSY_MS) else 0
        if pause_ms:
            await self.clock.sleep(pause_ms)
        return pause_ms
