"""One node's engine, put together: what knows what, and the order of starting and stopping.

    start:  membership (read the cluster) -> recovery (nothing is served yet) -> settling, announce -> repairs
    stop:   no new work -> leave the online list -> running pushes end -> tasks cancelled

The same assembly runs in production over real adapters and in tests over memory ones.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from typing import Any, Final

from meshnode.base.errors import CatalogUnavailable, MeshError
from meshnode.base.ids import NodeId, PartitionId, RepositoryId
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import (
    ImportSettings,
    LimitSettings,
    ReadSettings,
    RebalanceSettings,
    ReplicationSettings,
    RepositorySettings,
    ScrubSettings,
    UpkeepSettings,
)
from meshnode.core.accounts import ClusterNote
from meshnode.core.applications import Application
from meshnode.core.keys import RECORDS
from meshnode.core.nodes import Node
from meshnode.core.record import Record
from meshnode.core.round import ReplicaKey, Round
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.ground.asked_transport import AskedTransport
from meshnode.engine.ground.cluster_notes import ClusterNotes
from meshnode.engine.ground.disk_note import DiskNote
from meshnode.engine.ground.duty_lease import DutyLease
from meshnode.engine.ground.entry_feed import EntryFeed
from meshnode.engine.ground.family_notes import FamilyNotes
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.meter import Meter
from meshnode.engine.ground.own_clock import OwnClock
from meshnode.engine.ground.own_lease import OwnLease
from meshnode.engine.ground.own_waits import Ping
from meshnode.engine.ground.partition_records import PartitionRecords
from meshnode.engine.ground.read_replica_notes import ReadReplicaNotes
from meshnode.engine.ground.records import Records
from meshnode.engine.ground.repository_index import RepositoryIndex
from meshnode.engine.ground.router import CandidateRouter
from meshnode.engine.ground.site import Site
from meshnode.engine.ground.slots import WriteSlots
from meshnode.engine.ground.supervisor import Supervisor
from meshnode.engine.moves.absent_nodes import AbsentNodes
from meshnode.engine.moves.catalog_gc import CatalogGc
from meshnode.engine.moves.families import Families
from meshnode.engine.moves.initial_placement import InitialPlacements
from meshnode.engine.moves.move_orders import MoveOrders
from meshnode.engine.moves.move_steps import MoveSteps
from meshnode.engine.moves.mover import Mover
from meshnode.engine.moves.read_replica_orders import ReadReplicaOrders
from meshnode.engine.moves.removal import Removal
from meshnode.engine.moves.repository_factors import RepositoryFactors
from meshnode.engine.orders.audit import AuditTrail
from meshnode.engine.orders.format_raise import FormatRaise
from meshnode.engine.orders.repository_configs import RepositoryConfigs
from meshnode.engine.positions.abstention import abstain
from meshnode.engine.positions.positioned_transport import FollowingTransport
from meshnode.engine.positions.positions import open_positions
from meshnode.engine.replica.catalog_age import CatalogAge
from meshnode.engine.replica.damage import DamagedReplicas
from meshnode.engine.replica.departure import Departure
from meshnode.engine.replica.disk_watch import Beat, DiskWatch
from meshnode.engine.replica.disowning import Disowning
from meshnode.engine.replica.feed import Feed
from meshnode.engine.replica.first_look import FirstLook
from meshnode.engine.replica.first_use import FirstUse
from meshnode.engine.replica.forgetting import Forgetter
from meshnode.engine.replica.looks_for_moves import LooksForMoves
from meshnode.engine.replica.losses import DataLosses
from meshnode.engine.replica.pace import FillPace
from meshnode.engine.replica.participant import Participant
from meshnode.engine.replica.reader import Reader
from meshnode.engine.replica.recovery import CATALOG_PAUSE_MS, Recovery
from meshnode.engine.replica.remembered_rounds import RememberedRounds
from meshnode.engine.replica.repair_queue import RepairQueue
from meshnode.engine.replica.repairer import Repairer
from meshnode.engine.replica.replicas import Disk, Replicas
from meshnode.engine.replica.repository_positions import PositionsTable
from meshnode.engine.replica.run_notes import INTERVAL_MS, RunNotes
from meshnode.engine.replica.scrubber import Scrubber
from meshnode.engine.replica.sweep import Sweeper
from meshnode.engine.replica.sync import Synchroniser
from meshnode.engine.replica.upkeeper import Upkeeper
from meshnode.engine.replica.usage import DiskSpace, UsageReporter
from meshnode.engine.replica.write_log import WriteLog
from meshnode.engine.write.api_writes import ApiWrites
from meshnode.engine.write.expiry import Expiry
from meshnode.engine.write.git_transport import GitTransport
from meshnode.engine.write.imports import ApiImports
from meshnode.engine.write.links import Links
from meshnode.engine.write.lone_writers import LoneWriters
from meshnode.engine.write.mirrors import Mirrors
from meshnode.engine.write.rounds import RoundDriver
from meshnode.engine.write.shared_rounds import SharedRounds
from meshnode.engine.write.soft_deletes import SoftDeletes
from meshnode.engine.write.write_turns import WriteTurns
from meshnode.engine.write.writer import Writer
from meshnode.ports import (
    Catalog,
    Clock,
    Entropy,
    FetchProtocol,
    Membership,
    Peers,
    PushProtocol,
    Remotes,
    RemoteTransport,
    Transport,
    Upkeep,
)
from meshnode.ports.positions import PositionStore

log = logging.getLogger("meshnode.engine")

LED_HERE: Final = ("push", "operation", "writer-api", "shared-rounds", "round-commit", "round-abort")
"""Tasks of writes that this node leads, by how their names begin. Nothing that runs for ever may begin so: a node would
never be drained, and its stop would wait in vain."""


async def _keep_no_note(_: object) -> None:
    return


@dataclass(frozen=True, kw_only=True)
class World:
    """The adapters an engine stands on."""

    disk: Disk
    upkeep: Upkeep
    catalog: Catalog
    clock: Clock
    entropy: Entropy
    push_protocol: PushProtocol
    fetch_protocol: FetchProtocol
    make_peers: Callable[[Membership], tuple[Peers, RemoteTransport]]
    """Called once, with the membership that knows where nodes are."""
    meter: Meter
    run_note_ms: int = INTERVAL_MS
    """How often the disk is told how far the catalog has got."""
    remotes: Remotes | None = None
    """None: repositories that follow other servers are not brought up to date here."""
    positions: PositionStore | None = None
    """How far users have come; None: every read asks the catalog."""
    disk_space: DiskSpace | None = None
    """None: what the disk holds is not known."""
    disk_beat: Beat | None = None
    """None: a disk that hangs is not noticed."""
    catalog_ping: Ping | None = None
    """None: all nodes share a machine with the catalog, and none is found to lag."""
    note_read_replicas: Callable[[frozenset[PartitionId]], Awaitable[None]] = _keep_no_note
    """Writes down, for a rebuild of the catalog, which partitions this node has read replicas of."""
    note_cluster: Callable[[ClusterNote], Awaitable[None]] = _keep_no_note
    """Writes down, for the same, the cluster's nodes and its factor."""
    note_families: Callable[[Mapping[RepositoryId, PartitionId]], Awaitable[None]] = _keep_no_note
    """Writes down, for the same, which fork families have a partition for themselves."""
    note_format_level: Callable[[int], Awaitable[None]] = _keep_no_note
    """Writes down which format level the cluster has, so that no older program is started on this disk."""
    on_keys: Callable[[Sequence[Node], Sequence[Application]], None] = lambda _nodes, _applications: None
    """Told who is known, at start and after every change."""
    on_refused: Callable[[MeshError], None] = lambda _: None
    """Told why this node must stop: by this catalog it may not go on."""
    on_settings: Callable[[bytes | None], None] = lambda _: None
    """Told the catalog's entry of shared settings, at start where there is one, and after every change."""


