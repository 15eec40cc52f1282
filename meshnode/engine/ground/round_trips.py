"""Measures the round trip to each peer: a signed health call on the channel that is there anyway, every few seconds.

    every peer, eight at once -> the last two minutes of each -> metrics, and an account in the catalog

It is what a vote costs beside its work: signing and checking on both sides are in it, two milliseconds on a machine that
is not busy. So the best of the window says what the network takes, the median what load adds. At most `PEERS_MAX` peers are
asked, the next ones by name in a ring, so that large clusters are covered by all nodes together. The account is told once
a minute, and sooner where a peer comes or goes or its round trip changes for good. Who refuses a call for its time
tells what to think of this node's clock (`own_clock.py`); who does not answer, whether it is cut off (`cut_off.py`).
A peer has to answer a long call too: when it is new, now and then, and while it or another is away.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import field
from functools import partial
from statistics import median
from typing import Final, Protocol

from meshnode.base.errors import MeshError
from meshnode.base.ids import NodeId
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import ReplicationSettings
from meshnode.core.keys import round_trips_key
from meshnode.core.round_trips import LOSES_LONG, REASON_CHARACTERS_MAX, RoundTrip, RoundTripReport, encode_report
from meshnode.engine.ground.cut_off import CutOff
from meshnode.engine.ground.intervals import elapse
from meshnode.engine.ground.own_clock import OwnClock
from meshnode.engine.ground.supervisor import Supervisor
from meshnode.ports import Catalog, Clock, Entropy, Membership, Put

log = logging.getLogger("meshnode.engine")

PEERS_MAX: Final = 64
AT_ONCE: Final = 8
GREETING_MS: Final = 500
"""Longest time a starting node calls its peers for; who does not answer within it is most likely not there."""
SAMPLES_MAX: Final = 24
"""Measurements of a peer that are kept: two minutes at five seconds."""
FIRST_SAMPLES: Final = 3
"""Measurements of a peer that was not measured before: nodes that have just started are busy, and one slow answer would
be reported."""
LONG_EVERY: Final = 12
"""Measurements of a peer from one long call to the next while all are reached."""
AGAIN_MS: Final = 500
"""Time between two looks at a peer that was not there a moment ago."""
UNWELL_MS: Final = 2_000
"""Longest time between two measurements while they keep this node from something."""
STARTING_MS: Final = 10_000
"""How long a peer that is not there may just be starting, as all of a new cluster's are."""
UNREACHED_LEASES: Final = 2
"""A peer that does not answer for so many leases, and keeps its own, is not just dead."""
TELL_MS: Final = 60_000
CHANGED: Final = 0.25
"""Share by which the best of a window changes before it is told out of turn."""
CHANGED_US_MIN: Final = 1_000


class Ping(Protocol):
    """`ports.Peers.ping`."""

    async def __call__(self, node: NodeId, *, is_long: bool = False) -> None:
        """One call to a peer and back. Raises PeerUnavailable."""
        ...


class RoundTripMetrics(Protocol):
    """`telemetry.metrics.Metrics`."""

    def set_round_trip(self, peer: str, seconds: float | None) -> None:
        """Show the round trip to a peer; None while it cannot be reached."""
        ...

    def forget_round_trip(self, peer: str) -> None:
        """The peer is no longer there."""
        ...


@dataclass(slots=True)
class _Measurements:
    samples: deque[int] = field(default_factory=lambda: deque(maxlen=SAMPLES_MAX))
    unreachable_since_ms: int = 0
    missed_ms: int = 0
    """The same on the monotonic clock."""
    online_ms: int | None = None
    """When it first did not answer though it was online, on that clock; None: it has answered, or was offline, since."""
    reason: str = ""
    since_long: int = 0
    """Measurements since the last long call."""
    loses_long: bool = False
    """Whether the last long call was not answered, though a short one just before it was."""
    ahead_ms: int | None = None
    """How far this node's clock is ahead, where the peer refuses calls for it; 0: it takes them; None: it did not say."""


