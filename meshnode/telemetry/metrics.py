"""Counts what a node does, for Prometheus: one `Metrics` per node with a registry of its own.

Rule: labels have few values that the code chooses (method, status, phase, outcome); never a name, an id or an
address, which would make a series for each. The one exception is `peer`: nodes are few, and one that goes is forgotten.
Names follow Prometheus: base units, `_total`, `_seconds`, `_bytes`.
Source: https://prometheus.io/docs/practices/naming/
"""

from __future__ import annotations

import time
from bisect import bisect_left
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import cache, lru_cache
from typing import Any, Final

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram, generate_latest
from prometheus_client.exposition import CONTENT_TYPE_LATEST
from prometheus_client.gc_collector import GCCollector
from prometheus_client.platform_collector import PlatformCollector
from prometheus_client.process_collector import ProcessCollector

from meshnode.telemetry.health_metrics import HealthMetrics
from meshnode.telemetry.logs import lines_lost

CONTENT_TYPE: Final = CONTENT_TYPE_LATEST

REQUEST_BUCKETS: Final = (
    0.001,
    0.0025,
    0.005,
    0.01,
    0.025,
    0.05,
    0.1,
    0.25,
    0.5,
    1.0,
    2.5,
    5.0,
    10.0,
    30.0,
    120.0,
    600.0,
)
"""Seconds: from a signed unary call (about 1 ms) to a large clone."""

CATALOG_BUCKETS: Final = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.0, 5.0)
"""Seconds: a quiet read takes half a millisecond, a leader change up to two seconds."""

REPAIR_BUCKETS: Final = (0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 10.0, 60.0, 300.0, 1_800.0, 7_200.0)

METHODS_MAX: Final = 200
"""Different methods counted by name; the rest is "other", because a caller can make names up."""


class _Histogram(Histogram):
    """Finds its bucket by halving, where the library walks them, and adds without a lock: a write is timed nine times, on the loop."""

    def observe(self, amount: float, exemplar: dict[str, str] | None = None) -> None:
        del exemplar
        self._sum._value += amount  # noqa: SLF001
        self._buckets[bisect_left(self._upper_bounds, amount)]._value += 1  # noqa: SLF001


class _Timed:
    """Times what is done inside, as "ok" or "error"; a generator would cost twice as much."""

    __slots__ = ("_histogram", "_label", "_now_s", "_started_s")

    def __init__(self, histogram: Histogram, label: str, now_s: Callable[[], float]) -> None:
        self._histogram, self._label, self._now_s = histogram, label, now_s

    def __enter__(self) -> None:
        self._started_s = self._now_s()

    def __exit__(self, kind: object, *_: object) -> None:
        _series(self._histogram, self._label, "error" if kind else "ok").observe(self._now_s() - self._started_s)


