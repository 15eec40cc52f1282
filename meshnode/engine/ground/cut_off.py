"""Finds that this node is cut off from its peers though it has the catalog: then no write that comes in here gets a quorum.

    most nodes that are online do not answer --> one of them says in the catalog that it is better off --> twice in a row: not ready

Rule: a node stands aside only for others that do better. Where they are dead, nobody reaches anybody, or the catalog does not
tell, it stays ready, and serves the reads that it can.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from meshnode.base.errors import Corrupt, MeshError
from meshnode.base.ids import NodeId
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.keys import round_trips_key
from meshnode.core.round_trips import STALE_MS, RoundTripReport, cut_off_from, decode_report
from meshnode.ports import Catalog, Membership

FINDINGS_MIN: Final = 2
"""One may be of a node that was held up for a moment."""
NAMED_MAX: Final = 8
"""Peers whose reports are read, and that are named."""


@dataclass(kw_only=True)
class CutOff:
    """What this node's measurements say of itself."""

    catalog: Catalog
    membership: Membership
    _silent: tuple[NodeId, ...] = ()
    _findings: int = 0

    async def note(self, report: RoundTripReport) -> None:
        """Judge by this node's newest measurements."""
        silent = cut_off_from(report, self.membership.online())
        is_found = bool(silent) and await self._is_one_better_off(silent[:NAMED_MAX], report.at_ms)
        self._silent, self._findings = silent, self._findings + 1 if is_found else 0

    def is_suspected(self) -> bool:
        """Whether it is worth measuring again soon."""
        return self._findings > 0

    def problems(self) -> tuple[str, ...]:
        """Why this node should get no traffic."""
        if self._findings < FINDINGS_MIN:
            return ()
        named = ", ".join(self._silent[:NAMED_MAX]) + (", ..." if len(self._silent) > NAMED_MAX else "")
        return (f"it is cut off from {named}: `peer_unreachable` in its log says why",)

    async def _is_one_better_off(self, peers: tuple[NodeId, ...], now_ms: int) -> bool:
        with suppress(MeshError):
            for entry in filter(None, await self.catalog.get([round_trips_key(peer) for peer in peers])):
                with suppress(Corrupt):  # told by a newer version
                    told = decode_report(entry.value)
                    if now_ms - told.at_ms <= STALE_MS and not cut_off_from(told, self.membership.online()):
                        return True
        return False
