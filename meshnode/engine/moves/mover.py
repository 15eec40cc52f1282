"""Moves replicas to where they are to be: plans what must move, and takes moves forward step by step.

    lease (advice) --> partitions, nodes --> targets that must change --> survey --> next steps --> progress
                       from the catalog      core/targets.py             records    core/moves.py

One node plans at a time, by a lease; two that believe they do harm nothing, since every step is a compare-and-set
(`engine/moves/move_steps.py`). All state is in the catalog, so whoever takes the lease next goes on. The nodes that are
being filled do the work by their usual repair.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Coroutine, Mapping, Sequence
from contextlib import suppress
from dataclasses import field
from itertools import compress
from typing import Any, Final

from meshnode.base.errors import CatalogUnavailable, Corrupt, MeshError, OutcomeUnknown
from meshnode.base.ids import NodeId, PartitionId
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import RebalanceSettings
from meshnode.core.cluster import decode_settings
from meshnode.core.control import MoveControl, NodeUsage, decode_control, decode_usage, encode_progress
from meshnode.core.keys import CLUSTER, MOVE_CONTROL, MOVE_PROGRESS, NODES, ONLINE, USAGE
from meshnode.core.moves import (
    AwaitNode,
    AwaitRepair,
    Fill,
    ListEverywhere,
    Step,
    changes_members,
    choose_turns,
    is_moving,
    nodes_needed,
    plan_step,
)
from meshnode.core.nodes import Node, NodeState, decode_node, decode_online
from meshnode.core.partition import Partition
from meshnode.core.quorum import quorum_size
from meshnode.core.read_replicas import (
    may_stay,
    partition_with_read_replicas,
    plan_read_replicas,
    read_replicas_held,
)
from meshnode.core.targets import Cluster, partition_sizes, partition_with_target, plan_targets
from meshnode.engine.ground.duty_lease import DutyLease
from meshnode.engine.ground.intervals import elapse
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.partition_records import PartitionRecords
from meshnode.engine.ground.ranges import read_all
from meshnode.engine.ground.site import Site
from meshnode.engine.ground.survey import Surveyed, read_partitions, survey
from meshnode.engine.moves.absent_nodes import AbsentNodes
from meshnode.engine.moves.catalog_gc import CatalogGc
from meshnode.engine.moves.move_progress import ProgressTracker
from meshnode.engine.moves.move_steps import MoveSteps
from meshnode.engine.moves.removal import Removal
from meshnode.ports import Put

log = logging.getLogger("meshnode.engine")

MEMBERS_PAUSE_MS: Final = 500
"""Pause between two changes of who votes in a partition: a write that meets both is refused, and most take a tenth of
this."""
STEPS_PER_TURN: Final = 3
"""Steps of one partition taken without another look; each reads its records once."""
FILLING_MS: Final = 10_000
"""How long a partition that is being filled is followed by what the node hears of its records. Then they are read: a hint may be lost."""
LEFT_TURNS: Final = 3
"""Turns for which a planner that is cut off leaves the lease to others. Where nobody takes it, it looks again."""
STEPS_AT_ONCE: Final = 8
"""Partitions that take a step at the same time: nodes read together what changes together."""


@dataclass(frozen=True, kw_only=True)
class ClusterAt:
    """The cluster as the catalog has it, for one turn."""

    cluster: Cluster
    revisions: dict[PartitionId, int]
    control: MoveControl
    online: frozenset[NodeId]
    """Nodes with a lease, whether or not they answer."""
    stalled: frozenset[NodeId]
    """Those of them whose disks take no writes."""

    def is_cut_off(self) -> bool:
        """Whether most nodes that are online do not answer who has read this."""
        return len((self.online - self.stalled).intersection(self.cluster.away)) >= quorum_size(len(self.online) or 1)


@dataclass(kw_only=True)
class Mover:
    """Plans and moves while this node has the planner's lease."""

    site: Site
    membership: ClusterMembership
    steps: MoveSteps
    records: PartitionRecords
    removal: Removal
    absent_nodes: AbsentNodes
    lease: DutyLease
    catalog_gc: CatalogGc
    raise_format: Callable[[], Awaitable[object]]
    """Raises the cluster's format level where it can be raised (`engine/orders/format_raise.py`)."""
    settings: RebalanceSettings
    progress: ProgressTracker = field(init=False)
    _is_retired: bool = False
    _is_cut_off: bool = False
    _changed_ms: dict[PartitionId, int] = field(default_factory=dict)
    """When the members of a partition that somebody lives in were changed last."""
    _filling_ms: dict[PartitionId, int] = field(default_factory=dict)
    """When the records of a partition last said that it is being filled."""
    _idle_at: int = -1
    """The membership's version at which nothing was to be moved."""
    _held_ms: int | None = None
    """When the lease was kept last; None where it is another node's."""

    def __post_init__(self) -> None:
        self.progress = ProgressTracker(self.site.own, self.site.clock)

    def start(self) -> None:
        """Begin to plan whenever the lease can be had."""
        self.site.supervisor.keep("mover", self._run_forever)

    async def retire(self) -> None:
        """Let another node plan from now on: this one stops."""
        self._is_retired = True
        try:
            await self.lease.release()
        except MeshError as error:
            log.info("planner_lease_not_released", extra={"error": str(error)})

    async def _run_forever(self) -> None:
        while not self._is_retired:
            await elapse(self.site.clock, lambda: self.settings.interval_ms)
            try:
                if not await self._hold():
                    self._idle_at = -1
                    self.progress.note_nothing()
                    self.progress.note_untold()  # another node reports meanwhile
                    continue
                if not self.site.own_clock.is_doubted():
                    await self.catalog_gc.run_if_due()
                if self._idle_at != self.membership.version:
                    await self.run_once()
                await self.raise_format()
                if self._is_cut_off:
                    await self._leave_to_others()
            except (CatalogUnavailable, OutcomeUnknown) as error:
                log.warning("moves_postponed", extra={"error": str(error)})
            except MeshError:
                log.exception("moves_failed")

    async def _leave_to_others(self) -> None:
        """Who has the catalog and no peers would keep the lease for ever, and hold up every move."""
        self._is_cut_off, self._held_ms = False, None
        self.progress.note_untold()
        await self.lease.release()
        await elapse(self.site.clock, lambda: LEFT_TURNS * self.settings.interval_ms)

    async def _hold(self) -> bool:
        """Take or keep the lease; whether this node has it."""
        began_ms = self.site.clock.monotonic_ms()
        is_held = await self.lease.hold()
        self._held_ms = began_ms if is_held else None
        return is_held

    async def _keep_on(self) -> bool:
        """Keep the lease while a turn lasts; whether to go on. A second planner would try each step again, in vain."""
        if self._is_retired:
            return False
        if self._held_ms is None or self.site.clock.monotonic_ms() - self._held_ms < self.lease.lease_ms // 3:
            return True
        return await self._hold()

    async def _renew_forever(self) -> None:
        """Keep the lease during a single look or step: over some thousand records that takes longer than a lease."""
        while True:
            await self.site.clock.sleep(self.lease.lease_ms // 3)
            with suppress(MeshError):
                await self.lease.renew()

    async def run_once(self) -> int:
        """Plan what must move and take every move one step further; how many steps took effect."""
        version = self.membership.version
        now = await self.read()
        if self.site.own not in now.cluster.nodes:  # removed: no other node answers it any more
            await self.retire()
            return 0
        self._is_cut_off = now.is_cut_off()
        is_known = self._is_known(now)
        retargeted = await self._retarget(now) + await self._replace_read_replicas(now)
        removed = await self.removal.run_once(now.cluster, now.online - now.stalled)
        moving = [one for one in now.cluster.partitions if is_moving(one)]
        taken = 0
        if not moving:
            self.progress.note_nothing()
            is_settled = is_known and not (retargeted or removed or _is_anyone_going(now.cluster))
            self._idle_at = version if is_settled else -1
        elif now.control.is_paused:
            self.progress.note_paused(len(moving))
        else:
            renewing = self.site.supervisor.spawn("mover-lease", self._renew_forever())
            try:
                taken = await self._advance(now, moving)
            finally:
                renewing.cancel()
        await self._report()
        return taken

    def _is_known(self, now: ClusterAt) -> bool:
        """Whether the node's own view of the cluster is what the plan is made from.

        Otherwise its version says nothing of the plan: what was seen here may be over before the view hears of it.
        """
        return (
            now.cluster.nodes == self.membership.nodes()
            and {one.partition: one for one in now.cluster.partitions} == self.membership.partitions()
            and now.cluster.factor == self.membership.settings().replication_factor
            and now.control.is_paused == self.membership.are_moves_paused()
            and now.online == set(self.membership.online())
            and not now.online & set(now.cluster.away)  # of whoever does not answer, nothing tells when it does
        )

    async def read(self, *, is_order: bool = False) -> ClusterAt:
        """Read what plans are made from. `is_order`: an operator waits, and is to hear of each node as it is now."""
        (settings, control) = await self.site.catalog.get([CLUSTER, MOVE_CONTROL])
        if settings is None:
            raise Corrupt("the catalog holds no cluster")
        partitions = await read_partitions(self.site.catalog)
        nodes: dict[NodeId, Node] = {}
        for entry in await read_all(self.site.catalog, NODES):
            node = decode_node(entry.value)
            nodes[node.node] = node
        usage: list[NodeUsage] = [decode_usage(entry.value) for entry in await read_all(self.site.catalog, USAGE)]
        leases = [decode_online(entry.value) for entry in await read_all(self.site.catalog, ONLINE)]
        online = frozenset(lease.node for lease in leases)
        stalled = frozenset(lease.node for lease in leases if lease.is_stalled)
        absent = await self.absent_nodes.look(nodes, (online | {self.site.own}) - stalled, is_fresh=is_order)
        return ClusterAt(
            cluster=Cluster(
                nodes=nodes,
                partitions=[partition for partition, _ in partitions],
                factor=decode_settings(settings.value).replication_factor,
                usage=usage,
                away=absent.away,
                given_up=absent.given_up,
            ),
            revisions={partition.partition: revision for partition, revision in partitions},
            control=MoveControl() if control is None else decode_control(control.value),
            online=online,
            stalled=stalled,
        )

    async def set_targets(self, now: ClusterAt, targets: dict[PartitionId, tuple[NodeId, ...]]) -> set[PartitionId]:
        """Write a plan's targets; those that took effect. A partition that changed meanwhile keeps what it has."""
        changes: dict[PartitionId, Coroutine[Any, Any, bool]] = {}
        for partition in sorted(now.cluster.partitions, key=lambda one: one.partition):
            number = partition.partition
            wanted = partition_with_target(partition, targets[number]) if number in targets else partition
            if wanted != partition:
                changes[number] = self.steps.set_target(partition, now.revisions[number], wanted)
        return set(compress(changes, await self._do_all(list(changes.values()), is_order=True)))

    async def _do_all(self, steps: Sequence[Coroutine[Any, Any, bool]], *, is_order: bool) -> list[bool]:
        """Take steps of different partitions, some at once; whether each took effect.

        When the lease is lost, those that are left are another node's to take, unless they are a plan's order.

        Raises:
            MeshError: of the first that failed, when those that had begun are over.
        """
        done: list[bool] = []
        try:
            while len(done) < len(steps) and (await self._keep_on() or is_order):
                answers = await asyncio.gather(*steps[len(done) : len(done) + STEPS_AT_ONCE], return_exceptions=True)
                for answer in answers:
                    if isinstance(answer, BaseException):
                        raise answer
                    done.append(answer)
        finally:
            for step in steps:
                step.close()  # nothing, for one that has run
        return [*done, *(False for _ in steps[len(done) :])]

    async def _retarget(self, now: ClusterAt) -> int:
        """Write where partitions are to be; how many changes were tried."""
        plan = plan_targets(now.cluster, is_balancing=False)
        self.progress.note_blocked(plan.blocked)
        await self.set_targets(now, plan.targets)
        by_number = {one.partition: one for one in now.cluster.partitions}
        return sum(
            partition_with_target(by_number[number], target) != by_number[number]
            for number, target in plan.targets.items()
        )

    async def _replace_read_replicas(self, now: ClusterAt) -> int:
        """Have read replicas off nodes that go or became replicas, and others in their place; how many changes were
        tried: one that failed, or of which nobody knows, is looked at again.
        """
        nodes = now.cluster.nodes
        held = read_replicas_held(now.cluster.partitions)
        changed = 0
        for one in now.cluster.partitions:
            if not one.read_replicas_wanted and not one.read_replicas:
                continue
            wanted = one.read_replicas_wanted
            if now.control.is_paused:  # whoever must go goes, nobody comes
                wanted = min(wanted, sum(1 for node in one.read_replicas if may_stay(one, nodes.get(node))))
            chosen = plan_read_replicas(one, nodes, held, wanted=wanted, away=now.cluster.away)
            if chosen == one.read_replicas:
                continue
            after = partition_with_read_replicas(one, chosen, wanted=one.read_replicas_wanted, known=nodes)
            await self.steps.set_target(one, now.revisions[one.partition], after)
            changed += 1
            held.update(set(chosen) - set(one.read_replicas))
        return changed

    async def _advance(self, now: ClusterAt, moving: Sequence[Partition]) -> int:
        zones = {node.node: node.zone for node in now.cluster.nodes.values()}
        sizes = partition_sizes(now.cluster.usage)
        active, waiting = choose_turns(
            moving,
            inhabited=await self.records.inhabited(),
            away=now.cluster.away,
            places=self.settings.partitions_at_once,
        )
        self.progress.note_moving({one.partition for one in moving})
        active = self._without_filling(active, {one.partition: one for one in moving}, now.cluster, sizes)
        taken = 0
        for _ in range(STEPS_PER_TURN):
            looked_at = await survey(self.site.catalog, active, self.records.of)
            steps: list[Coroutine[Any, Any, bool]] = []
            for one in looked_at:
                step = plan_step(one.at.partition, one.tally, zones, now.cluster.away)
                number = one.at.partition.partition
                self.progress.note_move(number, one.tally.records, step, sizes.get(number, 0))
                if isinstance(step, Fill):
                    self._filling_ms[number] = self.site.clock.monotonic_ms()
                steps.append(self._take(one, step, now.cluster.away))
            done = await self._do_all(steps, is_order=False)
            taken += sum(done)
            active = [one.at.partition.partition for one, is_taken in zip(looked_at, done, strict=True) if is_taken]
            if not active:
                break
        self.progress.note_waiting([(sizes.get(number, 0), self.records.count(number)) for number in waiting])
        return taken

    def _without_filling(
        self,
        active: Sequence[PartitionId],
        moving: Mapping[PartitionId, Partition],
        cluster: Cluster,
        sizes: Mapping[PartitionId, int],
    ) -> list[PartitionId]:
        """The partitions whose records are to be read; of the others the progress is noted."""
        since_ms = self.site.clock.monotonic_ms() - FILLING_MS
        filling = {}
        for number in active:
            if (read_ms := self._filling_ms.get(number, since_ms)) > since_ms:
                tally = self.records.tally(number)
                step = plan_step(moving[number], tally, {}, cluster.away)
                if isinstance(step, Fill):
                    filling[number] = read_ms
                    self.progress.note_move(number, tally.records, step, sizes.get(number, 0))
        self._filling_ms = filling
        return [number for number in active if number not in filling]

    async def _take(self, surveyed: Surveyed, step: Step | None, away: Collection[NodeId]) -> bool:
        partition, now_ms = surveyed.at.partition.partition, self.site.clock.monotonic_ms()
        if changes_members(step) and surveyed.tally.records:
            if now_ms - self._changed_ms.get(partition, -MEMBERS_PAUSE_MS) < MEMBERS_PAUSE_MS:
                return False
            self._changed_ms[partition] = now_ms
        match step:
            case None | Fill() | AwaitRepair() | AwaitNode():
                return False
            case ListEverywhere() if not surveyed.at.partition.joining:
                return False
            case _ if await self.absent_nodes.do_answer(nodes_needed(surveyed.at.partition, step, away)):
                return await self.steps.take(surveyed, step, away)
            case _:
                return False

    async def _report(self) -> None:
        """Tell the cluster how far moves are; what is not told this time is told the next."""
        report = self.progress.report()
        if report is None:
            return
        try:
            await self.site.catalog.transact([], [Put(MOVE_PROGRESS, encode_progress(report))])
        except (CatalogUnavailable, OutcomeUnknown) as error:
            self.progress.note_untold()
            self._idle_at = -1  # the last word on a move is told too
            log.info("progress_not_told", extra={"error": str(error)})


def _is_anyone_going(cluster: Cluster) -> bool:
    return any(node.state is NodeState.DELETING for node in cluster.nodes.values())
