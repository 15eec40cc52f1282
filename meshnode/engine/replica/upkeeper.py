"""Keeps this node's replicas fast: combines packs whenever enough have come, one replica of a repository at a time.

    a pack comes in --counted--> `upkeep.packs_min` there: look --> something to combine? --> the repository's turn --> combine
    those of a flood that become one file count as one, and have the replica looked at when it is over
    a node that is busy with writes lets twice as many come, and looks when the burst is over
    the first pack since the start, or one with everything there is: look, as nobody knows what is there
    packs were combined or are heavy, and then none came for a moment (on a busy node, a minute): look whether one is to be made of them
    all were made one: not again for ten times as long as that took; a rest that came meanwhile is made up for then
    work failed: the same wait; other combinations go on without the largest pack, after a second failure without all of its packs
    every `upkeep.interval_ms`: look at replicas that were written to since the last look, or where it led to nothing
    after a start, and once a day: look at all of them; what came before this node started was not counted
    each look ends with the references: where many have a file each, they are packed

The turn, a leased key, is advice: without it the replicas of a busy repository, which get their packs at the same moment, would
all be at it at once. It is waited for a moment at a time, and done without where packs have become many. Light work and heavy
work have places of their own, so that a large repository keeps no small one waiting. A replica under repair or damaged is
left alone.
"""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from dataclasses import field
from functools import partial
from typing import Final

from meshnode.base.errors import Corrupt, MeshError, Overloaded, ReplicaBehind, RepositoryNotFound
from meshnode.base.lru import LruCache
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import UpkeepSettings
from meshnode.core.keys import upkeep_key
from meshnode.core.round import ReplicaKey
from meshnode.core.upkeep import (
    PackFacts,
    is_graph_due,
    is_urgent,
    may_run_beside,
    plan_at_rest,
    plan_combination,
    plan_heavy,
    size_of,
)
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.ground.intervals import elapse, rest, rest_factor
from meshnode.engine.ground.queued_semaphore import QueuedSemaphore
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.replicas import Replicas
from meshnode.engine.replica.spared_work import SparedWork, Work
from meshnode.ports import Compare, Put, Upkeep, UpkeepReport

log = logging.getLogger("meshnode.engine")

TURN_MS: Final = 30_000
"""A node that dies gives the turn back after this."""
TURN_RETRY_MS: Final = (250, 500, 1_000, 2_000, 5_000, 10_000)
"""Pauses between two looks whether the turn is free; a light combination takes a tenth of a second."""
TURN_TAKEN: Final = "another replica of the repository has its upkeep just now"
ASKED_WAIT_MS: Final = 2 * TURN_MS
"""Longest wait of somebody who asks, for upkeep that is under way."""
ASKED_RETRY_MS: Final = 250
ASKED_PACKS_MIN: Final = 2
"""Packs that are enough to make one of them where somebody asks for it."""
WAITING_MAX: Final = 64
SEEN_MAX: Final = 10_000
LIGHT_BYTES: Final = 64 << 20
"""A combination of less is over in a second or two."""
LIGHT_PLACES: Final = 2
ALL_MS: Final = 86_400_000
"""Time from one look at all replicas to the next."""
REST_FACTOR: Final = 20
"""Looks at all replicas, most of which have nothing to combine, take a twentieth of the time at most."""
LOOKS: Final = 4
"""Times that a replica is looked at, at most, while `upkeep.packs_min` packs come: packs in progression stay as they are."""
BUSY_FACTOR: Final = 2
"""A node that is busy with writes lets so many times the packs come: most of what a small combination costs is the same for any number."""
AT_REST_MS: Final = 2_000
"""Time without a new pack after which a flood of them is taken to be over."""
AT_REST_BUSY_MS: Final = 60_000
"""The same while the node is busy with writes to others: what is done at rest is for clones, and would take from those."""
AT_REST_PASSES: Final = (1, 4, 16, 64, 256, 1_024)
"""After so many times `upkeep.interval_ms` a look at rest that led to nothing is made again: it may fail late, and each time."""
GRAPH_PACKS: Final = 240
"""Packs that are combined before the commit graph is written again: git reads what it does not hold from the objects."""


@dataclass(slots=True)
class _New:
    """What came to a replica since the last look; nothing where only references moved."""

    brought: int = 0
    """Packs, as rounds and repairs brought them."""
    files: int = 0
    """Packs on disk that they have become."""