@dataclass(kw_only=True)
class RoundTrips:
    """One node's measurements."""

    own: NodeId
    membership: Membership
    catalog: Catalog
    ping: Ping
    clock: Clock
    own_clock: OwnClock
    cut_off: CutOff
    entropy: Entropy
    supervisor: Supervisor
    settings: ReplicationSettings
    metrics: RoundTripMetrics
    on_isolation: Callable[[str], None] = lambda _: None
    """Told after each measurement why this node should get no traffic where it reaches nobody, else ""."""
    on_unreached: Callable[[frozenset[NodeId]], None] = lambda _: None
    """Told after each measurement which peers stay online and do not answer."""
    now_s: Callable[[], float] = time.perf_counter
    _measured: dict[NodeId, _Measurements] = field(default_factory=dict)
    _told: RoundTripReport | None = None
    _told_ms: int = 0

    async def greet(self) -> None:
        """Call every peer once, for at most `GREETING_MS` in all: who hears of this node calls it from now on.

        Without it, a peer that found this node away may go on believing so for a second (`peer/channels.py`), and
        refuse a write for want of a quorum that is there.
        """
        self.own_clock.await_peers()
        places = asyncio.Semaphore(AT_ONCE)

        async def call(peer: NodeId) -> None:
            async with places:
                with suppress(MeshError):
                    await self.ping(peer)

        with suppress(TimeoutError):
            async with asyncio.timeout(GREETING_MS / 1_000), asyncio.TaskGroup() as group:
                for peer in ring_of(self.own, list(self.membership.nodes())):
                    group.create_task(call(peer), name=f"greeting {peer}")

    def start(self) -> None:
        """Begin to measure."""
        self.supervisor.keep("peers-timed", self._run_forever)

    async def measure_once(self) -> RoundTripReport:
        """Ask every peer once."""
        peers = ring_of(self.own, list(self.membership.nodes()))
        for gone in set(self._measured) - set(peers):
            del self._measured[gone]
            self.metrics.forget_round_trip(gone)
        setting_ms = self.own_clock.setting_ms()
        await self._measure_all(peers)
        ahead_ms = {peer: one.ahead_ms for peer, one in self._measured.items() if one.ahead_ms is not None}
        self.own_clock.note_heard(ahead_ms, setting_ms=setting_ms)
        report = self.report()
        await self.cut_off.note(report)
        is_alone = all(trip.unreachable_since_ms for trip in report.trips)  # else a quorum of some replicas may be here
        self.on_isolation("; ".join(self.check()[0]) if is_alone else "")
        return report

    def check(self) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """An `activity.SelfCheck`; a clock that is off is why a node is cut off."""
        problems, warnings = self.own_clock.check()
        return problems or self.cut_off.problems(), warnings

    def stands_aside(self) -> bool:
        """Whether work for the whole cluster is better left to other nodes."""
        return self.own_clock.is_doubted() or bool(self.cut_off.problems())

    async def ask_missing_again(self) -> bool:
        """After a moment, ask those once more who have not been there for a moment only; False where there are none."""
        since_ms = self.clock.monotonic_ms() - STARTING_MS
        missing = [
            peer for peer, one in self._measured.items() if one.unreachable_since_ms and one.missed_ms > since_ms
        ]
        if missing:
            await self.clock.sleep(AGAIN_MS)
            await self._measure_all(missing)
        return bool(missing)

    def report(self) -> RoundTripReport:
        """What is known now."""
        return RoundTripReport(
            node=self.own,
            at_ms=self.clock.wall_ms(),
            trips=tuple(_trip(peer, measured) for peer, measured in sorted(self._measured.items())),
        )

    async def tell(self, report: RoundTripReport) -> None:
        """Put the account into the catalog where it is news or the last one grows old; later where that fails."""
        now_ms = self.clock.monotonic_ms()
        if self._told is not None and now_ms - self._told_ms < TELL_MS and not is_news(self._told, report):
            return
        try:
            await self.catalog.transact([], [Put(round_trips_key(self.own), encode_report(report))])
        except MeshError as error:
            log.info("round_trips_not_told", extra={"error": str(error)})
            return
        self._told, self._told_ms = report, now_ms

    async def _run_forever(self) -> None:
        while True:
            await self.tell(await self.measure_once())
            while not self._is_unwell() and await self.ask_missing_again():
                await self.tell(self.report())
            # A fifth more or less, so that nodes that started together do not stay together.
            await elapse(self.clock, partial(self._interval_ms, 80 + self.entropy.below(41)))

    def _interval_ms(self, percent: int) -> int:
        if self.own_clock.is_unheard():
            return AGAIN_MS
        usual_ms = self.settings.round_trip_interval_ms * percent // 100
        return min(usual_ms, UNWELL_MS) if self._is_unwell() else usual_ms

    def _is_unwell(self) -> bool:
        return self.own_clock.is_doubted() or self.cut_off.is_suspected()

    async def _measure_all(self, peers: Sequence[NodeId]) -> None:
        places = asyncio.Semaphore(AT_ONCE)
        async with asyncio.TaskGroup() as group:
            for peer in peers:
                group.create_task(self._measure(peer, places), name=f"round trip {peer}")
        self._note_unreached()

    def _note_unreached(self) -> None:
        now_ms, unreached = self.clock.monotonic_ms(), set()
        for peer, one in self._measured.items():
            if not one.unreachable_since_ms or peer not in self.membership.online():
                one.online_ms = None
            elif one.online_ms is None:
                one.online_ms = now_ms
            elif now_ms - one.online_ms >= UNREACHED_LEASES * self.settings.lease_ms:
                unreached.add(peer)
        self.on_unreached(frozenset(unreached))

    async def _measure(self, peer: NodeId, places: asyncio.Semaphore) -> None:
        measured = self._measured.setdefault(peer, _Measurements())
        async with places:
            is_new = not measured.samples
            measured.since_long += 1
            try:
                if is_new:
                    await self.ping(peer)  # connects
                for _ in range(FIRST_SAMPLES if is_new else 1):
                    started_s = self.now_s()
                    await self.ping(peer)
                    measured.samples.append(max(1, round((self.now_s() - started_s) * 1_000_000)))
                if is_new or measured.since_long >= LONG_EVERY or self._is_anybody_away():
                    await self._ping_long(peer, measured)
            except MeshError as error:
                self._note_unreachable(peer, measured, error)
                return
        if measured.unreachable_since_ms:
            log.info("peer_reachable_again", extra={"peer": peer})
        measured.unreachable_since_ms, measured.reason, measured.ahead_ms = 0, "", 0
        self.metrics.set_round_trip(peer, min(measured.samples) / 1_000_000)

    def _is_anybody_away(self) -> bool:
        """Whether a peer that is online is not reached: then it may be this node's own link that loses long calls."""
        return any(
            one.unreachable_since_ms and peer in self.membership.online() for peer, one in self._measured.items()
        )

    async def _ping_long(self, peer: NodeId, measured: _Measurements) -> None:
        """A way that loses full packets carries short calls, and no write."""
        measured.since_long = 0
        try:
            await self.ping(peer, is_long=True)
        except MeshError:
            if not measured.loses_long:
                log.warning("peer_takes_only_short_calls", extra={"peer": peer, "detail": LOSES_LONG})
            measured.loses_long = True
            raise
        measured.loses_long = False

    def _note_unreachable(self, peer: NodeId, measured: _Measurements, error: MeshError) -> None:
        if not measured.unreachable_since_ms:
            measured.unreachable_since_ms, measured.missed_ms = self.clock.wall_ms(), self.clock.monotonic_ms()
            log.info("peer_unreachable", extra={"peer": peer, "error": str(error)})
        if error.fields.get("is_untouched"):  # now there is no connection at all
            measured.loses_long = False
        measured.reason = LOSES_LONG if measured.loses_long else str(error)[:REASON_CHARACTERS_MAX]
        ahead_ms = error.fields.get("caller_ahead_ms")
        measured.ahead_ms = ahead_ms if isinstance(ahead_ms, int) else None
        measured.samples.clear()  # what it took before says nothing of the network it comes back by
        self.metrics.set_round_trip(peer, None)


def ring_of(own: NodeId, nodes: Sequence[NodeId]) -> list[NodeId]:
    """The peers that a node asks: those that follow it by name, around the end, as many as it may."""
    others = sorted(node for node in nodes if node != own)
    return [*(node for node in others if node > own), *(node for node in others if node < own)][:PEERS_MAX]


def is_news(told: RoundTripReport, report: RoundTripReport) -> bool:
    """Whether peers came or went, or the round trip to one changed for good."""
    before = {trip.peer: trip for trip in told.trips}
    for trip in report.trips:
        last = before.pop(trip.peer, None)
        if last is None or bool(last.unreachable_since_ms) != bool(trip.unreachable_since_ms):
            return True
        if abs(trip.min_us - last.min_us) > max(CHANGED_US_MIN, CHANGED * last.min_us):
            return True
    return bool(before)


def _trip(peer: NodeId, measured: _Measurements) -> RoundTrip:
    return RoundTrip(
        peer=peer,
        min_us=min(measured.samples, default=0),
        median_us=round(median(measured.samples)) if measured.samples else 0,
        samples=len(measured.samples),
        unreachable_since_ms=measured.unreachable_since_ms,
        reason=measured.reason,
    )