class Metrics:
    """All metrics of one node. Not for use across processes."""

    def __init__(
        self, *, node: str, version: str, commit: str = "", now_s: Callable[[], float] = time.monotonic
    ) -> None:
        """`now_s` is a monotonic clock in seconds."""
        self.registry = CollectorRegistry()
        self._now_s = now_s
        self._methods: set[str] = set()
        self._updates: list[Callable[[], None]] = []
        self._inside = cache(_InFlight)
        registry = self.registry
        self.health = HealthMetrics(registry)
        Gauge(
            "meshnode_info",
            "Constant 1, with the node's id, its version and the commit that was made from.",
            ["node", "version", "commit"],
            registry=registry,
        ).labels(node, version, commit).set(1)
        self._requests = Counter(
            "meshnode_requests", "Requests answered.", ["server", "method", "status"], registry=registry
        )
        self._request_seconds = _Histogram(
            "meshnode_request_duration_seconds",
            "Time from a request's arrival to the end of its answer.",
            ["server", "method"],
            buckets=REQUEST_BUCKETS,
            registry=registry,
        )
        self._in_flight = Gauge("meshnode_requests_in_flight", "Requests being served.", ["server"], registry=registry)
        self._bytes = Counter(
            "meshnode_transport_bytes", "Bytes of bodies and messages.", ["server", "direction"], registry=registry
        )
        self._rounds = Counter(
            "meshnode_rounds",
            "Write rounds coordinated here, by how they ended.",
            ["kind", "outcome"],
            registry=registry,
        )
        self._round_seconds = _Histogram(
            "meshnode_round_duration_seconds",
            "Time of a round's steps at the coordinator.",
            ["step"],
            buckets=REQUEST_BUCKETS,
            registry=registry,
        )
        self._round_writes = _Histogram(
            "meshnode_round_writes",
            "Small writes that a round carried; any other write has a round to itself and is not counted here.",
            buckets=(1, 2, 4, 8, 16, 32, 64, 128),
            registry=registry,
        )
        self._votes = Counter("meshnode_votes", "Votes given by this node.", ["vote"], registry=registry)
        self._repairs = Counter("meshnode_repairs", "Repairs ended, by outcome.", ["outcome"], registry=registry)
        self._scrubs = Counter(
            "meshnode_scrubs",
            "Replicas scrubbed: every deep look, and quick ones that met damage.",
            ["verdict"],
            registry=registry,
        )
        self._clones = Counter(
            "meshnode_clones",
            "Fetches of clients that had nothing; the answer was made, shared with others, or made for one alone.",
            ["answer"],
            registry=registry,
        )
        self._reads_at_read_replicas = Counter(
            "meshnode_read_replica_reads",
            "Reads that came to a read replica of this node: answered, or turned down because it was behind.",
            ["outcome"],
            registry=registry,
        )
        self._pushes_again = Counter(
            "meshnode_pushes_attempted_again",
            "Pushes asked of another leader because the first was lost with them, or turned out to be unable to lead.",
            ["reason"],
            registry=registry,
        )
        self._reads = Counter(
            "meshnode_reads",
            "Reads of repositories that came in here: how a replica was found, the node that answered, and whether it leads the"
            " repository's writes.",
            ["way", "node", "is_leader"],
            registry=registry,
        )
        self._joins = Counter(
            "meshnode_joins", "Machines that asked to join, by what became of it.", ["outcome"], registry=registry
        )
        self._repair_seconds = _Histogram(
            "meshnode_repair_phase_duration_seconds",
            "Time of a repair's phases.",
            ["phase"],
            buckets=REPAIR_BUCKETS,
            registry=registry,
        )
        self._repairs_running = Gauge(
            "meshnode_repairs_in_progress", "Repairs running, by phase.", ["phase"], registry=registry
        )
        self._packs = Gauge("meshnode_packs_in_flight", "Packs being received or sent.", ["service"], registry=registry)
        self._queue = Gauge("meshnode_queue_length", "Requests waiting, by queue.", ["queue"], registry=registry)
        self._refused = Counter(
            "meshnode_refused", "Requests refused because a limit was reached.", ["limit"], registry=registry
        )
        self._catalog_seconds = _Histogram(
            "meshnode_catalog_duration_seconds",
            "Time of catalog requests.",
            ["operation", "outcome"],
            buckets=CATALOG_BUCKETS,
            registry=registry,
        )
        self._replicas = Gauge("meshnode_replicas", "Replicas on this node, by state.", ["state"], registry=registry)
        self._backup_good = Gauge(
            "meshnode_backup_last_good_timestamp_seconds",
            "When the last good backup of the cluster began, in seconds since 1970; 0 where there is none.",
            registry=registry,
        )
        self._backup_not_saved = Gauge(
            "meshnode_backup_repositories_not_saved",
            "Repositories whose newest state the last backup lacks.",
            registry=registry,
        )
        self._settings_version = Gauge(
            "meshnode_settings_version",
            "Version of the cluster's settings that this node runs with.",
            registry=registry,
        )
        self._round_trips = Gauge(
            "meshnode_peer_round_trip_seconds",
            "Signed call to a peer and back, best of two minutes.",
            ["peer"],
            registry=registry,
        )
        self._unreachable = Gauge(
            "meshnode_peer_unreachable", "1 while a peer gives no answer.", ["peer"], registry=registry
        )
        Gauge(
            "meshnode_log_lines_lost", "Log lines that could not be written, since the start.", registry=registry
        ).set_function(lines_lost)
        ProcessCollector(registry=registry)
        PlatformCollector(registry=registry)
        GCCollector(registry=registry)

    def count_request(self, *, server: str, method: str, status: str, duration_s: float) -> None:
        """A request was answered. `server` is "grpc" or "http", `status` a gRPC name or an HTTP code."""
        name = self._method(method)
        _series(self._requests, server, name, status).inc()
        _series(self._request_seconds, server, name).observe(duration_s)

    def request_in_flight(self, server: str) -> AbstractContextManager[None]:
        """A request is being served inside."""
        return self._inside(self._in_flight, server)

    def count_bytes(self, *, server: str, received: int = 0, sent: int = 0) -> None:
        """Bytes of bodies or messages went in or out."""
        if received:
            _series(self._bytes, server, "received").inc(received)
        if sent:
            _series(self._bytes, server, "sent").inc(sent)

    def count_round(self, *, kind: str, outcome: str) -> None:
        """A round of this coordinator ended: "published", "aborted", "conflict", "unknown"."""
        _series(self._rounds, kind, outcome).inc()

    def time_round(self, step: str, duration_s: float) -> None:
        """A step of a round ("waited", "votes", "publish", "commit", "total") took this long."""
        _series(self._round_seconds, step).observe(duration_s)

    def count_writes(self, writes: int) -> None:
        """A round of this coordinator carries so many small writes."""
        self._round_writes.observe(writes)

    def count_vote(self, vote: str) -> None:
        """This node voted: "granted", "stored" or "refused"."""
        _series(self._votes, vote).inc()

    def count_repair(self, outcome: str) -> None:
        """A repair on this node ended: "done", "failed", "set aside"."""
        self._repairs.labels(outcome).inc()

    def count_join(self, outcome: str) -> None:
        """A machine asked to join: "joined", "repeated", or why it was refused."""
        self._joins.labels(outcome).inc()

    def count_read_at_read_replica(self, outcome: str) -> None:
        """A read came to a read replica of this node: "answered" or "behind"."""
        self._reads_at_read_replicas.labels(outcome).inc()

    def count_push_again(self, reason: str) -> None:
        """A push that came in here was attempted again: its leader was "lost", or "unable" to lead."""
        self._pushes_again.labels(reason).inc()

    def count_read(self, way: str, node: str, *, is_leader: bool) -> None:
        """A read that came in here was answered by `node`; `way` is one of `telemetry.access.WAYS`."""
        _series(self._reads, way, node, str(is_leader).lower()).inc()

    def count_clone(self, answer: str) -> None:
        """Somebody who had nothing fetched: the answer was "made", "shared" or made for him "alone"."""
        self._clones.labels(answer).inc()

    def count_scrub(self, verdict: str) -> None:
        """A replica was scrubbed: "sound", "unfinished" or "damaged"."""
        self._scrubs.labels(verdict).inc()

    @contextmanager
    def repair_phase(self, phase: str) -> Iterator[None]:
        """A repair is in `phase` inside; its time is counted whichever way it ends."""
        gauge = self._repairs_running.labels(phase)
        gauge.inc()
        started_s = self._now_s()
        try:
            yield
        finally:
            gauge.dec()
            self._repair_seconds.labels(phase).observe(self._now_s() - started_s)

    def pack_in_flight(self, service: str) -> AbstractContextManager[None]:
        """An "upload-pack" or "receive-pack" is running inside."""
        return self._inside(self._packs, service)

    def set_queue_length(self, queue: str, length: int) -> None:
        """This many are waiting in `queue` now."""
        self._queue.labels(queue).set(length)

    def count_refused(self, limit: str) -> None:
        """A request was refused because `limit` was reached."""
        self._refused.labels(limit).inc()

    def catalog_request(self, operation: str) -> AbstractContextManager[None]:
        """A catalog request runs inside; its time is counted as "ok", or "error" where something is raised."""
        return _Timed(self._catalog_seconds, operation, self._now_s)

    def set_replicas(self, *, consistent: int, inconsistent: int) -> None:
        """Show how many replicas of this node are in each state."""
        self._replicas.labels("consistent").set(consistent)
        self._replicas.labels("inconsistent").set(inconsistent)

    def set_backup(self, good_ms: int, not_saved: int) -> None:
        """When the last good backup of the cluster began (0: there is none), and how many repositories the last one lacks."""
        self._backup_good.set(good_ms / 1_000)
        self._backup_not_saved.set(not_saved)

    def set_settings_version(self, version: int) -> None:
        """This node runs with this version of the cluster's settings now."""
        self._settings_version.set(version)

    def set_round_trip(self, peer: str, seconds: float | None) -> None:
        """Show the round trip to a peer; None while it cannot be reached."""
        self._unreachable.labels(peer).set(seconds is None)
        if seconds is not None:
            self._round_trips.labels(peer).set(seconds)
        else:
            self._forget(self._round_trips, peer)

    def forget_round_trip(self, peer: str) -> None:
        """The peer is no longer there."""
        self._forget(self._round_trips, peer)
        self._forget(self._unreachable, peer)

    def before_render(self, update: Callable[[], None]) -> None:
        """Have figures set that are only looked up when somebody asks for them."""
        self._updates.append(update)

    def look_up(self) -> None:
        """Set those figures, on the event loop."""
        for update in self._updates:
            update()

    def render(self) -> bytes:
        """Everything in Prometheus's text format, in any thread; serve it as `CONTENT_TYPE`."""
        return generate_latest(self.registry)

    @staticmethod
    def _forget(gauge: Gauge, peer: str) -> None:
        with suppress(KeyError):
            gauge.remove(peer)

    def _method(self, method: str) -> str:
        if method in self._methods:
            return method
        if len(self._methods) >= METHODS_MAX:
            return "other"
        self._methods.add(method)
        return method


class _InFlight:
    """Counts who is inside; a gauge asks for the number when it is shown."""

    def __init__(self, gauge: Gauge, label: str) -> None:
        self._inside = 0
        gauge.labels(label).set_function(lambda: self._inside)

    def __enter__(self) -> None:
        self._inside += 1

    def __exit__(self, *_: object) -> None:
        self._inside -= 1


@lru_cache(4_096)
def _series(metric: Any, *labels: str) -> Any:
    """`metric.labels(...)`, whose checks and lock cost more than the count: each request counts half a dozen times."""
    return metric.labels(*labels)
