"""One node at a time makes a backup when it is due, and everyone hears what came of it."""

from __future__ import annotations

import asyncio

import pytest

from meshnode.base.errors import MeshError
from meshnode.base.ids import NodeId
from meshnode.catalog.memory import MemoryCatalog
from meshnode.config import BackupSettings
from meshnode.core.keys import BACKUP_REPORT, BACKUP_RUNNER
from meshnode.engine.ground.duty_lease import DutyLease
from meshnode.engine.orders.backups import BackupOutcome, BackupReports, BackupSchedule
from meshnode.ports import Put

DAY_MS = 86_400_000


class Clock:
    def __init__(self):
        self.now_ms = 100 * DAY_MS

    def wall_ms(self):
        return self.now_ms

    monotonic_ms = wall_ms

    async def sleep(self, _duration_ms):
        await asyncio.Event().wait()  # whoever waits is ended before


class Activity:
    def __init__(self):
        self.is_out = False

    def is_draining(self):
        return self.is_out


class Metrics:
    def __init__(self):
        self.told = []

    def set_backup(self, good_ms, not_saved):
        self.told.append((good_ms, not_saved))


class Site:
    """Nodes that share a catalog."""

    def __init__(self):
        self.clock = Clock()
        self.catalog = MemoryCatalog(clock=self.clock)
        self.outcomes = []
        self.orders = []
        self.metrics = Metrics()
        self.activity = Activity()

    def node(self, name, run=None):
        return BackupSchedule(
            own=NodeId(name),
            reports=BackupReports(catalog=self.catalog, settings=BackupSettings(target="/b"), clock=self.clock),
            activity=self.activity,
            stands_aside=lambda: False,
            lease=DutyLease(own=NodeId(name), catalog=self.catalog, lease_ms=3_000, key=BACKUP_RUNNER),
            run=run or self.run,
            metrics=self.metrics,
        )

    async def run(self, target, anew, _known):
        self.orders.append((target, anew))
        outcome = self.outcomes.pop(0)
        if isinstance(outcome, MeshError):
            raise outcome
        return outcome


async def test_a_backup_is_made_once_in_each_interval_by_whoever_looks_first():
    site = Site()
    first, second = site.node("n1"), site.node("n2")
    site.outcomes = [BackupOutcome(backup="one"), BackupOutcome(backup="two", not_saved=("a/b",))]
    began_ms = site.clock.now_ms
    assert await first.look_once()
    assert not await second.look_once()
    assert site.metrics.told[-1] == (began_ms, 0)
    site.clock.now_ms += DAY_MS
    assert await second.look_once()
    assert site.metrics.told[-1] == (began_ms + DAY_MS, 1)
    report = await first.reports.read()
    assert (report.node, report.backup, report.named) == ("n2", "two", ("a/b",))


async def test_a_node_that_stands_aside_makes_none_and_looks_again_once_that_is_over():
    site = Site()
    node, waits = site.node("n1"), []
    site.outcomes = [BackupOutcome(backup="one")]
    node.stands_aside = lambda: not waits

    async def sleep(_duration_ms):
        waits.append(len(site.orders))
        if len(waits) == 2:
            raise TimeoutError

    site.clock.sleep = sleep
    with pytest.raises(TimeoutError):
        await node.run_forever()
    assert waits == [0, 1]


async def test_nobody_begins_while_another_is_at_it():
    site = Site()
    begun, done = asyncio.Event(), asyncio.Event()

    async def run(_target, _anew, _known):
        begun.set()
        await done.wait()
        return BackupOutcome(backup="one")

    at_work = asyncio.create_task(site.node("n1", run).look_once())
    await begun.wait()
    assert not await site.node("n2").look_once()
    done.set()
    assert await at_work


async def test_what_failed_is_told_and_the_last_good_one_is_not_forgotten():
    site = Site()
    node = site.node("n1")
    good_ms = site.clock.now_ms
    site.outcomes = [
        BackupOutcome(backup="one"),
        MeshError("the process died"),
        BackupOutcome(backup="three", failure="cannot be restored", damaged=("a/b",)),
        BackupOutcome(backup="four"),
    ]
    for failure in ("", "the process died", "cannot be restored"):
        assert await node.look_once()
        report = await node.reports.read()
        assert (report.failure, report.good_ms, report.backup) == (failure, good_ms, "one")
        assert len(node.reports.warnings(report)) == bool(failure)
        site.clock.now_ms += DAY_MS
    assert await node.look_once()
    assert site.orders[-1] == ("/b", ("a/b",))


async def test_damage_is_read_anew_though_a_run_between_died():
    site = Site()
    node = site.node("n1")
    site.outcomes = [
        BackupOutcome(backup="one", failure="cannot be restored", damaged=("a/b",)),
        MeshError("the process died"),
        BackupOutcome(backup="two"),
        BackupOutcome(backup="three"),
    ]
    for _ in range(4):
        assert await node.look_once()
        site.clock.now_ms += DAY_MS
    assert [anew for _, anew in site.orders] == [(), ("a/b",), ("a/b",), ()]


async def test_a_node_out_of_service_makes_none():
    site = Site()
    site.activity.is_out = True
    assert not await site.node("n1").look_once()


async def test_a_report_that_cannot_be_read_gives_way_to_that_of_a_new_backup():
    site = Site()
    node = site.node("n1")
    await site.catalog.transact([], [Put(BACKUP_REPORT, b"{")])
    site.outcomes = [BackupOutcome(backup="one")]
    assert await node.look_once()
    assert (await node.reports.read()).backup == "one"


async def test_nobody_begins_while_a_backup_takes_longer_than_the_lease():
    site = Site()
    ticks, waits = asyncio.Queue(), asyncio.Queue()

    async def sleep(duration_ms):
        waits.put_nowait(duration_ms)
        await ticks.get()

    async def run(_target, _anew, _known):
        for _ in range(10):
            site.clock.now_ms += await waits.get()
            assert not await site.node("n2").look_once()
            ticks.put_nowait(None)
        return BackupOutcome(backup="one")

    site.clock.sleep = sleep
    assert await site.node("n1", run).look_once()
