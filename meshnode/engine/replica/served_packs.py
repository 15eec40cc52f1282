"""Checks the packs that fetches were served from: git sends their bytes as they lie, and no client tells that they were bad.

    bytes sent by a replica --> counted for each pack that it reads --> enough for that pack's size? --> checksum --> doubt

So a large pack is not read for a few small fetches, and a parent's is read once for all its forks.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass
from typing import Final

from meshnode.base.errors import MeshError
from meshnode.base.lru import LruCache
from meshnode.config import ScrubSettings
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.intervals import elapse
from meshnode.engine.replica.replicas import Replicas
from meshnode.ports import Clock, StoredPack

log = logging.getLogger("meshnode.engine")

SENT_PARTS: Final = 8
"""A pack is checked when this part of its size was sent: a client leaves at the first bad object."""
REST_MS: Final = 600_000
"""Least time between two checks of a pack."""
STEP_BYTES: Final = 1 << 20
"""What a listing or a check counts for beside what it reads."""
PACKS_MAX: Final = 10_000


@dataclass(slots=True)
class _Account:
    sent_bytes: int = 0
    rests_until_ms: int = 0
    is_sound: bool = True


class ServedPacks:
    """One pack after the other, at `scrub.bytes_per_s_max`."""

    def __init__(self, replicas: Replicas, clock: Clock, settings: ScrubSettings) -> None:
        self._replicas = replicas
        self._clock = clock
        self._settings = settings
        self._accounts: LruCache[StoredPack, _Account] = LruCache(PACKS_MAX)

    async def run_forever(self) -> None:
        """As often as quick scrubs; not where objects are read only on demand."""
        while True:
            await elapse(self._clock, lambda: self._settings.quick_interval_ms if self._settings.interval_ms else 0)
            for key, sent_bytes in self._replicas.readers.take_sent().most_common():
                try:
                    for pack in await self._replicas.disk.reader.list_packs(key):
                        await self._count(key, pack, sent_bytes)
                except MeshError as error:
                    log.info("scrub_postponed", extra={"repository": key.repository, "error": str(error)})
                await self._pause(0)

    async def _count(self, key: ReplicaKey, pack: StoredPack, sent_bytes: int) -> None:
        account = self._accounts.get(pack) or _Account()
        self._accounts.put(pack, account)
        account.sent_bytes += sent_bytes
        now_ms = self._clock.monotonic_ms()
        if is_due := account.sent_bytes * SENT_PARTS >= pack.size_bytes and now_ms >= account.rests_until_ms:
            account.is_sound = await self._replicas.disk.reader.is_pack_sound(pack)
            account.sent_bytes, account.rests_until_ms = 0, now_ms + REST_MS
        reason = f"{pack.path} (inode {pack.inode}) is damaged"
        if not account.is_sound and not self._replicas.findings.is_harmless(key, reason):
            self._replicas.on_doubt(key, reason)
        if is_due:
            await self._pause(pack.size_bytes)

    async def _pause(self, read_bytes: int) -> None:
        await elapse(self._clock, lambda: max(1, (STEP_BYTES + read_bytes) * 1_000 // self._settings.bytes_per_s_max))
