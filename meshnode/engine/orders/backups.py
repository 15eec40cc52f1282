"""Makes the cluster's backups by itself: one node at a time, by a lease, whenever one is due.

    each node looks --due, and nobody at it--> lease --> `run` --> report in the catalog --> everyone tells of it

The lease is advice: two nodes that make a backup at once waste work and harm nothing.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Final, Protocol

from meshnode.base.errors import CatalogUnavailable, Corrupt, MeshError, OutcomeUnknown
from meshnode.base.ids import NodeId
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import BackupSettings
from meshnode.core.backup_report import BackupReport, decode_backup_report, encode_backup_report, is_due, plan_warnings
from meshnode.core.keys import BACKUP_REPORT
from meshnode.engine.ground.duty_lease import DutyLease
from meshnode.ports import Activity, Catalog, Clock, Put

log = logging.getLogger("meshnode.engine")

LOOK_MS: Final = 30_000
"""Time from one look at the catalog to the next; a new target is seen at once, and so is that the node need not stand aside any more."""
SETTING_LOOK_MS: Final = 1_000


class BackupMetrics(Protocol):
    """Where nodes tell of backups."""

    def set_backup(self, good_ms: int, not_saved: int) -> None:
        """When the last good backup began (0: there is none), and how many repositories the last one lacks."""
        ...


@dataclass(frozen=True, kw_only=True, slots=True)
class BackupOutcome:
    """What one backup came to."""

    backup: str = ""
    """Id of the backup; "" where there is none."""
    failure: str = ""
    not_saved: tuple[str, ...] = ()
    damaged: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True)
class BackupReports:
    """What is known of the cluster's backups."""

    catalog: Catalog
    settings: BackupSettings
    clock: Clock

    async def read(self) -> BackupReport | None:
        """The last account; None where there is none that can be read. Raises CatalogUnavailable."""
        (entry,) = await self.catalog.get([BACKUP_REPORT])
        try:
            return None if entry is None else decode_backup_report(entry.value)
        except Corrupt as error:
            log.warning("backup_report_unreadable", extra={"error": str(error)})
            return None

    def warnings(self, report: BackupReport | None) -> list[str]:
        """What operators must know."""
        return plan_warnings(report, self.settings.target, self.settings.interval_ms, self.clock.wall_ms())


@dataclass(kw_only=True)
class BackupSchedule:
    """This node's part in making them."""

    own: NodeId
    reports: BackupReports
    activity: Activity
    stands_aside: Callable[[], bool]
    """Whether this node's clock is doubted, or it cannot read from peers as others can."""
    lease: DutyLease
    run: Callable[[str, tuple[str, ...], str], Awaitable[BackupOutcome]]
    """Makes a backup in a target that has the last good one, by its id, and reads these repositories anew. Raises MeshError."""
    metrics: BackupMetrics

    async def run_forever(self) -> None:
        """Look whether one is due, again and again."""
        clock, settings = self.reports.clock, self.reports.settings
        while True:
            seen = settings.target, self.stands_aside()
            try:
                await self.look_once()
            except (CatalogUnavailable, OutcomeUnknown) as error:
                log.info("backup_not_looked_at", extra={"error": str(error)})
            began_ms = clock.monotonic_ms()
            while (settings.target, self.stands_aside()) == seen and clock.monotonic_ms() - began_ms < LOOK_MS:
                await clock.sleep(SETTING_LOOK_MS)

    async def look_once(self) -> bool:
        """Make a backup where one is due and nobody is at it; whether this node made one. Raises CatalogUnavailable."""
        report, settings = await self.reports.read(), self.reports.settings
        target, now_ms = settings.target, self.reports.clock.wall_ms()
        is_told = report is not None and report.target == target
        self.metrics.set_backup(*((report.good_ms, report.not_saved) if report is not None and is_told else (0, 0)))
        is_fit = not self.activity.is_draining() and not self.stands_aside()
        if not is_fit or not is_due(report, target, settings.interval_ms, now_ms):
            return False
        if not await self.lease.hold():
            return False
        try:
            report = await self.reports.read()  # whoever had the lease until now may have made one
            if is_due(report, target, settings.interval_ms, now_ms):
                await self._make(target, report if report is not None and report.target == target else None)
                return True
            return False
        finally:
            await self.lease.release()

    async def _make(self, target: str, last: BackupReport | None) -> None:
        clock = self.reports.clock
        began_ms = clock.wall_ms()
        log.info("backup_began", extra={"target": target})
        outcome = await self._run_with_lease(target, last)
        is_good = not outcome.failure
        kept = (0, "") if last is None else (last.good_ms, last.backup)
        good_ms, backup = (began_ms, outcome.backup) if is_good else kept
        # A run that died has read none of it anew for certain.
        unmended = () if is_good or last is None else last.damaged
        report = BackupReport(
            target=target,
            node=self.own,
            began_ms=began_ms,
            ended_ms=clock.wall_ms(),
            failure=outcome.failure[:1_000],
            good_ms=good_ms,
            backup=backup,
            not_saved=len(outcome.not_saved),
            named=outcome.not_saved[:5],
            damaged=outcome.damaged or unmended,
        )
        level = logging.INFO if is_good else logging.WARNING
        log.log(level, "backup_ended", extra={"backup": outcome.backup, "failure": outcome.failure, "target": target})
        await self.reports.catalog.transact([], [Put(BACKUP_REPORT, encode_backup_report(report))])
        self.metrics.set_backup(good_ms, report.not_saved)

    async def _run_with_lease(self, target: str, last: BackupReport | None) -> BackupOutcome:
        """Run, and keep the lease meanwhile; another node may go on where that fails."""
        keeping = asyncio.ensure_future(self._keep_lease())
        try:
            anew, known = ((), "") if last is None else (last.damaged, last.backup)
            return await self.run(target, anew, known)
        except MeshError as error:
            return BackupOutcome(failure=str(error))
        finally:
            keeping.cancel()

    async def _keep_lease(self) -> None:
        while True:
            await self.reports.clock.sleep(self.lease.lease_ms // 3)
            try:
                await self.lease.hold()
            except CatalogUnavailable as error:
                log.info("backup_lease_not_kept", extra={"error": str(error)})
