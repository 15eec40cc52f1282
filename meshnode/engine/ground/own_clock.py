"""Whether this node's time of day is the cluster's, told by what peers make of its tokens (`round_trips.py` asks them).

    doubted   it has stepped since peers were asked, or no majority of those that answered, this node included, agrees with it
    off       such a majority finds it ahead, or finds it behind

While it is doubted, the node ends nothing by its time: no backup begins, nothing expires. While it is off, the node is
not ready. However the clocks differ, the middle one is never off, so somebody serves reads.

A refusal is not signed. Who forges one can keep this node from working, as he can by dropping its calls, and no more.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from meshnode.base.ids import NodeId
from meshnode.core.quorum import quorum_size
from meshnode.ports import Clock

STEP_MS: Final = 10_000
"""The time of day has stepped where it has moved so far against the monotonic clock."""


class OwnClock:
    """What is known of this node's clock. It is believed where nobody asks peers."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._is_awaited = False
        self._heard_setting_ms: int | None = None
        self._ahead_ms: Mapping[NodeId, int] = {}

    def setting_ms(self) -> int:
        """How the clock is set: a number that changes only when it steps."""
        return self._clock.wall_ms() - self._clock.monotonic_ms()

    def await_peers(self) -> None:
        """Doubt it until they are heard."""
        self._is_awaited = True

    def note_heard(self, ahead_ms: Mapping[NodeId, int], *, setting_ms: int) -> None:
        """Note how far ahead of each peer that answered it is (0: near enough), as it was set when they were asked."""
        self._is_awaited, self._heard_setting_ms, self._ahead_ms = False, setting_ms, ahead_ms

    def is_unheard(self) -> bool:
        """Whether peers have yet to be asked about it, as it is set now."""
        heard_ms = self._heard_setting_ms
        return self._is_awaited or (heard_ms is not None and abs(self.setting_ms() - heard_ms) > STEP_MS)

    def is_doubted(self) -> bool:
        """Whether nothing may be ended by it."""
        return self.is_unheard() or self._is_outvoted()

    def check(self) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Why this node should get no traffic, and what to warn of."""
        if not self._is_outvoted():
            return (), ()
        for sign, how in ((1, "ahead of"), (-1, "behind")):
            peers = sorted(peer for peer, ms in self._ahead_ms.items() if sign * ms > 0)
            if len(peers) >= quorum_size(len(self._ahead_ms) + 1):
                return (f"its clock is {how} those of {', '.join(peers)}, which refuse its calls: set it by NTP",), ()
        peers = sorted(peer for peer, ms in self._ahead_ms.items() if ms)
        return (), (
            f"its clock differs from that of {', '.join(peers)}, so it makes no backups: set the clocks by NTP",
        )

    def _is_outvoted(self) -> bool:
        agreeing = 1 + sum(not ms for ms in self._ahead_ms.values())
        return agreeing < quorum_size(len(self._ahead_ms) + 1)
