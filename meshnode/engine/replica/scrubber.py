"""Looks for damage on this node's disk, in the background and on demand. `core/scrub.py` judges, this looks and acts.

    quick  every `scrub.quick_interval_ms`: positions, references and names of files, against memory and record
    deep   every `scrub.interval_ms`, each replica at a time of its own: also what references lead to, and every byte of packs and loose objects, at
           `scrub.bytes_per_s_max`, two small ones a second; at once where a read of objects failed, and again while a damaged replica is in use
    damaged --> engine/replica/damage.py

A scrub holds the replica's lock only while it compares positions and references; objects are read while writes go on.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import (
    CatalogUnavailable,
    Corrupt,
    DeadlineExceeded,
    Hindered,
    MeshError,
    Overloaded,
    RepositoryNotFound,
    reason_of,
)
from meshnode.base.ids import Generation, parse_repository_id
from meshnode.base.lru import LruCache
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import ScrubSettings
from meshnode.core.record import RepositoryState
from meshnode.core.round import ReplicaKey
from meshnode.core.scrub import SOUND, Finding, Verdict, in_turn, judge_files, real_problems
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.ground.intervals import LOOK_MS, elapse, rest, rest_factor, rest_ms_max
from meshnode.engine.ground.queued_semaphore import QueuedSemaphore
from meshnode.engine.ground.records import RecordAt, Records
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.damage import DamagedReplicas
from meshnode.engine.replica.looks import look_quickly
from meshnode.engine.replica.lost_files import AGAIN_MS, LostFiles
from meshnode.engine.replica.repairer import SETTLE_MS
from meshnode.engine.replica.replicas import Replicas
from meshnode.engine.replica.served_packs import ServedPacks
from meshnode.ports import ScrubReport, Trouble

log = logging.getLogger("meshnode.engine")

LIST_MS: Final = 86_400_000
"""Age at which the list of replicas that are to be read in depth is made anew."""
WAITING_MAX: Final = 256
"""Scrubs on demand that wait for a place; each may take minutes."""
QUEUE_MAX: Final = WAITING_MAX + 2
"""Most scrubs that wait: those on demand, and the two passes of the background."""
RETRY_AFTER_MS: Final = 10_000
TAKE_OUT_MS: Final = 10_000
"""How long a scrub keeps its place for what it found damaged to be set aside: a full disk may take days."""
PARENTS_FAULT: Final = "objects are missing that it shares with the repository it was forked from, which is damaged"
REST_FACTOR: Final = 10
"""Looks at one replica that nobody asked for take a tenth of the time at most."""
QUICK_REST_FACTOR: Final = 100
"""A hundredth of the time is enough for quick looks; with very many replicas a pass takes longer than its interval."""
REPLICA_BYTES: Final = 10 << 20
"""What a replica counts for beside its size: a small one costs three git processes, and there may be very many."""
RESTS_MAX: Final = 5_000
"""Replicas of which the last deep look is remembered."""
PROBLEMS_MAX: Final = 20
"""Complaints of git that a report names; one broken pack can make thousands."""


@dataclass(kw_only=True)
class _Look:
    """One look at a replica."""

    finding: Finding
    is_whole: bool = False
    """Everything was read, and nothing is wrong with it."""
    problems: tuple[str, ...] = ()
    generation: Generation = Generation(0)
    was_active: bool = False
    """Whether the record was that of an active repository when the look began."""


class Scrubber:
    """Implements `ports.Scrubs`."""

    def __init__(
        self,
        *,
        site: Site,
        records: Records,
        replicas: Replicas,
        damaged: DamagedReplicas,
        activity: NodeActivity,
        settings: ScrubSettings,
    ) -> None:
        self._own = site.own
        self._records = records
        self._replicas = replicas
        self._damaged = damaged
        self._activity = activity
        self._clock = site.clock
        self._supervisor = site.supervisor
        self._settings = settings
        self._meter = site.meter
        self._lost_files = LostFiles(site=site, replicas=replicas, damaged=damaged, settings=settings)
        self._places = QueuedSemaphore(places=lambda: settings.slots, queue_max=lambda: QUEUE_MAX, limit="scrub.slots")
        self._running: dict[ReplicaKey, asyncio.Task[ScrubReport]] = {}
        self._doubted: set[ReplicaKey] = set()
        """Replicas whose look for a doubt waits or runs."""
        self._rests_until_ms: LruCache[ReplicaKey, int] = LruCache(RESTS_MAX)
        """Until when a replica is not read in depth again for anybody's doubt, on the monotonic clock."""

    def start(self) -> None:
        """Begin to look in the background, when and where the settings want it."""
        self._supervisor.keep("scrub-quick", self._look_forever)
        self._supervisor.keep("scrub-deep", self._read_forever)
        self._supervisor.keep("scrub-served", ServedPacks(self._replicas, self._clock, self._settings).run_forever)
        self._lost_files.start()

    async def scrub(self, key: ReplicaKey) -> ScrubReport:
        """Read everything of this node's replica now. See `ports.Scrubs`."""
        task = self._running.get(key)
        if task is None:
            if len(self._running) >= WAITING_MAX:
                raise Overloaded("too many scrubs wait", retry_after_ms=RETRY_AFTER_MS, waiting=len(self._running))
            task = self._supervisor.spawn("scrub-asked", self._scrub(key, is_deep=True))
            self._running[key] = task
            task.add_done_callback(lambda _: self._running.pop(key, None))
        return await asyncio.shield(task)

    def doubt(self, key: ReplicaKey, reason: str) -> None:
        """Have a replica looked at whose objects could not be read. That may be the reader's fault, who asked for what no
        reference leads to: so a replica is not read over and over for it. What is found is logged under the id of that read.
        """
        if self._activity.is_damaged(key) or key in self._running or key in self._doubted or not self._may_look(key):
            return
        log.warning("replica_doubted", extra={"repository": key.repository, "reason": reason})
        task = self._supervisor.spawn("scrub-doubted", self._follow_doubt(key, reason))
        self._doubted.add(key)
        task.add_done_callback(lambda _: self._doubted.discard(key))

    async def _follow_doubt(self, key: ReplicaKey, reason: str) -> None:
        """Look at a replica, then at its parent: what a fork could not read may lie there, and its own scrub reads no byte of that."""
        if await self._scrub_quietly(key, is_deep=True, is_paced=False) is Verdict.SOUND:
            self._replicas.findings.note_harmless(key, reason)
        with suppress(MeshError):
            state = await self._replicas.disk.store.load(key)
            if state is not None and state.fork_parent is not None:
                self.doubt(ReplicaKey(key.home, parse_repository_id(state.fork_parent)), reason)

    def _may_look(self, key: ReplicaKey) -> bool:
        """Whether the last deep look that nobody had asked for is long enough ago, measured by how long its reading took."""
        return self._clock.monotonic_ms() >= (self._rests_until_ms.get(key) or 0)

    # ------------------------------------------------------------ the background

    async def _read_forever(self) -> None:
        """Read every replica in depth at its own time. So a restart neither puts it off nor has all of them read at once."""
        done_ms = self._clock.wall_ms()
        while True:
            interval_ms, listed_ms = self._settings.interval_ms, self._clock.wall_ms()
            done_ms = max(done_ms, listed_ms - interval_ms)  # after a standstill of weeks everything is read once
            for due_ms, key in await self._list_turns(interval_ms, done_ms, until_ms=listed_ms + LIST_MS):
                while (now_ms := self._clock.wall_ms()) < due_ms:
                    if self._settings.interval_ms != interval_ms or now_ms >= listed_ms + LIST_MS:
                        break
                    await self._clock.sleep(min(due_ms - now_ms, LOOK_MS))
                done_ms = min(due_ms, now_ms)
                if now_ms < due_ms:
                    break
                await self._scrub_quietly(key, is_deep=True)
            else:
                await self._clock.sleep(min(interval_ms or LOOK_MS, LOOK_MS))

    async def _list_turns(self, interval_ms: int, done_ms: int, *, until_ms: int) -> list[tuple[int, ReplicaKey]]:
        """Who is read when, up to a time, and the first one after it, which is waited for until the list is made anew."""
        keys = await self._replicas.disk.store.list_replicas(is_exact=False) if interval_ms else []
        return await in_background(len(keys), in_turn, self._own, keys, interval_ms, done_ms, until_ms)

    async def _look_forever(self) -> None:
        """Look at every replica quickly, again and again."""
        interval_ms = lambda: self._settings.quick_interval_ms  # noqa: E731
        await elapse(self._clock, interval_ms)
        while True:
            began_ms = self._clock.monotonic_ms()
            try:
                keys = await self._replicas.disk.store.list_replicas(is_exact=False)
                for key in keys:
                    is_in_use = self._activity.trouble_of(key, Trouble.DAMAGED) is not None
                    since_ms = self._clock.monotonic_ms()
                    await self._scrub_quietly(key, is_deep=is_in_use and self._may_look(key))
                    most_ms = rest_ms_max(self._settings.quick_interval_ms, len(keys))
                    await rest(
                        self._clock, rest_factor(QUICK_REST_FACTOR, len(keys)), since_ms=since_ms, most_ms=most_ms
                    )
            except MeshError as error:
                log.warning("scrub_ended_early", extra={"error": str(error)})
            await elapse(self._clock, interval_ms, since_ms=began_ms)

    async def _scrub_quietly(self, key: ReplicaKey, *, is_deep: bool, is_paced: bool = True) -> Verdict:
        """One replica that nobody waits for, at the rate that is allowed where it `is_paced`."""
        began_ms = self._clock.monotonic_ms()
        read_bytes, verdict = REPLICA_BYTES, Verdict.UNFINISHED
        try:
            await self._replicas.ready(key)
            with suppress(Corrupt):  # for the look to find
                await self._replicas.disk.store.purge(key)
            verdict = (await self._scrub(key, is_deep=is_deep)).verdict
            if is_deep:
                read_bytes += await self._replicas.disk.reader.size_bytes(key)
        except RepositoryNotFound:
            return verdict  # deleted, or set aside, while the pass was on its way
        except MeshError as error:
            log.info("scrub_postponed", extra={"repository": key.repository, "error": str(error)})
        if is_deep and is_paced:
            due_ms = lambda: max(1, read_bytes * 1_000 // self._settings.bytes_per_s_max)  # noqa: E731
            await elapse(self._clock, due_ms, since_ms=began_ms)
        return verdict

    # ------------------------------------------------------------ one replica

    async def _scrub(self, key: ReplicaKey, *, is_deep: bool) -> ScrubReport:
        await self._replicas.ready(key)
        async with self._places:
            look = await self._look(key, is_deep=is_deep)
            findings = (*((look.finding.reason,) if look.finding.reason else ()), *look.problems)
            action, kept = "", ""
            if look.finding.verdict is Verdict.DAMAGED:
                action, kept = await self._take_out(key, "; ".join(findings)[:1_000])
            elif look.finding.verdict is Verdict.UNFINISHED:
                self._replicas.report_behind(key, f"scrub: {look.finding.reason}")
                action = "left to repair"
            elif look.is_whole:
                self._activity.end_trouble(key, Trouble.DAMAGED)
        if is_deep or look.finding.verdict is Verdict.DAMAGED:
            self._meter.count_scrub(look.finding.verdict.value)
            log.info(
                "scrubbed",
                extra={"repository": key.repository, "verdict": look.finding.verdict.value, "action": action},
            )
        return ScrubReport(
            node=self._own,
            verdict=look.finding.verdict,
            findings=findings,
            action=action,
            kept=kept,
            generation=look.generation,
        )

    async def _look(self, key: ReplicaKey, *, is_deep: bool) -> _Look:
        copy = self._activity.copy_of(key)
        look = await self._look_at_copy(key, is_deep=is_deep)
        if look.finding.verdict is Verdict.DAMAGED and (await self._is_deleted(key, look) or copy.is_gone):
            return _Look(finding=Finding(Verdict.UNFINISHED, "the replica went while it was looked at"))
        return look

    async def _is_deleted(self, key: ReplicaKey, look: _Look) -> bool:
        """Whether the repository was deleted during a look, which took its files away."""
        if not look.was_active:
            return False
        try:
            record = await self._records.find_by_id(key.repository)
        except CatalogUnavailable:
            return False
        return record is None or record.state is not RepositoryState.ACTIVE

    async def _look_at_copy(self, key: ReplicaKey, *, is_deep: bool) -> _Look:
        at = await self._records.read(key)
        if at.record is None or self._own not in at.partition.members:
            return _Look(finding=SOUND)
        if self._activity.is_damaged(key) or any(repair.key == key for repair in self._activity.repairs()):
            return _Look(finding=Finding(Verdict.UNFINISHED, "the replica is being repaired"))
        look = _Look(finding=SOUND, was_active=at.record.state is RepositoryState.ACTIVE)
        try:
            await self._replicas.settling.within(key, at.record, SETTLE_MS)
            with self._earning_rest(key) if is_deep and key not in self._running else nullcontext():
                look.finding, look.generation = await self._compare(key, at)
                if is_deep and look.finding.verdict is Verdict.SOUND and look.generation:
                    look.problems = await self._object_problems(key)
                    look.is_whole = not look.problems
                    if look.problems and await self._is_parents_fault(key):
                        return _Look(finding=Finding(Verdict.UNFINISHED, PARENTS_FAULT), generation=look.generation)
        except Corrupt as damage:
            look.finding = Finding(Verdict.DAMAGED, str(damage))
        except (DeadlineExceeded, Overloaded, Hindered) as error:
            look.finding = Finding(Verdict.UNFINISHED, error.message) if look.generation else _unapplied(error)
        except CatalogUnavailable:
            raise
        except MeshError as error:
            unread = Finding(Verdict.UNFINISHED, f"its objects could not be read: {reason_of(error)}")
            look.finding = await self._find_absent(key, at) or (unread if look.generation else _unapplied(error))
        if look.problems:
            look.finding = Finding(Verdict.DAMAGED, "objects are damaged or missing")
        return look

    async def _compare(self, key: ReplicaKey, at: RecordAt) -> tuple[Finding, Generation]:
        """The verdict on positions, references and names of files; the generation that the files say."""
        look = await look_quickly(self._own, self._replicas, key, at)
        absent = look.absent
        if absent and look.finding.verdict is Verdict.SOUND:
            await self._clock.sleep(AGAIN_MS)
            absent = real_problems(absent, (await look_quickly(self._own, self._replicas, key, at)).absent)
        return judge_files(look.finding, absent), look.generation

    async def _find_absent(self, key: ReplicaKey, at: RecordAt) -> Finding | None:
        """The damage that keeps a replica from applying what is published, where that is a file that is missing."""
        try:
            absent = (await look_quickly(self._own, self._replicas, key, at)).absent
        except Corrupt as damage:
            return Finding(Verdict.DAMAGED, str(damage))
        return judge_files(SOUND, absent) if absent else None

    async def _object_problems(self, key: ReplicaKey) -> tuple[str, ...]:
        reader = self._replicas.disk.reader
        first = (await reader.inspect(key, is_deep=True)).problems
        if not first:
            return ()
        return real_problems(first, (await reader.inspect(key, is_deep=True)).problems)[:PROBLEMS_MAX]

    @contextmanager
    def _earning_rest(self, key: ReplicaKey) -> Iterator[None]:
        """Have a replica rest for what is done inside. Waits for a place or the catalog cost nothing."""
        began_ms = self._clock.monotonic_ms()
        try:
            yield
        finally:
            now_ms = self._clock.monotonic_ms()
            self._rests_until_ms.put(key, now_ms + REST_FACTOR * (now_ms - began_ms))

    async def _is_parents_fault(self, key: ReplicaKey) -> bool:
        """Whether a fork lacks what is damaged in the replica that it shares objects with; then that one is replaced."""
        state = await self._replicas.disk.store.load(key)
        if state is None or state.fork_parent is None:
            return False
        parent = ReplicaKey(key.home, parse_repository_id(state.fork_parent))
        if (lender := await self._replicas.disk.store.load(parent)) is None:
            return self._activity.trouble_of(parent, Trouble.LISTED) is not None  # set aside, and not filled yet
        if lender.is_deleted:  # nobody fills it anew
            return await self._is_parents_fault(parent)
        look = await self._look(parent, is_deep=True)
        if look.finding.verdict is Verdict.DAMAGED:
            self._damaged.take_out(parent, "; ".join((look.finding.reason, *look.problems))[:1_000])
        return look.finding.verdict is not Verdict.SOUND

    async def _take_out(self, key: ReplicaKey, reason: str) -> tuple[str, str]:
        """What was done about a damaged replica, and where the damaged copy is now."""
        task = self._damaged.take_out(key, reason)
        await asyncio.wait({task}, timeout=TAKE_OUT_MS / 1_000)
        if not task.done():
            if self._activity.is_damaged(key):
                return "out of use; listed and set aside as soon as catalog and disk let it be", ""
            return "in use until another replica is found to be sound", ""
        if task.result().is_whole:
            return "left in place and in use: all of it could be read afterwards", ""
        if not task.result().is_out:
            return "left in place and in use: no other replica is known to be sound", ""
        return "taken out and set aside; a peer's copy takes its place", task.result().kept


def _unapplied(error: MeshError) -> Finding:
    return Finding(Verdict.UNFINISHED, f"published writes cannot be applied: {reason_of(error)}")
