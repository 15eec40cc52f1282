"""A simulated cluster: production engines over a network, disks and a catalog that fail as a plan says.

One world is one run. Nodes are processes that die and come back on the same disk; `heal` ends every fault, after
which `unfinished` must become empty.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace
from random import Random

from meshnode.base.ids import NodeId, PartitionId
from meshnode.catalog.memory import MemoryCatalog
from meshnode.config import (
    LimitSettings,
    PushSettings,
    ReadSettings,
    RebalanceSettings,
    ReplicationSettings,
    RepositorySettings,
)
from meshnode.core import keys
from meshnode.core.cluster import ClusterSettings, encode_settings
from meshnode.core.formats import LEVEL_FIRST, LEVEL_NEWEST
from meshnode.core.moves import is_moving
from meshnode.core.nodes import Node, NodeState, decode_node, encode_node
from meshnode.core.partition import Partition, decode_partition, encode_partition
from meshnode.core.read_replicas import partition_with_read_replicas, plan_read_replicas
from meshnode.core.record import RepositoryState
from meshnode.core.refs import digest_of
from meshnode.core.targets import partition_with_target
from meshnode.engine.ground.meter import NullMeter
from meshnode.engine.node import NodeEngine
from meshnode.engine.node import World as Adapters
from meshnode.git.memory.store import MemoryUpkeep
from meshnode.git.protocol.receive_pack import ReceivePackProtocol
from meshnode.ports import Catalog, Compare, Put
from tests.sim.auditor import Auditor
from tests.sim.catalog_faults import CatalogFaults
from tests.sim.disks import open_disk
from tests.sim.followers import PositionWorld
from tests.sim.handovers import SimHandovers
from tests.sim.memory_cluster import FirstRelease, _unused_fetch
from tests.sim.network import Network, SimPeers
from tests.sim.plan import CALM, Plan
from tests.sim.power import SimDisk
from tests.sim.process import NodeClock, Process
from tests.sim.story import Story
from tests.sim.virtual_time import SeededEntropy, VirtualClock

PARTITIONS = 3
SETTINGS = ReplicationSettings(
    prepared_age_ms=1_500, prepare_ms=4_000, publish_ms=5_000, repair_sweep_ms=2_000, lease_ms=3_000
)

MOVES = RebalanceSettings(interval_ms=700, drop_after_ms=1_500, usage_interval_ms=86_400_000)

Plant = Callable[[NodeEngine], None]
"""Puts a bug into an engine that was just assembled."""


def no_bug(_engine: NodeEngine) -> None:
    """Leave the engine as it is."""


class World:
    """Everything of one run but its clients and faults."""

    def __init__(self, plan: Plan, story: Story, plant: Plant = no_bug) -> None:
        self.plan = plan
        self.story = story
        self.clock = VirtualClock()
        self.catalog = MemoryCatalog(clock=self.clock)
        self.media = {NodeId(name): SimDisk(Random(f"disk {name} {plan.seed}")) for name in plan.nodes}
        self.disks = {name: medium.memory for name, medium in self.media.items()}
        self.auditor = Auditor(self.catalog, self.disks, story)
        self.network = Network(Random(f"network {plan.seed}"), story, are_breaks_noticed=plan.has_uploads)
        self.auditor.count = self.network.count
        self.network.aborted = self.auditor.note_abort
        self.network.committed = self.auditor.note_commit
        self.entropy = SeededEntropy(plan.seed)
        self.positions = PositionWorld(plan.seed)
        self.processes: dict[NodeId, Process] = {}
        self.catalog_faults: dict[NodeId, CatalogFaults] = {}
        self.clocks: dict[NodeId, NodeClock] = {}
        self._states = dict.fromkeys(self.disks, NodeState.AVAILABLE)
        self.clock_offsets = dict.fromkeys(self.disks, 0)
        self._upgrades = Random(f"upgrades {plan.seed}")
        self.outdated = _outdated(plan, self._upgrades, list(self.disks))
        """Nodes that run the first release, as far as format levels go; every second start of one upgrades it."""
        self.auditor.is_outdated = lambda name: name in self.outdated and self.is_alive(name)
        self._plant = plant
        self._assembled: dict[NodeId, NodeEngine] = {}
        self._graves: dict[NodeId, asyncio.Task[None]] = {}

    # ------------------------------------------------------------ life and death

    async def begin(self) -> None:
        """Write the cluster into the catalog and start every node."""
        names = list(self.disks)
        settings = ClusterSettings(
            cluster_id="c",
            partition_count=PARTITIONS,
            replication_factor=self.plan.factor,
            format_level=LEVEL_FIRST if _is_upgraded(self.plan) else LEVEL_NEWEST,
        )
        writes = [Put(keys.CLUSTER, encode_settings(settings))]
        writes += [Put(keys.node_key(name), encode_node(_entry_of(name))) for name in names]
        for number in range(PARTITIONS):
            replicas = tuple(names[(number + offset) % len(names)] for offset in range(self.plan.factor))
            placed = Partition(partition=PartitionId(number), replicas=replicas)
            writes.append(Put(keys.partition_key(placed.partition), encode_partition(placed)))
        await self.catalog.transact([], writes)
        self.auditor.look([write.key for write in writes])
        for name in names:
            await self.start(name)

    async def start(self, name: NodeId) -> None:
        """Start a node on its disk; nothing happens where it runs."""
        running = self.processes.get(name)
        if running is not None and running.is_alive:
            return
        if (grave := self._graves.get(name)) is not None:
            await asyncio.shield(grave)
            if (again := self.processes.get(name)) is not None and again.is_alive:
                return
        if running is not None and name in self.outdated and self._upgrades.random() < 0.5:
            self.outdated.discard(name)
        if name in self.outdated and self.auditor.format_level > LEVEL_FIRST:
            self.auditor.violate(f"{name} was away while the format level rose, and cannot start with its old program")
        process = Process(name, Random(f"process {name} {self.plan.seed}"))
        process.on_death = lambda: self._on_death(process)
        process.on_full = lambda: self._on_full(name)
        self.processes[name] = self.network.processes[name] = process
        self.story.tell(name, "starts")
        process.spawn(self._live(process))

    async def _live(self, process: Process) -> None:
        engine = self._assemble(process)
        self._assembled[process.name] = engine
        await engine.recover()
        if not engine.first_use.is_over:
            self.network.count("start with replicas still to be looked at")
        self.auditor.check_serving(process.name)
        process.engine = engine
        await engine.serve()
        process.served.set()
        self.story.tell(process.name, "serves")

    def _assemble(self, process: Process) -> NodeEngine:
        name = process.name
        clock = self.clocks[name] = NodeClock(process)
        self.step_clock(name)
        faults = CatalogFaults(process, self.network, self.catalog, self.auditor)
        self.catalog_faults[name] = faults
        catalog: Catalog = self.catalog.client(faults)
        pace, is_watching = self.media[name].pace, self.plan.has_stalls and name not in self.outdated
        engine = NodeEngine(
            own=name,
            version="sim",
            world=Adapters(
                disk=open_disk(process, self.media[name], self.auditor),
                upkeep=MemoryUpkeep(),
                disk_beat=(lambda: process.spawn(pace.beat(process))) if is_watching else None,
                catalog=FirstRelease(catalog) if name in self.outdated else catalog,
                clock=clock,
                entropy=self.entropy,
                push_protocol=ReceivePackProtocol(PushSettings(), "sim"),
                fetch_protocol=_unused_fetch(),
                meter=NullMeter(),
                make_peers=lambda _membership: (
                    SimPeers(self.network, process),
                    SimHandovers(self.network, process),
                ),
                on_refused=lambda reason: self.auditor.violate(f"{name} stops: {reason}"),
                run_note_ms=(400, 2_000)[self.plan.seed // 2 % 2],
                positions=self.positions.server.client(self.positions.way_of(process))
                if self.plan.has_positions
                else None,
            ),
            replication=replace(SETTINGS, answer_first_ms=(0, 10)[self.plan.seed % 2]),
            limits=LimitSettings(queue_wait_ms=5_000),
            rebalance=MOVES,
            reads=ReadSettings(by="position"),
            repositories=RepositorySettings(deleted_kept_ms=(604_800_000, 3_000, 0)[self.plan.seed % 3]),
        )
        self._plant(engine)
        return engine

    def _on_death(self, process: Process) -> None:
        self.story.tell(process.name, "dies")
        engine = self._assembled.pop(process.name, None)
        self._graves[process.name] = asyncio.get_running_loop().create_task(process.bury(engine))

    def _on_full(self, name: NodeId) -> None:
        self.story.tell(name, "has no room left")
        self.network.count("disk full at a step")
        self.disks[name].is_full = True

    def lose_disk(self, name: NodeId) -> None:
        """Put a new, empty disk into a dead node."""
        keys, rounds = self.media[name].lose_everything()
        self.auditor.note_lost(name, keys, rounds)
        self.network.count("replicas lost with a disk", len(keys))
        self.story.tell(name, f"gets an empty disk for one with {len(keys)} replicas")

    def cut_power(self, name: NodeId) -> None:
        """End a node's process, and let its disk forget what was not synced."""
        self.processes[name].die()
        back = self.media[name].cut_power()
        if back:
            self.network.count("dropped records back after a power cut", back)
            self.story.tell(name, f"finds {back} dropped journal records again")

    def scrub(self, name: NodeId) -> None:
        """Have a node that serves read all of its replicas, as after reads that failed."""
        process = self.processes[name]

        async def doubt() -> None:
            await process.gate()
            for key in self.disks[name].replicas:
                process.engine.scrubber.doubt(key, "the run asks for it")

        if process.is_serving:
            process.spawn(doubt())

    def rotten_nodes(self) -> list[NodeId]:
        """Nodes with a replica that rots."""
        return [
            name
            for name, disk in self.disks.items()
            if any(one.problems and not one.state.is_deleted for one in disk.replicas.values())
        ]

    async def set_state(self, name: NodeId, state: NodeState) -> None:
        """Be the operator who wants another state for a node, and tries again where another one was faster."""
        key = keys.node_key(name)
        while True:
            (entry,) = await self.catalog.get([key])
            known = _entry_of(name) if entry is None else decode_node(entry.value)  # one that was removed comes back
            revision = 0 if entry is None else entry.revision
            wanted = replace(known, state=state)
            if await self.catalog.transact([Compare(key, revision)], [Put(key, encode_node(wanted))]) is not None:
                self._states[name] = state
                if entry is None and self.auditor.format_level > LEVEL_FIRST:
                    self.outdated.discard(name)  # a real join takes no program that is older than the cluster
                return

    async def move(self, number: PartitionId, wanted: Sequence[NodeId]) -> None:
        """Be the operator who wants a partition's replicas elsewhere."""
        key = keys.partition_key(number)
        (entry,) = await self.catalog.get([key])
        assert entry is not None
        partition = partition_with_target(decode_partition(entry.value), tuple(wanted))
        if await self.catalog.transact([Compare(key, entry.revision)], [Put(key, encode_partition(partition))]):
            self.auditor.look([key])

    async def set_read_replicas(self, number: PartitionId, wanted: int) -> None:
        """Be the operator who wants read replicas of a partition, as many as there are nodes for."""
        key = keys.partition_key(number)
        (entry,) = await self.catalog.get([key])
        assert entry is not None
        partition, known = decode_partition(entry.value), await self._nodes()
        chosen = plan_read_replicas(partition, known, {}, wanted=wanted)
        partition = partition_with_read_replicas(partition, chosen, wanted=wanted, known=known)
        self.story.tell("***", f"partition {number} is to have read replicas at {' '.join(chosen) or 'no node'}")
        if await self.catalog.transact([Compare(key, entry.revision)], [Put(key, encode_partition(partition))]):
            self.auditor.look([key])

    async def _nodes(self) -> dict[NodeId, Node]:
        entries = await self.catalog.range(keys.NODES, after="", limit=100)
        return {node.node: node for node in (decode_node(entry.value) for entry in entries)}

    def step_clock(self, name: NodeId) -> None:
        """Have a node's wall clock show what `clock_offsets` says from now on."""
        if name in self.clocks:
            self.clocks[name].offset_ms = self.clock_offsets[name]

    def is_alive(self, name: str) -> bool:
        """Whether a node has a process, paused or starting included."""
        process = self.processes.get(NodeId(name))
        return process is not None and process.is_alive

    async def heal(self) -> None:
        """End what is wrong with network, catalog, disks and processes; dead nodes are to be started by the caller."""
        self.network.mend_all()
        self.network.weather = CALM
        self.positions.heal()
        for process in self.processes.values():
            process.steps_until_death = process.steps_until_full = 0
            process.is_tearing = False
            process.resume()
        for faults in self.catalog_faults.values():
            faults.is_stormy = False
        for name, disk in self.disks.items():
            disk.is_full = False
            pace = self.media[name].pace
            pace.slow, pace.search_slow, pace.is_crawling, pace.is_hanging = 0.0, 0.0, False, False
            await self.set_state(name, NodeState.DRAINING if name == self.plan.drained else NodeState.AVAILABLE)

    async def end(self) -> None:
        """Take everything away."""
        self.story.is_over = True
        self.positions.end()
        for process in self.processes.values():
            process.die()
        for grave in self._graves.values():
            await grave
        await self.network.close()

    # ------------------------------------------------------------ how it must end

    def unfinished(self) -> str:
        """What is not as it must be once no fault is left; "" where nothing is."""
        for number, partition in self.auditor.partitions.items():
            if is_moving(partition) or partition.leaving:
                return f"partition {number} still moves: {partition}"
            takers = {name for name, state in self._states.items() if state is NodeState.AVAILABLE}
            spare = len(takers - set(partition.accountable) - set(partition.read_replicas))
            if spare and len(partition.read_replicas) < partition.read_replicas_wanted:
                return f"partition {number} lacks read replicas: {partition}"
        if not self.outdated and self.auditor.format_level != LEVEL_NEWEST:
            return "every node is upgraded, and the format level has not risen"
        for repository, truth in self.auditor.truths.items():
            record = truth.record
            what = f"{record.name} {repository[:6]}"
            partition = self.auditor.partitions[record.partition]
            if wrong := self.auditor.home_of_family(record):
                return wrong
            if record.state is RepositoryState.ACTIVE and record.inconsistent.intersection(partition.accountable):
                return f"{what} goes without {sorted(record.inconsistent)}"
            for name in partition.members:
                replica = self.disks[name].replicas.get(record.key)
                if record.state is not RepositoryState.ACTIVE:
                    if replica is not None and not replica.state.is_deleted:
                        return f"{name} keeps {what}, which is {record.state.value}"
                    continue
                if replica is None or replica.state.generation != record.generation:
                    return f"{name} has not got {what} at generation {record.generation}"
                if digest_of(replica.refs) != record.refs_digest:
                    return f"I9: references of {what} at {name} are not those of the record"
        for name, disk in self.disks.items():
            for key, replica in disk.replicas.items():
                if name not in self.auditor.partition_of(key).members:
                    return f"{name} keeps a replica of {key.repository[:6]}, whose partition it has left"
                if replica.state.prepared or replica.packs:
                    return f"{name} keeps a round of {key.repository[:6]} open"
                if key.repository not in self.auditor.truths:
                    return f"{name} keeps a replica of {key.repository[:6]}, which never was"
        for name, process in self.processes.items():
            if process.engine is None:
                return f"{name} does not serve"
            known = process.engine.membership
            if known.partitions() != self.auditor.partitions:
                return f"{name} has not heard where partitions are"
            if {node: entry.state for node, entry in known.nodes().items()} != self._states:
                return f"{name} has not heard what is wanted of nodes"
            writer = process.engine.writer
            if writer.slots.waiting() or not writer.turns.is_unused or process.engine.activity.repairs():
                return f"{name} is still busy"
        return next((f"{name} keeps a rotten replica" for name in self.rotten_nodes()), "")

    async def check_objects(self) -> None:
        """Every reference of every replica leads to an object that is there, and no quarantine is left."""
        for name, process in self.processes.items():
            assert process.engine is not None
            disk = process.engine.world.disk
            for key in await disk.store.list_replicas():
                if (replica := self.disks[name].replicas[key]).state.is_deleted:
                    replica.problems = []  # rot in memory names no object, so no fork can miss one
                for problem in await disk.reader.fsck(key):
                    self.auditor.violate(f"I1: {name} {key.repository[:6]}: {problem}")
            for key, round_id in getattr(disk.packs, "_inner")._quarantines._packs:  # noqa: B009
                self.auditor.violate(f"{name} keeps a quarantine of {key.repository[:6]} for {round_id[:6]}")


def _outdated(plan: Plan, chance: Random, names: Sequence[NodeId]) -> set[NodeId]:
    """The nodes that are still to be upgraded where the cluster is: none, one or two."""
    return set(chance.sample(names, chance.randint(0, 2))) if _is_upgraded(plan) else set()


def _is_upgraded(plan: Plan) -> bool:
    """Whether an older program made the cluster: every third one."""
    return plan.seed % 3 == 0 and not plan.has_positions


def _entry_of(name: NodeId) -> Node:
    """A node as the catalog lists it at first."""
    return Node(
        node=name,
        grpc_url=name,
        http_url=name,
        zone="z",
        weight=1,
        state=NodeState.AVAILABLE,
        public_keys=(),
    )