class NodeEngine:
    """Everything of one node between its servers and its adapters."""

    def __init__(
        self,
        *,
        own: NodeId,
        version: str,
        world: World,
        replication: ReplicationSettings,
        limits: LimitSettings,
        scrub: ScrubSettings | None = None,
        upkeep: UpkeepSettings | None = None,
        rebalance: RebalanceSettings | None = None,
        imports: ImportSettings | None = None,
        reads: ReadSettings | None = None,
        repositories: RepositorySettings | None = None,
    ) -> None:
        self.own = own
        self.world = world
        self._limits = limits
        rebalance, lone = rebalance or RebalanceSettings(), LoneWriters()
        self.supervisor = Supervisor()
        self.site = Site(
            own=own,
            catalog=world.catalog,
            clock=world.clock,
            own_clock=OwnClock(world.clock),
            entropy=world.entropy,
            supervisor=self.supervisor,
            meter=world.meter,
        )
        self.activity = NodeActivity(world.clock)
        self.activity.wait_for(lambda: self.supervisor.count(*LED_HERE))
        self.audit = AuditTrail(catalog=world.catalog, clock=world.clock, supervisor=self.supervisor)
        self.records = Records(world.catalog, self.supervisor, on_elsewhere=self._on_elsewhere)
        self.family_notes = FamilyNotes(supervisor=self.supervisor, write=world.note_families)
        self.format_note: DiskNote[int] = DiskNote(
            name="format-level", supervisor=self.supervisor, write=world.note_format_level
        )
        self.membership = ClusterMembership(
            site=self.site,
            on_keys=world.on_keys,
            on_change=self._on_cluster_change,
            on_settings=world.on_settings,
            is_full=self.activity.is_full,
            is_stalled=self.activity.is_stalled,
        )
        self._notes = ClusterNotes(
            membership=self.membership,
            nodes=DiskNote(name="cluster-nodes", supervisor=self.supervisor, write=world.note_cluster),
            read_replicas=ReadReplicaNotes(own=own, supervisor=self.supervisor, write=world.note_read_replicas),
        )
        self.lease = OwnLease(site=self.site, membership=self.membership, version=version, settings=replication)
        self.peers, self.remote = world.make_peers(self.membership)
        self.replicas = Replicas(
            site=self.site,
            disk=world.disk,
            records=self.records,
            settings=replication,
            on_repair=self._on_repair,
            on_doubt=self._on_doubt,
            on_pack=self._on_pack,
            on_edits=self._on_edits,
            on_created=self._on_created,
            activity=self.activity,
            ready=self._make_ready,
            note_new=self._on_new,
        )
        self.age = CatalogAge(site=self.site, disk=world.disk, records=self.records, on_older=world.on_refused)
        self.participant = Participant(
            own=own,
            replicas=self.replicas,
            on_damaged=self._on_damaged,
            on_foreign=(lone.note_foreign, self.peers.note_foreign, self._on_led),
            during_pack=lone.foreign_pack,
            is_repair_waiting=self._is_repair_waiting,
            meter=world.meter,
        )
        self._pace = FillPace(self.site, self.membership, self.records, self.activity, rebalance)
        self.repairer = Repairer(
            site=self.site,
            records=self.records,
            membership=self.membership,
            replicas=self.replicas,
            synchroniser=Synchroniser(
                replicas=self.replicas,
                peers=self.peers,
                entropy=world.entropy,
                meter=world.meter,
                pace=self._pace,
                settings=replication,
            ),
            activity=self.activity,
            age=self.age,
            on_damaged=self._on_damaged,
            on_left=self._on_left,
            on_held=self._on_held,
        )
        self.repairs = RepairQueue(
            site=self.site,
            repairer=self.repairer,
            activity=self.activity,
            settings=replication,
        )
        self.index = RepositoryIndex(world.clock)
        self.sweeper = Sweeper(
            site=self.site,
            records=self.records,
            membership=self.membership,
            index=self.index,
            replicas=self.replicas,
            activity=self.activity,
            age=self.age,
            settings=replication,
            repair=self.repairs.enqueue,
            is_waiting=self.repairs.is_waiting,
            on_read_again=self._on_read_again,
        )
        self.record_feed = EntryFeed(
            site=self.site, prefix=RECORDS, followers=(self.sweeper, self.index), is_busy=self.activity.is_busy
        )
        self.damaged = DamagedReplicas(
            site=self.site,
            records=self.records,
            replicas=self.replicas,
            peers=self.peers,
            repairer=self.repairer,
            activity=self.activity,
            is_repaired=self.repairs.is_running,
            on_gone=self.repairs.enqueue,
        )
        self.first_use = FirstUse(
            site=self.site,
            replicas=self.replicas,
            look=FirstLook(
                site=self.site,
                records=self.records,
                membership=self.membership,
                replicas=self.replicas,
                repairer=self.repairer,
                repairs=self.repairs,
                damaged=self.damaged,
                activity=self.activity,
                age=self.age,
            ),
            disowning=Disowning(site=self.site),
        )
        self.scrubber = Scrubber(
            site=self.site,
            records=self.records,
            replicas=self.replicas,
            damaged=self.damaged,
            activity=self.activity,
            settings=scrub or ScrubSettings(),
        )
        self.upkeeper = Upkeeper(
            site=self.site,
            upkeep=world.upkeep,
            replicas=self.replicas,
            activity=self.activity,
            settings=upkeep or UpkeepSettings(),
            on_doubt=self._on_doubt,
        )
        self.losses = DataLosses(
            site=self.site,
            records=self.records,
            online=self.membership.online,
            peers=self.peers,
            replicas=self.replicas,
            participant=self.participant,
        )
        self.driver = RoundDriver(
            site=self.site,
            records=self.records,
            membership=self.membership,
            peers=self.peers,
            participant=self.participant,
            settings=replication,
            driven=self.replicas.driven,
            on_led=self._on_led,
        )
        self.writer = Writer(
            site=self.site,
            records=self.records,
            membership=self.membership,
            peers=self.peers,
            replicas=self.replicas,
            driver=self.driver,
            slots=WriteSlots(limits),
            turns=WriteTurns(limits),
            links=Links(limits, replication),
        )
        self.shared = SharedRounds(self.writer, limits)
        self.mover = self._make_mover(replication, rebalance)
        self.moves = MoveOrders(catalog=world.catalog, membership=self.membership, mover=self.mover, clock=world.clock)
        self.read_replicas = ReadReplicaOrders(records=self.records, membership=self.membership, mover=self.mover)
        self.factors = RepositoryFactors(
            records=self.records,
            membership=self.membership,
            orders=self.moves,
            families=Families(catalog=world.catalog),
        )
        self.writes = ApiWrites(
            writer=self.writer,
            shared=self.shared,
            places=InitialPlacements(
                site=self.site, membership=self.membership, orders=self.moves, records=self.mover.records
            ),
            settings=repositories or RepositorySettings(),
        )
        self.configs = RepositoryConfigs(catalog=world.catalog, records=self.records)
        self.imports = ApiImports(writes=self.writes, supervisor=self.supervisor)
        self.mirrors = (
            None
            if world.remotes is None
            else Mirrors(
                site=self.site, writer=self.writer, remotes=world.remotes, settings=imports or ImportSettings()
            )
        )
        self.router = CandidateRouter(
            site=self.site,
            records=self.records,
            membership=self.membership,
            activity=self.activity,
            settings=reads or ReadSettings(),
            goes_by_positions=self._goes_by_positions,
        )
        self.reads = Reader(
            site=self.site,
            records=self.records,
            membership=self.membership,
            replicas=self.replicas,
            on_damaged=self._on_damaged,
            on_doubt=self._on_doubt,
            goes_by_positions=self._goes_by_positions,
        )
        self.transport: Transport = GitTransport(
            site=self.site,
            router=self.router,
            membership=self.membership,
            reader=self.reads,
            writer=self.writer,
            writes=self.writes,
            shared=self.shared,
            lone=lone,
            remote=AskedTransport(inner=self.remote, avoidance=self.router.avoidance),
            push_protocol=world.push_protocol,
            fetch_protocol=world.fetch_protocol,
            readers=self.replicas.readers,
        )
        self.positions = open_positions(
            site=self.site,
            store=world.positions,
            records=self.records,
            membership=self.membership,
            settings=reads or ReadSettings(),
            load=self.replicas.disk.store.load,
        )
        if self.positions is not None:
            self.transport = FollowingTransport(inner=self.transport, positions=self.positions)
        self.departure = Departure(
            site=self.site,
            records=self.records,
            membership=self.membership,
            replicas=self.replicas,
            activity=self.activity,
            age=self.age,
            pace=self._pace,
            settings=rebalance,
            on_dropped=self.sweeper.note_dropped,
        )
        self.usage = UsageReporter(
            site=self.site,
            records=self.records,
            replicas=self.replicas,
            settings=rebalance,
            disk_space=world.disk_space,
        )

        self.feed, self.write_log = self._make_histories()

    def _make_mover(self, replication: ReplicationSettings, rebalance: RebalanceSettings) -> Mover:
        """What plans moves, while this node has the lease for it."""
        steps = MoveSteps(self.world.catalog, self.records)
        return Mover(
            site=self.site,
            membership=self.membership,
            steps=steps,
            records=PartitionRecords(catalog=self.world.catalog, index=self.index, feed=self.record_feed),
            removal=Removal(catalog=self.world.catalog, steps=steps),
            absent_nodes=AbsentNodes(own=self.own, peers=self.peers, clock=self.world.clock),
            lease=DutyLease(own=self.own, catalog=self.world.catalog, lease_ms=replication.lease_ms),
            catalog_gc=CatalogGc(catalog=self.world.catalog, clock=self.world.clock),
            raise_format=FormatRaise(site=self.site, membership=self.membership, audit=self.audit).run_if_due,
            settings=rebalance,
        )

    def _make_histories(self) -> tuple[Feed, WriteLog]:
        """What tells of rounds that are over: to who follows them, and to who looks back."""
        remembered = RememberedRounds(
            own=self.own,
            membership=self.membership,
            replicas=self.replicas,
            participant=self.participant,
            peers=self.peers,
        )
        feed = Feed(table=PositionsTable(self.site), remembered=remembered)
        return feed, WriteLog(remembered)

    async def recover(self) -> None:
        """Read the cluster and look at the replicas that must not wait for it; nothing may be served before this returns."""
        while True:
            try:
                await self.membership.start()
                break
            except CatalogUnavailable as error:
                log.warning("start_waits_for_catalog", extra={"error": str(error)})
                await self.world.clock.sleep(CATALOG_PAUSE_MS)
        await Recovery(
            site=self.site,
            store=self.world.disk.store,
            membership=self.membership,
            look=self.first_use.look,
            first_use=self.first_use,
            disowning=self.first_use.disowning,
            age=self.age,
        ).run()
        if self.positions is None and self.membership.has_position_agreement:
            await abstain(self.site)

    async def serve(self, *, catch_up_ms: int = 0) -> None:
        """Take work: called when the servers listen.

        Says that this node is ready when each replica that was behind has had its turn, or after `catch_up_ms`.
        """
        self._notes.start()
        self.replicas.start()
        self.activity.check_with(lambda: ((), self.driver.stragglers.warnings()))
        self.activity.check_with(lambda: ((), self.lease.waits.warnings()))
        if self.world.catalog_ping is not None:
            self.lease.waits.start(self.world.catalog_ping)
        await self.lease.announce(is_looking=not self.first_use.is_over)
        self.age.start()
        self.repairs.start()
        self.sweeper.start()
        self.record_feed.start()
        self.scrubber.start()
        self.upkeeper.start()
        self.mover.start()
        if self.mirrors is not None:
            self.mirrors.start()
        Expiry(deletes=SoftDeletes(writes=self.writes), index=self.index).start()
        Forgetter(
            site=self.site,
            membership=self.membership,
            peers=self.peers,
            store=self.world.disk.store,
            settings=self.writes.settings,
        ).start()
        self.departure.start()
        self.usage.start()
        if (beat := self.world.disk_beat) is not None:
            DiskWatch(
                site=self.site,
                activity=self.activity,
                settings=self.driver.settings,
                beat=beat,
                wait=self.lease.waits.disk,
            ).start()
        RunNotes(site=self.site, store=self.world.disk.store, interval_ms=self.world.run_note_ms).start()
        if not self.first_use.is_over:
            self.supervisor.keep("first-looks", self._look_at_the_others)
            looks = LooksForMoves(
                site=self.site,
                membership=self.membership,
                lease=self.lease,
                records=self.records,
                residents=self.mover.records,
                store=self.world.disk.store,
                first_use=self.first_use,
                pace=self._pace,
            )
            self.supervisor.keep("first-looks-for-moves", looks.run)
        if self.positions is not None:
            self.positions.trust.start()
        await self.repairs.finish_turns(catch_up_ms)
        self.activity.note_started()

    async def _look_at_the_others(self) -> None:
        await self.first_use.look_at_all(self.sweeper.until_swept)
        await self.lease.note_looked()

    async def drain(self, limit_ms: int | None = None) -> None:
        """Take no new work, and wait for the rounds and pushes that run, for at most `limit_ms`; None: `limits.drain_ms`."""
        limit_ms = self._limits.drain_ms if limit_ms is None else limit_ms
        self.activity.note_stopping()
        self.feed.close()
        await self.lease.retire()
        await self.mover.retire()
        try:
            async with asyncio.timeout(limit_ms / 1000):
                for kind in (*LED_HERE, "participant-vote", "participant-commit", "replica-settle"):
                    await self.supervisor.drain(kind)
        except TimeoutError:
            log.warning("drain_cut_short", extra={"after_ms": limit_ms})

    async def close(self) -> None:
        """Cancel what is left and wait for its end."""
        await self.supervisor.close()

    def _make_ready(self, key: ReplicaKey) -> Coroutine[Any, Any, None]:
        return self.first_use.ready(key)

    def _on_new(self, key: ReplicaKey) -> None:
        self.first_use.note_new(key)

    def _on_repair(self, key: ReplicaKey, reason: str) -> None:
        self.repairs.enqueue(key, reason)

    def _is_repair_waiting(self, key: ReplicaKey) -> bool:
        return self.repairs.is_waiting(key)

    def _on_created(self, key: ReplicaKey) -> None:
        self.departure.note_created(key)

    def _on_left(self) -> None:
        self.departure.look_again()

    def _on_held(self, key: ReplicaKey) -> None:
        self.sweeper.note_held(key)

    def _goes_by_positions(self) -> bool:
        return self.positions is not None and self.positions.trust.is_followed

    def _on_led(self, round_: Round) -> None:
        self.router.note_led(round_.repository, round_.coordinator)

    def _on_damaged(self, key: ReplicaKey, reason: str) -> None:
        self.activity.note_damaged(key, reason)  # nothing of it is shown until it was looked at
        self.damaged.take_out(key, reason)

    def _on_doubt(self, key: ReplicaKey, reason: str) -> None:
        self.scrubber.doubt(key, reason)

    def _on_pack(self, key: ReplicaKey, is_everything: bool) -> None:
        self.upkeeper.note_pack(key, is_everything=is_everything)

    def _on_edits(self, key: ReplicaKey) -> None:
        self.upkeeper.note_edits(key)

    async def _on_elsewhere(self, record: Record) -> None:
        """A record names a partition that its family was not known to live in; it may be new."""
        self.family_notes.note(record)
        await self.membership.hear_of(record.partition)
        self.departure.look_again()  # last: a look before that would not find the family there

    def _on_read_again(self) -> None:
        self.age.look_again()
        self.departure.look_again()

    def _on_cluster_change(self) -> None:
        is_listed = self.own in self.membership.nodes()
        self.activity.note_resting(is_resting=not is_listed or not self.membership.is_available(self.own))
        self.format_note.note(self.membership.settings().format_level)
        self._notes.note()
        self.sweeper.note_cluster_changed()
