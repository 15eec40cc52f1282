"""Lets the parts of a node that know of its health tell the others: certificates to checks, the cluster's health to metrics."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any, Final
from urllib.parse import urlsplit

from meshnode.auth.certificates import read_certificate
from meshnode.auth.live_certificate import LiveCertificate
from meshnode.auth.live_https import HttpsFiles, LiveHttps
from meshnode.auth.live_tls import LiveTls
from meshnode.base.errors import CatalogUnavailable, InvalidRequest, MeshError
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import CatalogSettings, Config
from meshnode.config.checks import advertised_host, advertised_http_url
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.ground.health import ClusterHealth
from meshnode.engine.ground.supervisor import Supervisor
from meshnode.engine.node import NodeEngine
from meshnode.ports import Clock
from meshnode.telemetry.metrics import Metrics

log = logging.getLogger("meshnode.app")

FOR_CATALOG: Final = "the certificate for the catalog"
SILENT_MS: Final = 15_000
"""The catalog is asked every five seconds."""
ROOM_MS: Final = 10_000
"""Time from one look at the catalog's room to the next."""
RENEWAL_MS: Final = 5_000
"""Time from one look whether a certificate's files have changed to the next."""


def open_tls(config: Config, clock: Clock) -> LiveTls | None:
    """This node's certificate; None without TLS. Raises InvalidRequest where its files cannot be used."""
    if not config.tls.cert_file:
        return None
    return LiveTls(config.tls, clock, host=advertised_host(config))


def open_https(config: Config, clock: Clock) -> LiveHttps | None:
    """The certificate for HTTP clients; None where they speak plaintext. Raises InvalidRequest: as `open_tls`."""
    listen = config.listen
    if not listen.http_cert_file:
        return None
    host = urlsplit(advertised_http_url(listen)).hostname or ""
    return LiveHttps(HttpsFiles(listen.http_cert_file, listen.http_key_file), clock, host=host)


def follow_certificates(
    certificates: Sequence[LiveCertificate[Any]], *, activity: NodeActivity, supervisor: Supervisor, clock: Clock
) -> None:
    """Take certificates that are shown to callers when they are renewed, and tell what is wrong with them.

    Called inside the loop, before anything is served.
    """

    async def renew_forever() -> None:
        while True:
            for certificate in certificates:
                await asyncio.to_thread(certificate.renew)
            await clock.sleep(RENEWAL_MS)

    for certificate in certificates:
        activity.check_with(certificate.check)
    if certificates:
        supervisor.keep("certificates", renew_forever)


@dataclass(kw_only=True)
class HealthTelling:
    """Starts what keeps a node's health known."""

    engine: NodeEngine
    health: ClusterHealth
    certificates: Sequence[LiveCertificate[Any]]
    """Certificates that this node shows to callers."""
    catalog: CatalogSettings
    metrics: Metrics
    _catalog_warnings: tuple[str, ...] = ()

    def start(self) -> None:
        """Begin; called inside the loop, before anything is served."""
        activity, supervisor, clock = self.engine.activity, self.engine.supervisor, self.engine.world.clock
        follow_certificates(self.certificates, activity=activity, supervisor=supervisor, clock=clock)
        activity.check_with(lambda: ((), (*self._catalog_warnings, *activity.catalog_room.warnings, *self._silence())))
        if self.catalog.cert_file:
            supervisor.keep("catalog-certificate", self._look_forever)
        supervisor.keep("catalog-room", self._ask_room_forever)
        self.metrics.before_render(self._publish)

    def _silence(self) -> tuple[str, ...]:
        """No reason to take the node out of service: whoever needs no catalog is served, and others may be no better off."""
        is_silent = self.engine.membership.silence_ms() > SILENT_MS
        return ("the catalog does not answer this node: look at `meshnode doctor`",) if is_silent else ()

    async def _ask_room_forever(self) -> None:
        while True:
            try:
                self.engine.activity.catalog_room = await self.engine.world.catalog.room()
            except MeshError as error:  # its silence is told elsewhere
                log.info("catalog_room_not_known", extra={"error": str(error)})
            await self.engine.world.clock.sleep(ROOM_MS)

    async def _look_forever(self) -> None:
        """Look at the certificate that this node shows to the catalog."""
        while True:
            self._catalog_warnings = await asyncio.to_thread(self._look)
            await self.engine.world.clock.sleep(RENEWAL_MS)

    def _look(self) -> tuple[str, ...]:
        try:
            found = read_certificate(self.catalog.cert_file, self.catalog.key_file, self.catalog.ca_file)
        except InvalidRequest as error:
            return (f"{FOR_CATALOG} cannot be used: {error.message}",)
        report = found.report(datetime.now(UTC), what=FOR_CATALOG)
        return (*report.problems, *report.warnings)

    def _publish(self) -> None:
        activity, metrics = self.engine.activity, self.metrics.health
        metrics.set_ready(is_ready=activity.is_ready() and not activity.is_draining() and not activity.problems())
        metrics.set_catalog_silence(self.engine.membership.silence_ms() / 1_000)
        metrics.set_catalog_full(is_full=activity.is_catalog_full())
        metrics.set_disk_stalled(is_stalled=activity.is_stalled())
        if self.certificates:
            metrics.set_certificate_end(min(one.report().expires_at for one in self.certificates).timestamp())
        try:
            census = self.health.census()
        except CatalogUnavailable:  # the cluster has not been read yet
            return
        if census.is_complete:
            metrics.set_repositories({condition.value: count for condition, count in census.conditions.items()})
            bad = census.own_bad_copies
            self.metrics.set_replicas(consistent=census.own_copies - bad, inconsistent=bad)
