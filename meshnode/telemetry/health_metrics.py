"""Figures for alerts: how well repositories are, whether this node is fit, and for how long its certificate is good.

All are set when somebody asks for metrics, by those who know; nothing is counted meanwhile.
"""

from __future__ import annotations

from collections.abc import Mapping

from prometheus_client import CollectorRegistry, Gauge


class HealthMetrics:
    """Gauges of one node."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._registry = registry
        self._repositories = Gauge(
            "meshnode_repositories",
            "Repositories of the cluster by how well they are, as this node knows it.",
            ["state"],
            registry=registry,
        )
        self._ready = Gauge(
            "meshnode_ready", "1 while this node is fit for traffic, as /readyz says.", registry=registry
        )
        self._catalog_silence = Gauge(
            "meshnode_catalog_silence_seconds",
            "Time since the catalog answered this node; it is asked every five seconds.",
            registry=registry,
        )
        self._catalog_full = Gauge(
            "meshnode_catalog_full", "1 while etcd is at its quota and all writes are refused.", registry=registry
        )
        self._disk_stalled = Gauge(
            "meshnode_disk_stalled", "1 while this node's disk hangs or fails.", registry=registry
        )
        self._certificate_end: Gauge | None = None

    def set_repositories(self, counts: Mapping[str, int]) -> None:
        """Show how many repositories are in each state."""
        for state, count in counts.items():
            self._repositories.labels(state).set(count)

    def set_ready(self, *, is_ready: bool) -> None:
        """Whether the node is fit for traffic."""
        self._ready.set(is_ready)

    def set_catalog_silence(self, seconds: float) -> None:
        """The catalog last answered so long ago."""
        self._catalog_silence.set(seconds)

    def set_catalog_full(self, *, is_full: bool) -> None:
        """Whether the catalog has no room for writes."""
        self._catalog_full.set(is_full)

    def set_disk_stalled(self, *, is_stalled: bool) -> None:
        """Whether the disk takes no writes."""
        self._disk_stalled.set(is_stalled)

    def set_certificate_end(self, timestamp_s: float) -> None:
        """When the first of this node's certificates expires; there is no such figure without TLS."""
        if self._certificate_end is None:
            self._certificate_end = Gauge(
                "meshnode_certificate_expiry_timestamp_seconds",
                "When the first of this node's TLS certificates expires, in seconds since 1970.",
                registry=self._registry,
            )
        self._certificate_end.set(timestamp_s)