@dataclass(kw_only=True)
class Upkeeper:
    """Implements `ports.Upkeeping`."""

    site: Site
    upkeep: Upkeep
    replicas: Replicas
    activity: NodeActivity
    settings: UpkeepSettings
    on_doubt: Callable[[ReplicaKey, str], None]
    """Has a replica looked at whose packs git could not read."""
    _new: defaultdict[ReplicaKey, _New] = field(default_factory=lambda: defaultdict(_New), init=False)
    _seen: LruCache[ReplicaKey, int] = field(default_factory=lambda: LruCache(SEEN_MAX), init=False)
    """Packs that the last look found, or left; one that is forgotten has the next pack looked at."""
    _postponed: set[ReplicaKey] = field(default_factory=set, init=False)
    """Replicas whose last look led to nothing: no turn, no room, a repair, work that it was spared."""
    _unrested: dict[ReplicaKey, int] = field(default_factory=dict, init=False)
    """Passes since that happened to a look at rest, or it found the replica spared; no other look makes one pack of all."""
    _waiting: set[ReplicaKey] = field(default_factory=set, init=False)
    """Replicas that wait for their turn."""
    _busy: dict[ReplicaKey, list[Sequence[PackFacts]]] = field(default_factory=dict, init=False)
    """What is being combined."""
    _since_graph: LruCache[ReplicaKey, int] = field(default_factory=lambda: LruCache(SEEN_MAX), init=False)
    """Packs combined since the commit graph was written; `GRAPH_PACKS` where much came in few. The graph of one that is forgotten
    is written later."""
    _awaiting_graph: set[ReplicaKey] = field(default_factory=set, init=False)
    """Replicas whose commit graph waits for a place; it will hold what comes meanwhile too."""
    _flooded: dict[ReplicaKey, bool] = field(default_factory=dict, init=False)
    """Replicas whose rest is waited for, and whether a pack has come since that was asked last."""

    def __post_init__(self) -> None:
        self._spared = SparedWork(self.site)
        self._heavy = QueuedSemaphore(
            places=lambda: self.settings.slots, queue_max=lambda: WAITING_MAX, limit="upkeep.slots"
        )
        self._light = QueuedSemaphore(places=lambda: LIGHT_PLACES, queue_max=lambda: WAITING_MAX, limit="upkeep.slots")

    def start(self) -> None:
        """Begin to look in the background, when the settings want it."""
        self.site.supervisor.keep("upkeep", self._run_forever)
        self.site.supervisor.keep("upkeep-all", self._look_at_all_forever)

    def note_pack(self, key: ReplicaKey, *, is_everything: bool = False) -> None:
        """Count a pack that came to a replica; enough of them have it looked at. `is_everything`: it is a replica filled anew.

        A node that starts often would never look otherwise, and go on without a commit graph.
        """
        new = self._new[key]
        new.brought += 1
        new.files += self.upkeep.count_new_packs(key)
        if key in self._flooded:
            self._flooded[key] = True
        if not self.settings.interval_ms:
            return
        seen = self._seen.get(key)
        if is_everything or seen is None:
            self._seen.put(key, 0)
            del self._new[key]
            self.site.supervisor.spawn_apart("upkeep-first", self._keep_up(key))
            return
        packs, packs_min = seen + new.files, self._packs_min()
        if packs < packs_min and seen + new.brought >= self.settings.packs_min:
            self._await_rest(key)  # else the next burst would begin with this work
        if packs < packs_min or new.files < packs_min // LOOKS:
            return
        if key not in self._waiting or is_urgent(packs, packs_min):
            del self._new[key]
            self.site.supervisor.spawn_apart("upkeep-due", self._keep_up(key))

    def note_edits(self, key: ReplicaKey) -> None:
        """Have the next pass look at a replica whose references moved without a pack."""
        if self.settings.interval_ms:
            self._new.setdefault(key, _New())

    async def optimise(self, key: ReplicaKey, *, packs_min: int = ASKED_PACKS_MIN) -> UpkeepReport:
        """Combine packs, from `packs_min` on, bring the commit graph up to date, pack references. Raises as `ports.Upkeeping`."""
        report = await self._combine_in_turn(key, packs_min)
        if self._since_graph.peek(key):
            self._since_graph.drop(key)
            await self.upkeep.write_commit_graph(key)
        await self._pack_references(key, is_asked=True)
        return report

    # ------------------------------------------------------------ when

    def _packs_min(self) -> int:
        return self.settings.packs_min * (BUSY_FACTOR if self.activity.is_busy() else 1)

    async def _run_forever(self) -> None:
        """Look at the replicas that were written to."""
        while True:
            await elapse(self.site.clock, lambda: self.settings.interval_ms)
            self._unrested = {key: passes + 1 for key, passes in self._unrested.items() if passes < AT_REST_PASSES[-1]}
            for key, passes in self._unrested.items():
                if passes in AT_REST_PASSES:
                    self._await_rest(key)
            await self._look_at([*self._new.keys() | self._postponed], REST_FACTOR)

    async def _look_at_all_forever(self) -> None:
        """Look at those that rest too, once a day and when the settings want fewer packs. That may take all day."""
        due_ms = packs_min = 0
        while True:
            await elapse(self.site.clock, lambda: self.settings.interval_ms)
            now_ms = self.site.clock.monotonic_ms()
            if now_ms < due_ms and self.settings.packs_min == packs_min:
                continue
            try:
                keys = await self.replicas.disk.store.list_replicas(is_exact=False)
            except MeshError as error:
                log.warning("upkeep_ended_early", extra={"error": str(error)})
                continue
            due_ms, packs_min = now_ms + ALL_MS, self.settings.packs_min
            await self._look_at(keys, rest_factor(REST_FACTOR, len(keys)))

    async def _look_at(self, keys: Iterable[ReplicaKey], factor: int) -> None:
        for key in keys:
            since_ms = self.site.clock.monotonic_ms()
            self._new.pop(key, None)
            await self._keep_up(key)
            await rest(self.site.clock, factor, since_ms=since_ms)

    def _await_rest(self, key: ReplicaKey) -> None:
        async def then_keep_up() -> None:
            rested_ms = 0
            while self._flooded[key] or (self.activity.is_busy() and rested_ms < AT_REST_BUSY_MS):
                rested_ms = AT_REST_MS + (0 if self._flooded[key] else rested_ms)
                self._flooded[key] = False
                await self.site.clock.sleep(AT_REST_MS)
            del self._flooded[key]
            if key in self._new:
                self._new[key] = _New()  # the next pass still comes by: the last files of a flood may follow later
            if await self._keep_up(key, is_at_rest=True):
                self._unrested.pop(key, None)
            else:
                self._unrested.setdefault(key, 0)

        if key not in self._flooded:
            self._flooded[key] = True
            self.site.supervisor.spawn_apart("upkeep-at-rest", then_keep_up())

    def _make_up_for_rest(self, key: ReplicaKey) -> None:
        if key in self._unrested and self.settings.interval_ms:
            self._await_rest(key)

    async def _keep_up(self, key: ReplicaKey, *, is_at_rest: bool = False) -> bool:
        """Combine what is due of one replica; where another replica has the turn, a moment later. False: some may be left."""
        self._postponed.add(key)
        for pause_ms in TURN_RETRY_MS:
            try:
                while True:
                    is_spared = self._spared.has(key, Work.PACKS)
                    report = await self._combine(key, self._packs_min(), may_hurry=True, is_at_rest=is_at_rest)
                    await self._write_graph_if_due(key)
                    if not report.removed:
                        break
                    self._await_rest(key)
                if not self._spared.has(key, Work.REFERENCES):
                    with self._spared.if_it_fails(key, Work.REFERENCES):
                        await self._pack_references(key, is_asked=False)
                if not any(self._spared.has(key, work) for work in Work):
                    self._postponed.discard(key)
                return not is_spared
            except (Overloaded, ReplicaBehind) as error:  # the turn is taken, there is no room, or it is being repaired
                if self.activity.is_damaged(key):
                    break
                log.debug("upkeep_waits", extra={"repository": key.repository, "error": str(error)})
                if is_at_rest and error.message == TURN_TAKEN and pause_ms == TURN_RETRY_MS[-1]:
                    self._await_rest(key)  # the replicas come to rest together, and no later look makes up for this one
                    break
            except RepositoryNotFound:
                self._postponed.discard(key)
                return True
            except Corrupt as damage:
                self.on_doubt(key, str(damage))
                break
            except MeshError as error:
                log.info("upkeep_postponed", extra={"repository": key.repository, "error": str(error)})
                break
            self._waiting.add(key)
            try:
                await self.site.clock.sleep(pause_ms + self.site.entropy.below(pause_ms))
            finally:
                self._waiting.discard(key)
        return False

    # ------------------------------------------------------------ what

    async def _combine_in_turn(self, key: ReplicaKey, packs_min: int) -> UpkeepReport:
        """Combine for somebody who asks, after what is under way here and at other replicas, unless that takes long."""
        for _ in range(ASKED_WAIT_MS // ASKED_RETRY_MS):
            try:
                if key not in self._busy:
                    return await self._combine(key, packs_min, may_hurry=False)
            except Overloaded as error:
                if error.message != TURN_TAKEN:
                    raise
            await self.site.clock.sleep(ASKED_RETRY_MS)
        return await self._combine(key, packs_min, may_hurry=False)

    async def _combine(
        self, key: ReplicaKey, packs_min: int, *, may_hurry: bool, is_at_rest: bool = False
    ) -> UpkeepReport:
        """Combine once, beside what is being combined already.

        What runs by itself `may_hurry` where packs are many: it does without the turn then, and else stands back for other work.
        """
        if self.activity.is_damaged(key) or any(repair.key == key for repair in self.activity.repairs()):
            raise ReplicaBehind("this replica is being repaired", node=self.site.own)
        await self.replicas.ready(key)
        packs = await self.upkeep.packs(key)
        self._seen.put(key, len(packs))
        if is_graph_due(packs, is_flooded=key in self._flooded and self.activity.is_busy()):  # a look at rest follows
            self._since_graph.put(key, GRAPH_PACKS)
        running = self._busy.get(key, [])
        taken = {pack.name for chosen in running for pack in chosen}
        failed = self._spared.packs(key) if may_hurry else ()
        free = [pack for pack in packs if pack.name not in taken and pack.name not in failed]
        whole = plan_at_rest(free) if is_at_rest and not self._spared.has(key, Work.PACKS) else ()
        chosen = whole or (plan_heavy(free) if is_at_rest else ()) or plan_combination(free, packs_min)
        if not chosen and may_hurry and plan_heavy(free):
            self._await_rest(key)
        if not chosen or not may_run_beside(chosen, [size_of(one) for one in running]):
            return UpkeepReport(packs_before=len(packs), packs_after=len(packs))
        self._busy.setdefault(key, []).append(chosen)
        try:
            async with self._light if size_of(chosen) <= LIGHT_BYTES else self._heavy:
                combine = partial(self._make_one, key, chosen, is_all=bool(whole) and not taken)
                if running or (may_hurry and is_urgent(len(packs), packs_min)):
                    report = await combine(is_urgent=True)
                else:
                    async with self._turn(key):
                        report = await combine(is_urgent=not may_hurry)
        finally:
            self._busy[key].remove(chosen)
            if not self._busy[key]:
                del self._busy[key]
        if report.doubt:
            self.on_doubt(key, report.doubt)
        self._seen.put(key, report.packs_after)
        self._since_graph.put(key, (self._since_graph.peek(key) or 0) + report.removed)
        log.info(
            "packs_combined",
            extra={
                "repository": key.repository,
                "packs_before": report.packs_before,
                "packs_after": report.packs_after,
                "note": report.note,
            },
        )
        return report

    async def _make_one(
        self, key: ReplicaKey, packs: Sequence[PackFacts], *, is_all: bool, is_urgent: bool
    ) -> UpkeepReport:
        began_ms = self.site.clock.monotonic_ms()
        blamed = packs if self._spared.packs(key) else [max(packs, key=lambda pack: pack.size_bytes)]
        with self._spared.if_it_fails(key, Work.PACKS, [pack.name for pack in blamed]):
            report = await self.upkeep.combine(key, packs, is_urgent=is_urgent)
        if is_all:  # a flood in bursts has many rests
            self._spared.begin(key, Work.PACKS, began_ms, then=partial(self._make_up_for_rest, key))
        return report

    async def _write_graph_if_due(self, key: ReplicaKey) -> None:
        is_due = (self._since_graph.peek(key) or 0) >= GRAPH_PACKS
        if not is_due or key in self._awaiting_graph or self._spared.has(key, Work.GRAPH):
            return
        self._awaiting_graph.add(key)
        try:
            await self._heavy.acquire()  # of a long history it is as much work as a large combination
        finally:
            self._awaiting_graph.discard(key)
        try:
            if not self._spared.has(key, Work.GRAPH):  # the one before may have failed meanwhile
                self._since_graph.drop(key)
                with self._spared.if_it_fails(key, Work.GRAPH):
                    await self.upkeep.write_commit_graph(key)
        finally:
            self._heavy.release()

    async def _pack_references(self, key: ReplicaKey, *, is_asked: bool) -> None:
        if packed := await self.upkeep.pack_references(key, is_asked=is_asked):
            log.info("references_packed", extra={"repository": key.repository, "references": packed})

    @asynccontextmanager
    async def _turn(self, key: ReplicaKey) -> AsyncIterator[None]:
        """Have the repository's turn inside. Raises Overloaded: another node has it."""
        lease = await self.site.catalog.open_lease(TURN_MS)
        name = upkeep_key(key.repository)
        try:
            if await self.site.catalog.transact([Compare(name, 0)], [Put(name, self.site.own.encode(), lease)]) is None:
                raise Overloaded(TURN_TAKEN, retry_after_ms=TURN_MS)
            keeper = self.site.supervisor.spawn("upkeep-turn", self._keep(lease))
            try:
                yield
            finally:
                keeper.cancel()
        finally:
            try:
                await self.site.catalog.close_lease(lease)
            except MeshError as error:  # it ends by itself; what was done is done
                log.info("upkeep_turn_not_given_back", extra={"error": str(error)})

    async def _keep(self, lease: int) -> None:
        while True:
            await self.site.clock.sleep(TURN_MS // 3)
            try:
                await self.site.catalog.keep_lease(lease)
            except MeshError as error:
                log.info("upkeep_turn_not_kept", extra={"error": str(error)})
