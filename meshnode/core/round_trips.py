"""What nodes say of the round trips to their peers, and what that means for writes.

    round_trips/<node>   RoundTripReport: each peer's round trip as that node measured it, or since when there is none

A write waits for the votes of a quorum, and for those of the other replicas up to the grace (`core/write.py`). A report is an
account, as old as it says; nothing rests on it but what people are shown, and whether a node calls itself ready.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from datetime import UTC, datetime
from typing import Final

from meshnode.base.ids import NodeId, parse_node_id
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.decoding import Fields, decode
from meshnode.core.formats import LEVEL_FIRST
from meshnode.core.keys import encode_json
from meshnode.core.quorum import quorum_size

STALE_MS: Final = 180_000
"""Age of a report from which on nothing is warned of: reports are told once a minute."""
SAMPLES_MIN: Final = 6
"""Measurements of a round trip before it is warned of: the first ones are those of nodes that were just started, and busy."""
WARNINGS_MAX: Final = 20
REASON_CHARACTERS_MAX: Final = 200
LOSES_LONG: Final = "a short call was answered and a long one was not: look for lost packets, and at the MTU of the way"
"""A reason that is shown beside the warning: no other tool of an operator's tells it as plainly."""


@dataclass(frozen=True, kw_only=True, slots=True)
class RoundTrip:
    """The round trip to one peer, as a node measured it."""

    peer: NodeId
    min_us: int
    """Best of the last two minutes, microseconds: what the network itself takes. 0 where none was measured."""
    median_us: int
    """Median of the last two minutes, microseconds: what load adds is in it."""
    samples: int
    unreachable_since_ms: int = 0
    """Wall clock; 0 where the last call was answered."""
    reason: str = ""
    """Why there was no answer."""


@dataclass(frozen=True, kw_only=True, slots=True)
class RoundTripReport:
    """One node's account."""

    node: NodeId
    at_ms: int
    trips: tuple[RoundTrip, ...]


def plan_warnings(
    reports: Sequence[RoundTripReport],
    *,
    online: Collection[NodeId],
    factor: int,
    grace_ms: int,
    warn_ms: float,
    now_ms: int,
) -> tuple[str, ...]:
    """What is wrong with the round trips between nodes, and what it costs; reports of dead nodes and old ones say nothing."""
    fresh = [report for report in reports if report.node in online and now_ms - report.at_ms <= STALE_MS]
    lines = [*_unreachable(fresh), *_slow(fresh, warn_ms), *_costs(fresh, factor, grace_ms, warn_ms)]
    more = len(lines) - WARNINGS_MAX
    return (*lines[:WARNINGS_MAX], *([f"and {more} more about round trips"] if more > 0 else []))


def cut_off_from(report: RoundTripReport, online: Collection[NodeId]) -> tuple[NodeId, ...]:
    """The peers that are online and do not answer a node, where they are most of those that it asks, itself counted; else none."""
    trips = [trip for trip in report.trips if trip.peer in online]
    silent = tuple(trip.peer for trip in trips if trip.unreachable_since_ms)
    return silent if len(silent) >= quorum_size(len(trips) + 1) else ()


def wait_for_votes_us(report: RoundTripReport, factor: int, grace_ms: int) -> int:
    """How long a write led by this node waits for its votes at least, which is where its nearest peers are the replicas.

    0 where it needs nobody, or cannot reach enough.
    """
    trips_us = sorted(trip.min_us for trip in report.trips if trip.min_us and not trip.unreachable_since_ms)
    others = quorum_size(min(factor, len(report.trips) + 1)) - 1
    if not 0 < others <= len(trips_us):
        return 0
    quorum_us, last_us = trips_us[others - 1], trips_us[: factor - 1][-1]
    return min(last_us, quorum_us + max(quorum_us, grace_ms * 1_000))


def encode_report(report: RoundTripReport) -> bytes:
    """A report as JSON."""
    return encode_json(
        {
            "v": LEVEL_FIRST,
            "node": report.node,
            "at_ms": report.at_ms,
            "trips": [
                {
                    "peer": trip.peer,
                    "min_us": trip.min_us,
                    "median_us": trip.median_us,
                    "samples": trip.samples,
                    "unreachable_since_ms": trip.unreachable_since_ms,
                    "reason": trip.reason,
                }
                for trip in report.trips
            ],
        }
    )


def decode_report(value: bytes) -> RoundTripReport:
    """A report of its JSON. Raises Corrupt."""
    return decode(
        value,
        "round trip report",
        lambda fields: RoundTripReport(
            node=fields.parsed("node", parse_node_id),
            at_ms=fields.number("at_ms"),
            trips=tuple(_trip(Fields(item)) for item in fields.items("trips")),
        ),
    )


def _trip(fields: Fields) -> RoundTrip:
    return RoundTrip(
        peer=fields.parsed("peer", parse_node_id),
        min_us=fields.number("min_us"),
        median_us=fields.number("median_us"),
        samples=fields.number("samples"),
        unreachable_since_ms=fields.number("unreachable_since_ms"),
        reason=fields.text("reason"),
    )


def _unreachable(reports: Sequence[RoundTripReport]) -> list[str]:
    """One line for each peer that somebody cannot reach."""
    found: dict[NodeId, list[tuple[NodeId, int]]] = {}
    losing = {trip.peer for report in reports for trip in report.trips if trip.reason == LOSES_LONG}
    for report in reports:
        for trip in report.trips:
            if trip.unreachable_since_ms:
                found.setdefault(trip.peer, []).append((report.node, trip.unreachable_since_ms))
    return [
        f"{peer} cannot be reached from {', '.join(node for node, _ in sorted(seen))}"
        f" since {_time_text(min(since for _, since in seen))}{f'; {LOSES_LONG}' if peer in losing else ''}"
        for peer, seen in sorted(found.items())
    ]


def _slow(reports: Sequence[RoundTripReport], warn_ms: float) -> list[str]:
    """One line for each two nodes that are far apart, whoever of them measured it."""
    pairs: dict[tuple[NodeId, NodeId], int] = {}
    for report in reports:
        for trip in report.trips:
            if _is_well_known(trip) and not trip.unreachable_since_ms and trip.min_us > warn_ms * 1_000:
                one, other = sorted((report.node, trip.peer))
                pairs[one, other] = max(trip.min_us, pairs.get((one, other), 0))
    return [
        f"{one} and {other} are {_ms_text(us)} apart, more than {warn_ms:g} ms (replication.round_trip_warn_ms)"
        for (one, other), us in sorted(pairs.items())
    ]


def _costs(reports: Sequence[RoundTripReport], factor: int, grace_ms: int, warn_ms: float) -> list[str]:
    known = [report for report in reports if all(map(_is_well_known, report.trips))]
    waits = [(report.node, wait_for_votes_us(report, factor, grace_ms)) for report in known]
    return [
        f"each write led by {node} waits {_ms_text(us)} or more: it waits for every replica, within replication.grace_ms"
        for node, us in sorted(waits)
        if us > warn_ms * 1_000
    ]


def _is_well_known(trip: RoundTrip) -> bool:
    return trip.samples >= SAMPLES_MIN or bool(trip.unreachable_since_ms)


def _ms_text(us: int) -> str:
    return f"{us / 1_000:.1f} ms"


def _time_text(at_ms: int) -> str:
    return datetime.fromtimestamp(at_ms / 1_000, UTC).isoformat(timespec="seconds").replace("+00:00", "Z")
